"""the size of a kernel's release, in full and as a delta; boots nothing"""


from boot_fleet import kernel_tree
from harness.agents import Machine
from harness.fleet import Fleet
from packages import Kernel
from setting import Setting

PACKAGES = ["busybox-static", "cpio", "kmod"]


def play(setting: Setting) -> None:
    fleet = Fleet(setting.swell)
    fleet.found()
    fleet.enrol([Machine("a", setting.swell)])
    new = Kernel("6.12")
    tree = kernel_tree(setting.folder / new.release, new)
    for old in [Kernel("6.12", age=1), Kernel("6.1")]:
        before = kernel_tree(setting.folder / old.release, old)
        names = ["--component", "os", "--release-version", "2", "--sequence", "2", "--out", f"from-{old.release}"]
        said = fleet.swell("release", "build", *names, "--tree", tree, "--from", before, "--delta-seconds", 600)
        sizes = [
            " ".join(line.replace(str(before), "it").split())
            for line in said.splitlines()
            if "delta" in line or "in full" in line
        ]
        setting.report(f"from {old.release} to {new.release}: {'; '.join(sizes)}")
