"""Errors that the user can fix. The text is one line that names place, rule, value and way out."""

import re


def without_invites(text: str) -> str:
    return re.sub(r"wws1_[\w-]+", "[invite token]", text)


TOO_OLD = "runs release 0.10.0 or older, which this network does not support; upgrade it"
"""Follows the name of a node that is refused."""


class UserError(Exception):
    """A problem outside the program: a port is taken, an engine does not answer, a file is damaged."""


class SettingsError(UserError):
    """The settings contradict the data folder, so a retry cannot help."""


class UnreachableError(UserError):
    """Another host does not answer as it should, so a retry may help."""
