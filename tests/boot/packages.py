"""Debian's packages: those that the host needs, and those that are only unpacked for guests."""

import os
import re
import shutil
import tempfile
from collections.abc import Iterable
from pathlib import Path

from harness.checks import expect, run
from setting import copy

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "groundswell-boot"
FOR_MACHINES = [
    "qemu-system-x86",
    "ovmf",
    "mtools",
    "dosfstools",
    "e2fsprogs",
    "fdisk",
    "busybox-static",
    "cpio",
    "kmod",
]


def require(names: Iterable[str]) -> None:
    expect(shutil.which("dpkg-query"), "this needs Debian 12")

    def state(name: str) -> str:
        return run("dpkg-query", "--show", "--showformat=${db:Status-Status}", name, check=False)

    missing = sorted(name for name in names if state(name) != "installed")
    expect(not missing, f"packages are missing: apt-get install {' '.join(missing)}")


def unpacked(name: str) -> Path:
    if not (CACHE / name).exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as folder:
            run("apt-get", "download", name, cwd=folder)
            run("dpkg-deb", "--extract", next(Path(folder).glob("*.deb")), f"{folder}/files")
            Path(folder, "files").rename(CACHE / name)
    return CACHE / name


class Kernel:
    """The newest cloud kernel of a series, or the one `age` releases before it."""

    def __init__(self, series: str, age: int = 0) -> None:
        listed = run("apt-cache", "pkgnames", f"linux-image-{series}.").split()
        names = [name for name in listed if name.endswith("-cloud-amd64")]
        names.sort(key=lambda name: [int(number) for number in re.findall(r"\d+", name)], reverse=True)
        expect(
            len(names) > age, f"apt knows too few cloud kernels {series}: add bookworm-security, and run apt-get update"
        )
        self.release = names[age].removeprefix("linux-image-")
        self.root = unpacked(names[age])
        self.image = self.root / f"boot/vmlinuz-{self.release}"
        self.modules = self.root / "lib/modules" / self.release
        if not (self.modules / "modules.dep").exists():
            run("depmod", "--basedir", self.root, self.release)

    def module_files(self, names: Iterable[str]) -> list[Path]:
        """With those that they need, in the order of loading."""
        lines = run("modprobe", "-d", self.root, "-S", self.release, "-C", "/dev/null", "--show-depends", "-a", *names)
        return [Path(file) for file in dict.fromkeys(re.findall(r"^insmod (\S+)", lines, re.M))]

    def copy_modules(self, parent: Path, only: list[str] | None = None) -> None:
        target = parent / self.release
        if only is None:
            shutil.copytree(self.modules, target)
            return
        for file in [*self.module_files(only), *self.modules.glob("modules.*")]:
            copy(file, target / file.relative_to(self.modules))
