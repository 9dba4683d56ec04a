"""How a user learns of a mistake in settings, files or arguments."""

import logging
from functools import lru_cache


class ConfigError(ValueError):
    """Settings, files or arguments that cannot be used: a line for each, with source, key, rule, value and way out."""


@lru_cache(maxsize=256)
def warn_once(text: str) -> None:
    """Log a warning about settings, which a program may read many times."""
    logging.getLogger("wwwserve.conf").warning(text)
