"""Adds to wheels and editable installs what lets programs find moved modules and configs by their former names."""
# mypy: ignore-errors
# setuptools ships no types

from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py

FINDER = (
    'import sys; sys.meta_path.append(type("FormerNames", (), {"find_spec": staticmethod(lambda name, path=None, target=None: '
    '__import__("wwwserve.former_names", fromlist=["FINDER"]).FINDER.find_last(name) '
    'if name.partition(".")[0] in ("agents", "conf", "envs", "market", "train") else None)}))\n'
)
"""Python runs this line of a .pth file when it starts. The finder comes last, so all other modules of these names win."""
HYDRA_PLUGIN = "from wwwserve.conf.search_path import SubfolderSearch, SubfolderSource\n"
"""Hydra discovers it, so that a program which composes conf/ itself finds the files in subfolders."""


class WithFormerNames(build_py):
    """Writes both lines beside the packages."""

    def run(self) -> None:
        """Build the packages, and add the files."""
        super().run()
        folder = self.get_finalized_command("install").install_lib if self.editable_mode else self.build_lib
        Path(folder, "hydra_plugins").mkdir(parents=True, exist_ok=True)
        Path(folder, "hydra_plugins", "wwwserve_subfolders.py").write_text(HYDRA_PLUGIN, encoding="ascii")
        Path(folder, "wwwserve.pth").write_text(FINDER, encoding="ascii")


setup(cmdclass={"build_py": WithFormerNames})
