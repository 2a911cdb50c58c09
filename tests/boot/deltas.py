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
        said = swell("release", "build", *names, "--tree", tree, "--from", before, "--delta-seconds", 600)
        sizes = [
            " ".join(line.replace(str(before), "it").split())
            for line in said.splitlines()
            if "delta" in line or "in full" in line
        ]
        setting.report(f"from {old.release} to {new.release}: {'; '.join(sizes)}")
