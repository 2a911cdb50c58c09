"""The files of a guest: its initrd, its root and its boot partition."""

import lzma
import os
import re
import shutil
import tempfile
from pathlib import Path

from harness.checks import REPOSITORY, call, expect, run
from packages import Kernel, unpacked
from setting import HERE, copy, write

SYSTEMD_BOOT = "/usr/lib/systemd/boot/efi/systemd-bootx64.efi"
OPTIONS = "console=ttyS0 quiet mitigations=off cryptomgr.notests"
# These come from /lib/modules, so a kernel without its modules has neither a network nor a boot partition.
USED_MODULES = ["virtio_net", "vfat", "nls_cp437", "nls_ascii"]


def initrd(kernel: Kernel, file: Path, has_init: bool = True) -> None:
    with tempfile.TemporaryDirectory() as folder:
        folder = Path(folder)
        copy("/bin/busybox", folder / "bin/busybox")
        if has_init:
            copy(HERE / "guest/init", folder / "init")
        for index, module in enumerate(kernel.module_files(["virtio_pci", "virtio_blk", "efivarfs"])):
            content = module.read_bytes()
            write(folder / f"modules/{index:02}.ko", lzma.decompress(content) if module.suffix == ".xz" else content)
        names = "\n".join(sorted(str(path.relative_to(folder)) for path in folder.rglob("*")))
        run("cpio", "--create", "--format=newc", "--owner=0:0", "-O", write(file, ""), input=names, cwd=folder)


def add_libraries(root: Path, program: str | Path) -> None:
    for library in re.findall(r"(/\S+) \(0x", run("ldd", program)):
        if not (root / library[1:]).exists():
            copy(library, root / library[1:])


def add_program(root: Path, program: str | Path, place: str | None = None) -> None:
    copy(program, root / (place or f"usr/bin/{Path(program).name}"))
    add_libraries(root, program)


def add_common(root: Path, swell: str) -> None:
    """The agent itself is on the data partition, which keeps system images small."""
    for name in "proc sys dev run tmp boot data etc/groundswell var/lib/groundswell".split():
        (root / name).mkdir(parents=True, exist_ok=True)
    copy("/bin/busybox", root / "bin/busybox")
    add_program(root, "/bin/kmod", "sbin/modprobe")
    add_libraries(root, swell)
    for name in ["prepare", "answer", "event"]:
        copy(HERE / "guest" / name, root / "usr/bin" / name)
    (root / "usr/bin/swell").symlink_to("/data/swell")


def busybox_root(root: Path, swell: str) -> Path:
    add_common(root, swell)
    for name in set(run("/bin/busybox", "--list").split()) - {"busybox", "modprobe"}:
        (root / "bin" / name).symlink_to("busybox")
    (root / "sbin/init").symlink_to("../bin/busybox")
    copy(HERE / "guest/inittab", root / "etc/inittab")
    write(root / "etc/passwd", "root:x:0:0::/:/bin/sh\n")
    write(root / "etc/group", "root:x:0:\n")
    return root


def debian_root(root: Path, swell: str) -> Path:
    expect(os.geteuid() == 0, "installing Debian for the guest needs root")
    call("machine_create", root.parent, "bookworm")
    (root.parent / "root").rename(root)
    add_common(root, swell)
    # For systemd-bless-boot and the generator that starts it.
    shutil.copytree(unpacked("systemd-boot") / "lib/systemd", root / "lib/systemd", symlinks=True, dirs_exist_ok=True)
    units = root / "etc/systemd/system"
    for unit in [REPOSITORY / "deploy/groundswell.service", *HERE.glob("guest/*.service")]:
        copy(unit, units / unit.name)
        (units / "multi-user.target.wants" / unit.name).symlink_to(f"../{unit.name}")
    write(units / "groundswell.service.d/console.conf", "[Service]\nStandardOutput=journal+console\n")
    # Without udev no device appears for a getty. The others only take time.
    for name in [
        "getty.target",
        "timers.target",
        "ldconfig.service",
        "kmod-static-nodes.service",
        "e2scrub_reap.service",
    ]:
        (units / name).symlink_to("/dev/null")
    write(root / "etc/machine-id", "0123456789abcdef0123456789abcdef\n")
    return root


def systemd_boot(folder: Path, kernel: Kernel) -> Path:
    """With one entry, as a distribution would write it."""
    copy(SYSTEMD_BOOT, folder / "EFI/BOOT/BOOTX64.EFI")
    copy(kernel.image, folder / "debian/linux")
    initrd(kernel, folder / "debian/initrd")
    write(folder / "loader/loader.conf", "timeout 0\n")
    write(
        folder / "loader/entries/debian.conf",
        f"title Debian\nsort-key debian\nversion {kernel.release}\nlinux /debian/linux\ninitrd /debian/initrd\n"
        f"options root=PARTLABEL=root {OPTIONS} systemd.show_status=0\n",
    )
    return folder
