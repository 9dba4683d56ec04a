"""Compiled functions of users may be ordinary Python, and follow the variables that they read."""

import ctypes
from functools import wraps
from types import ModuleType
from typing import TYPE_CHECKING

import numpy as np
import pytest

from wwwserve.envs.user_functions import compiled_address
from wwwserve.market.quote_function import Offer, QuoteError

if TYPE_CHECKING:
    from wwwserve import Offer as Unimported

BONUS = 1.0
CALLBACK = ctypes.CFUNCTYPE(ctypes.c_double, ctypes.c_void_p)


def test_a_function_is_compiled_again_only_after_a_variable_has_changed(monkeypatch):
    weights = np.array([10.0])

    def choice(offer):
        return BONUS + weights[0] - offer.ask

    addresses = [compiled_address(choice, Offer)]
    monkeypatch.setitem(globals(), "BONUS", 2.0)
    addresses.append(compiled_address(choice, Offer))
    weights[0] = 20.0
    addresses.append(compiled_address(choice, Offer))
    offer = np.zeros(len(Offer._fields))
    assert [CALLBACK(address)(offer.ctypes.data) for address in addresses] == [11, 12, 22]
    assert compiled_address(choice, Offer) == addresses[-1]


def doubled(offer: Unimported, factor: float = 2.0) -> float:
    return factor * BONUS * offer.ask


def generic[Thing: Unimported](offer: Thing) -> float:
    return doubled(offer)


def with_default(offer: Unimported, extra: float = 1.0) -> float:
    return doubled(offer) + extra


TARIFFS = ModuleType("tariffs")
TARIFFS.doubled = doubled


def of_module(offer: Unimported) -> float:
    return TARIFFS.doubled(offer, 3.0)


def decorated(function):
    return wraps(function)(lambda offer: -function(offer))


@pytest.mark.parametrize("function", [generic, with_default, of_module, decorated(doubled)])
def test_a_function_with_helpers_and_hints_that_cannot_be_evaluated_is_compiled(function, monkeypatch):
    offer = np.full(len(Offer._fields), 5.0)
    for bonus in 1.0, 2.0:
        monkeypatch.setitem(globals(), "BONUS", bonus)
        assert CALLBACK(compiled_address(function, Offer))(offer.ctypes.data) == function(Offer(*offer))


def test_syntax_that_numba_does_not_know_is_refused_with_its_place():
    def choice(offer):
        def same[Thing](thing: Thing) -> Thing:
            return thing

        return same(offer.ask)

    with pytest.raises(QuoteError, match=r"test_user_functions.py:\d+: choice function choice cannot be compiled"):
        compiled_address(choice, Offer)
