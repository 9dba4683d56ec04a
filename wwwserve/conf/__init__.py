"""Settings: reads YAML files, lays them and the command line over each other, and checks the result against a dataclass.

A serving node imports this module, so it loads no Hydra; `wwwserve.conf.compose` connects the programs that do.
"""

from wwwserve.conf.files import FOLDER, YAML, load, load_checked, merge, names, read_yaml
from wwwserve.conf.layers import COMMAND_LINE, Layers, flatten, parse_value, with_value
from wwwserve.conf.validation import RENAMED, concerns, import_named, suggest, validate
from wwwserve.errors import ConfigError

__all__ = [
    "COMMAND_LINE",
    "FOLDER",
    "RENAMED",
    "YAML",
    "ConfigError",
    "Layers",
    "concerns",
    "flatten",
    "import_named",
    "load",
    "load_checked",
    "merge",
    "names",
    "parse_value",
    "read_yaml",
    "suggest",
    "validate",
    "with_value",
]
