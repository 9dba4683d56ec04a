"""Isolates figures from the user's matplotlib settings, and commands from figures that fail."""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps


@contextmanager
def default_style() -> Iterator[None]:
    """Use matplotlib's default settings. A figure reads them both when it is built and when it is saved."""
    from matplotlib import rc_context, rcParamsDefault  # slow to load

    with rc_context({key: rcParamsDefault[key] for key in rcParamsDefault if key != "backend"}):
        yield


def optional_figure[**P, T](name: str) -> Callable[[Callable[P, T]], Callable[P, T | None]]:
    """Run a function that builds and saves a figure in the default style. If it fails, warn and return None."""

    def decorate(draw: Callable[P, T]) -> Callable[P, T | None]:
        @wraps(draw)
        def guarded(*args: P.args, **kwargs: P.kwargs) -> T | None:
            try:
                with default_style():
                    return draw(*args, **kwargs)
            except Exception as error:  # noqa: BLE001 - no result depends on a figure
                logging.getLogger(__name__).warning("cannot draw %s (%s: %s); skipping it", name, type(error).__name__, error)
                return None

        return guarded

    return decorate
