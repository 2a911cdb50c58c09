"""the size of a kernel's release, in full and as a delta; boots nothing"""

import json

from common import run
from fleet import kernel_tree
from packages import Kernel

PACKAGES = ["busybox-static", "cpio", "kmod"]


def play(setting):
    swell = lambda *words: run(setting.swell, *words, cwd=setting.folder)
    swell("fleet", "init", "--name", "boot")
    swell("fleet", "enrol", json.loads(swell("identity", "--data", "a", "--json"))["node"])
    new = Kernel("6.12")
    tree = kernel_tree(setting.folder / new.release, new)
    for old in [Kernel("6.12", age=1), Kernel("6.1")]:
        before = kernel_tree(setting.folder / old.release, old)
        names = ["--component", "os", "--release-version", "2", "--sequence", "2", "--out", f"from-{old.release}"]
        built = json.loads(swell("release", "build", *names, "--tree", tree, "--from", before, "--json"))
        sizes = ", ".join(f"{delta['bytes']:,} bytes" for delta in built["deltas"]) or "none"
        setting.report(f"{new.release} has {built['full_bytes']:,} bytes; delta from {old.release}: {sizes}")
