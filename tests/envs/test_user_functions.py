"""Compiled functions of users follow the variables that they read."""

import ctypes

import numpy as np

from wwwserve.envs.user_functions import compiled_address
from wwwserve.market.quote_function import Offer

BONUS = 1.0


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
    callback = ctypes.CFUNCTYPE(ctypes.c_double, ctypes.c_void_p)
    assert [callback(address)(offer.ctypes.data) for address in addresses] == [11, 12, 22]
    assert compiled_address(choice, Offer) == addresses[-1]
