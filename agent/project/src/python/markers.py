"""Prints those requirements of a list that apply to another machine, since pip can only judge for its own.

Arguments: the machine's Python version, its processor, and the list, which has one requirement on each line.
"""

import importlib
import re
import sys

markers = importlib.import_module("pip._vendor.packaging.markers")
_, version, processor, path = sys.argv
machine = {
    "python_version": version.rpartition(".")[0],
    "python_full_version": version,
    "implementation_version": version,
    "os_name": "posix",
    "sys_platform": "linux",
    "platform_system": "Linux",
    "platform_machine": processor,
}
with open(path, encoding="utf-8") as file:
    for line in file:
        requirement, *options = re.split(r"\s+(?=--)", line.strip())
        package, _, marker = requirement.partition(";")
        if not marker or markers.Marker(marker.strip()).evaluate(machine):
            print(package.strip(), *options)
