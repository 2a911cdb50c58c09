"""Runs pip for another machine: pip itself takes only the wheels' tags from its options.

Arguments: the Python version, the processor, then pip's own.
"""

import importlib
import os
import runpy
import shutil
import sys
import tempfile
from collections.abc import Iterator

_, version, processor, *arguments = sys.argv
markers = importlib.import_module("pip._vendor.packaging.markers")
theirs: dict[str, str] = dict(markers.default_environment())
if theirs["python_version"] != version:
    # The patch level is not known, and markers ask for "at least".
    theirs["python_full_version"] = theirs["implementation_version"] = version + ".99"
theirs.update(
    python_version=version,
    os_name="posix",
    sys_platform="linux",
    platform_system="Linux",
    platform_machine=processor,
)
vars(markers)["default_environment"] = theirs.copy

files = importlib.import_module("pip._internal.req.req_file")
parse = files.parse_requirements
scratch = tempfile.TemporaryDirectory()


def leftovers(folder: str, names: list[str]) -> list[str]:
    """Of earlier builds, which would bring deleted modules back, and virtual environments."""
    is_top = "pyproject.toml" in names or "setup.py" in names
    return [
        name
        for name in names
        if is_top and name == "build"
        or name.endswith(".egg-info")
        or os.path.exists(os.path.join(folder, name, "pyvenv.cfg"))
    ]


def parse_as_copies(*given: object, **named: object) -> Iterator[object]:
    """An editable package would only point to this machine's folder, and pip builds a folder in place."""
    for requirement in parse(*given, **named):
        object.__setattr__(requirement, "is_editable", False)
        path, bracket, extras = requirement.requirement.partition("[")
        if (path.startswith(".") or "/" in path) and os.path.isdir(path):
            copy = os.path.join(tempfile.mkdtemp(dir=scratch.name), "source")
            shutil.copytree(path, copy, ignore=leftovers, ignore_dangling_symlinks=True)
            object.__setattr__(requirement, "requirement", copy + bracket + extras)
        yield requirement


vars(files)["parse_requirements"] = parse_as_copies

factory = importlib.import_module("pip._internal.resolution.resolvelib.factory").Factory
make = factory.__init__


def make_for_their_python(*given: object, **named: object) -> None:
    """Older pips check Requires-Python against their own."""
    make(*given, **{**named, "py_version_info": (*map(int, version.split(".")), 99)})


factory.__init__ = make_for_their_python
sys.argv = ["pip", *arguments]
runpy.run_module("pip", run_name="__main__")
