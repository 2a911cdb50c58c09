"""Runs pip with the markers of another machine: pip itself takes only the wheels' tags from its options.

Arguments: the Python version, the processor, then pip's own.
"""

import importlib
import runpy
import sys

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
sys.argv = ["pip", *arguments]
runpy.run_module("pip", run_name="__main__")
