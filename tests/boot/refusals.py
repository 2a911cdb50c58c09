"""under Secure Boot: a kernel with a foreign signature, a full boot partition, and then neither"""

from pathlib import Path

import systems
from boot_fleet import BootFleet, kernel_tree
from harness.checks import Json, expect, run
from packages import FOR_MACHINES, Kernel
from setting import Setting, write

PACKAGES = [*FOR_MACHINES, "systemd-boot-efi", "sbsigntool", "openssl"]
# OVMF's test key, which its snakeoil variables trust.
SNAKEOIL = "/usr/share/ovmf/PkKek-1-snakeoil"


def sign(file: Path, key: Path) -> None:
    run("sbsign", "--key", key, "--cert", f"{SNAKEOIL}.pem", "--output", file, file)


def refused(fleet: BootFleet, version: str, tree: Path, reason: str, told_to_fleet: str | None = None) -> Json:
    """Returns the note of the guest's vote."""
    machine = fleet.machine

    def state() -> tuple[str, bytes]:
        return (machine.run("sync; ls -a /lib/modules"), machine.disk.read("boot"))

    since, before = machine.mark(), state()
    rollout = fleet.release("os", version, tree)
    fleet.expect_reason(rollout, told_to_fleet or reason)
    status = machine.run("swell status || true")
    write(machine.folder / f"status-{version}.txt", status)
    if reason not in " ".join(status.split()):
        fleet.setting.fail(f"`swell status` does not say `{reason}`:\n{status}")
    expect(state() == before, "the boot partition or /lib/modules has changed")
    expect(not machine.events(since), f"the machine was disturbed: {machine.events(since)}")
    return fleet.vote(rollout).get("note")


def play(setting: Setting) -> None:
    own, new, folder = Kernel("6.1"), Kernel("6.12"), setting.folder
    key = folder / "snakeoil.key"
    run("openssl", "pkey", "-in", f"{SNAKEOIL}.key", "-passin", "pass:snakeoil", "-out", key)
    fleet = BootFleet(setting)
    root = systems.busybox_root(folder / "root", setting.swell)
    own.copy_modules(root / "lib/modules", systems.USED_MODULES)
    systems.add_program(root, "/usr/bin/sbverify")
    boot = systems.systemd_boot(folder / "boot", own)
    sign(boot / "EFI/BOOT/BOOTX64.EFI", key)
    sign(boot / "debian/linux", key)
    machine = fleet.boot(boot, {"root": (256, root)}, secure_boot=True)
    machine.run("dmesg | grep -i 'secure boot enabled'")
    setting.report("the machine runs under Secure Boot")

    tree = kernel_tree(folder / "kernel", new, modules=systems.USED_MODULES)
    said = refused(fleet, "foreign", tree, "no key that it trusts has signed it")
    setting.report(f"a kernel signed only by Debian is refused, and no byte of the partition changes: {said}")

    sign(tree / "vmlinuz", key)
    machine.run("dd if=/dev/zero of=/boot/filler bs=1M count=100")
    said = refused(fleet, "large", tree, "MiB on the boot partition")
    setting.report(f"a kernel that does not fit is refused, and no byte of the partition changes: {said}")

    machine.run("rm /boot/filler")
    fleet.expect_ending(fleet.release("os", "signed", tree), "done")
    fleet.expect_at_work(new)
    setting.report(f"with room and the right signature, {new.release} boots and is confirmed")
