"""good, panicking, unconnected and aborted kernels, on Debian with systemd"""

import contextlib
from pathlib import Path

import systems
from boot_fleet import BootFleet, kernel_tree
from harness.checks import Failure, Json, expect
from machine import VirtualMachine
from packages import FOR_MACHINES, Kernel
from setting import Setting

PACKAGES = [*FOR_MACHINES, "systemd-boot-efi", "debootstrap"]


def reboot_into(kernel: Kernel) -> list[str]:
    return ["drain", "web stops", f"boot {kernel.release}", "web starts", "undrain"]


def expect_events(fleet: BootFleet, since: int, wanted: list[str]) -> None:
    machine = fleet.machine

    def boots(events: list[str]) -> int:
        return sum(event.startswith("boot") for event in events)

    machine.wait_for(f"{boots(wanted)} boots", lambda: boots(machine.events(since)) >= boots(wanted), 600)
    with contextlib.suppress(Failure):
        machine.wait_for("the events", lambda: len(machine.events(since)) >= len(wanted), 45)
    if machine.events(since) != wanted:
        fleet.setting.fail(f"expected {wanted}, and saw {machine.events(since)}")


def expect_entries(machine: VirtualMachine, wanted: list[str]) -> None:
    machine.wait_for(f"the entries {wanted}", lambda: machine.disk.entries() == wanted, 60)


def abort_after_trial(fleet: BootFleet, version: str, tree: Path, new: Kernel, before: Kernel) -> None:
    machine = fleet.machine
    since, entries = machine.mark(), machine.disk.entries()
    rollout = fleet.release("os", version, tree, bake=1200)

    def is_judged() -> object:
        return fleet.vote(rollout).get("state") == "healthy" or fleet.state(rollout).get("ending")

    machine.wait_for("the trial's end", is_judged, 600)
    expect(not fleet.state(rollout)["ending"], fleet.explain(rollout))

    def confirmed() -> list[str]:
        return [name for name in machine.disk.entries() if "+" not in name and name not in entries]

    machine.wait_for("the confirmation", confirmed, 60)
    fleet.expect_at_work(new)
    fleet.swell("rollout", "abort", rollout, "--yes")
    expect_events(fleet, since, reboot_into(new) + reboot_into(before))
    fleet.expect_at_work(before)
    fleet.expect_ending(rollout, "stopped")
    expect_entries(machine, entries)


def good(fleet: BootFleet, tree: Path, kernel: Kernel) -> None:
    machine = fleet.machine
    since = machine.mark()
    rollout = fleet.release("os", "good", tree)
    expect_events(fleet, since, reboot_into(kernel))
    console = machine.console(since)
    if "web stops" not in console.partition("rebooting to try")[0]:
        fleet.setting.fail("the agent did not stop `web` before it rebooted")
    # systemd wants to confirm this boot, and only the mask keeps it from that.
    machine.run("test -L /run/systemd/generator.early/basic.target.wants/systemd-bless-boot.service")
    on_trial = machine.disk.entries()
    expect(len(on_trial) == 1 and on_trial[0].endswith("+0-1.conf"), f"during the trial the entries are {on_trial}")
    fleet.expect_ending(rollout, "done")
    expect_entries(machine, [on_trial[0].replace("+0-1", "")])
    fleet.expect_at_work(kernel)


def bad(fleet: BootFleet, version: str, tree: Path, kernel: Kernel, events: list[str], reason: str) -> Json:
    machine = fleet.machine
    since, entries = machine.mark(), machine.disk.entries()
    rollout = fleet.release("os", version, tree)
    expect_events(fleet, since, events)
    said = fleet.expect_reason(rollout, reason)
    fleet.expect_at_work(kernel)
    expect_entries(machine, entries)
    expect(entries[0].removesuffix(".conf") in machine.run("cat /proc/cmdline"), "another entry has booted")
    return said


def play(setting: Setting) -> None:
    own, new, folder = Kernel("6.1"), Kernel("6.12"), setting.folder
    fleet = BootFleet(setting)

    def files(name: str, options: str = "", has_init: bool = True) -> Path:
        return kernel_tree(folder / name, new, options, has_init, systems.USED_MODULES)

    root = systems.debian_root(folder / "debian", setting.swell)
    own.copy_modules(root / "lib/modules", systems.USED_MODULES)
    machine = fleet.boot(systems.systemd_boot(folder / "boot", own), {"root": (768, root)})
    fleet.expect_at_work(own)
    setting.report(f"Debian runs its own {own.release}, and `web`")

    abort_after_trial(fleet, "first", files("first", "release=first"), new, own)
    setting.report("the first release is aborted after its confirmation, and the machine's own entry boots")

    good(fleet, files("good"), new)
    setting.report(f"{new.release} is confirmed by the agent, not by systemd: {', '.join(reboot_into(new))}")

    since = machine.mark()
    said = bad(fleet, "panics", files("panics", has_init=False), new, reboot_into(new), "fallen back")
    expect("Kernel panic" in machine.console(since), "the kernel did not panic")
    setting.report(f"a kernel panics, the good one runs again, and the rollout stops: {said}")

    tree = files("unconnected", "module_blacklist=virtio_net")
    said = bad(fleet, "unconnected", tree, new, reboot_into(new) * 2, "has not reached the fleet")
    setting.report(f"a kernel has no network, the good one runs again, and the rollout stops: {said}")

    abort_after_trial(fleet, "later", files("later", "release=later"), new, new)
    expect("release=later" not in machine.run("cat /proc/cmdline"), "the aborted release still runs")
    setting.report(
        f"a later release is aborted after its confirmation, and the good one boots; {machine.boots} boots in all"
    )
