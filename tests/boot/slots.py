"""examples/ab-partitions under GRUB: no second slot, a good system, and one that panics"""

import shutil
from pathlib import Path

import systems
from boot_fleet import BootFleet
from disk import make_ext4
from harness.checks import REPOSITORY, expect, run
from packages import FOR_MACHINES, Kernel, unpacked
from refusals import refused
from setting import Setting, copy, write

PACKAGES = [*FOR_MACHINES]
EXAMPLE = REPOSITORY / "examples/ab-partitions"
GRUB_MODULES = "normal part_gpt fat ext2 linux loadenv regexp test reboot".split()


def system(folder: Path, swell: str, kernel: Kernel, has_init: bool = True) -> Path:
    systems.busybox_root(folder, swell)
    systems.add_program(folder, unpacked("grub-common") / "usr/bin/grub-editenv")
    kernel.copy_modules(folder / "lib/modules", systems.USED_MODULES)
    copy(kernel.image, folder / "vmlinuz")
    systems.initrd(kernel, folder / "initrd.img", has_init)
    return folder


def system_tree(folder: Path, swell: str, kernel: Kernel, has_init: bool = True) -> Path:
    shutil.copytree(EXAMPLE, folder)
    make_ext4(folder / "root.img", system(folder.with_suffix(".root"), swell, kernel, has_init), 40)
    return folder


def grub(folder: Path) -> Path:
    tools, modules = unpacked("grub-common") / "usr/bin", unpacked("grub-efi-amd64-bin") / "usr/lib/grub/x86_64-efi"
    loader = write(folder / "EFI/BOOT/BOOTX64.EFI", "")
    run(tools / "grub-mkimage", "-O", "x86_64-efi", "-d", modules, "-p", "/grub", "-o", loader, *GRUB_MODULES)
    copy(EXAMPLE / "grub.cfg", folder / "grub/grub.cfg")
    run(tools / "grub-editenv", folder / "grub/grubenv", "create")
    run(tools / "grub-editenv", folder / "grub/grubenv", "set", "slot=a", f"options={systems.OPTIONS}")
    return folder


def expect_slot(fleet: BootFleet, slot: str, kernel: Kernel) -> None:
    fleet.expect_at_work(kernel)
    expect(f"PARTLABEL=root-{slot}" in fleet.machine.run("cat /proc/cmdline"), f"slot {slot} does not run")

    def variables() -> list[str]:
        return fleet.machine.run("grub-editenv /boot/grub/grubenv list").splitlines()

    fleet.machine.wait_for(f"slot {slot} to be the one that boots", lambda: f"slot={slot}" in variables(), 30)
    expect(not {"next_slot=a", "next_slot=b"} & set(variables()), "a try is still pending")


def play(setting: Setting) -> None:
    own, new, folder = Kernel("6.1"), Kernel("6.12"), setting.folder
    fleet = BootFleet(setting)
    roots = {"root-a": (64, system(folder / "own", setting.swell, own)), "spare": (64, None)}
    machine = fleet.boot(grub(folder / "boot"), roots)
    good = system_tree(folder / "good", setting.swell, new)
    # A hook's output stays on its machine.
    said = refused(fleet, "early", good, "no partition root-b", told_to_fleet="`check` of early failed")
    setting.report(f"a machine without a second slot refuses: {said}")

    machine.run("sync")
    machine.cut_power()
    run("sfdisk", "--no-reread", "--no-tell-kernel", "--part-label", machine.disk.file, 4, "root-b")
    machine.start()
    fleet.expect_at_work(own)
    fleet.expect_ending(fleet.release("os", "good", good), "done")
    expect_slot(fleet, "b", new)
    setting.report(f"a system with {new.release} is written to slot b, tried and confirmed")

    since = machine.mark()
    rollout = fleet.release("os", "panics", system_tree(folder / "panics", setting.swell, new, has_init=False))
    said = fleet.expect_reason(rollout, "fallen back")
    expect("Kernel panic" in machine.console(since), "the system did not panic")
    expect_slot(fleet, "b", new)
    setting.report(f"a system in slot a panics, slot b runs again, and the rollout stops: {said}")
