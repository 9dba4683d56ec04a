"""Warnings about a policy that plays outside its training. They go to stderr, however a program has set up its logging."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

LOGGER = logging.getLogger("wwwserve.policy_warnings")
LOGGER.propagate = False
LOGGER.setLevel(logging.WARNING)
LOGGER.handlers = list(filter(None, [logging.lastResort]))  # it follows a redirection of sys.stderr


@contextmanager
def each_warning_once() -> Iterator[None]:
    """Drop the repetitions within a command, which installs a policy in many batches."""
    given: set[str] = set()

    def is_new(record: logging.LogRecord) -> bool:
        was_given = record.getMessage() in given
        given.add(record.getMessage())
        return not was_given

    LOGGER.addFilter(is_new)
    try:
        yield
    finally:
        LOGGER.removeFilter(is_new)
