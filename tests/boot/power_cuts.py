"""the power fails at 20 moments of an installation, and in the confirmation

Three cuts are real, and the agent goes on after them. The installation that follows the first is recorded, write by
write. The disk is then made as it was after a number of these writes, and booted. Each second time the drive also
loses a random half of the writes since its last flush.
"""

import random
import re
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import systems
from boot_fleet import BootFleet, kernel_tree
from disk import Disk
from harness.checks import Failure, expect, run
from machine import VirtualMachine
from packages import FOR_MACHINES, Kernel
from setting import Setting, write
from writes import Replay, read_logs

PACKAGES = [*FOR_MACHINES, "systemd-boot-efi"]
SUMS = "cd {} && find . -name '*.ko*' | sort | xargs cat | md5sum"


def cut_when(fleet: BootFleet, version: str, tree: Path, condition: str) -> str:
    """Freezes the agent and syncs first, so that its half-done work is on the disk."""
    since = fleet.machine.mark()
    rollout = fleet.release("os", version, tree)
    # The loop would slow the download.
    fleet.machine.wait_for("the download", lambda: "This node: staging" in fleet.machine.console(since), 600)
    fleet.machine.run(f"agent=$(pidof swell); until {condition}; do usleep 20000; done; kill -STOP $agent; sync")
    fleet.machine.cut_power()
    return rollout


def go_on(fleet: BootFleet, rollout: str, kernel: Kernel, moment: str) -> None:
    machine = fleet.machine
    since = machine.mark()
    machine.start()
    fleet.expect_ending(rollout, "done")
    fleet.expect_at_work(kernel)
    entries = machine.disk.entries
    machine.wait_for("confirmed entries only", lambda: "+" not in "".join(entries()) and len(entries()) <= 2, 60)
    names = [name.removesuffix(".conf") for name in entries()]
    expect(names[-1] in machine.run("cat /proc/cmdline"), "the newest entry has not booted")
    machine.wait_for("files without an entry to go", lambda: machine.run("ls /boot/swell").split() == names, 30)
    left = machine.run("ls -a /lib/modules /boot/loader/entries")
    expect("unfinished" not in left and ".tmp" not in left, f"half-done work is left: {left}")
    hooks = [event for event in machine.events(since) if event.endswith("drain")]
    expect(hooks[-1:] != ["drain"], "the machine is still drained")
    boots = sum(event.startswith("boot") for event in machine.events(since))
    fleet.setting.report(
        f"a real cut {moment}: after {boots} more boots the release is confirmed, and nothing is left over"
    )


def spread(numbers: list[int], count: int) -> list[int]:
    return [numbers[index * (len(numbers) - 1) // (count - 1)] for index in range(count)]


def moments(disk: Disk, replay: Replay) -> list[tuple[str, int]]:
    """Each is a phase and the number of its last write."""

    def on(label: str) -> list[int]:
        return [number for number, one in enumerate(replay.writes) if one.offset in disk.places[label]]

    def first_with(has: Callable[[str], bool]) -> int:
        found = (number for number in on("boot") if replay.go_to(number + 1) or any(map(has, disk.entries())))
        number = next(found, None)
        expect(number is not None, "the record lacks a step")
        return number

    installed, tried = first_with(lambda name: "+1" in name), first_with(lambda name: "+0-1" in name)
    confirmed = first_with(lambda name: "+" not in name)
    modules = [number for number in on("root") if number < installed]
    # Mounting the partition writes to it too.
    files = [number for number in on("boot") if modules[len(modules) // 2] < number <= installed]
    phases = {
        "modules": spread(modules, 6),
        "kernel and initrd": spread(files[:-7], 7),
        "entry": files[-7:],
        "the loader's count": [tried],
        "confirmation": [confirmed - 1, confirmed],
    }
    return [(phase, number) for phase, numbers in phases.items() for number in numbers]


def fsck(machine: VirtualMachine) -> list[str]:
    copy = write(machine.folder / "boot.img", machine.disk.read("boot"))
    lines = run("fsck.vfat", "-n", copy, check=False).splitlines()[1:-1]

    # The boot sector differs from its backup by the dirty bit.
    def is_finding(line: str) -> object:
        return line and not re.match(r"\s|/|Leaving|There are differences|This is mostly", line)

    return sorted(
        {re.sub(r"\d+", "N", re.split(r"\. | \(", line)[0].rstrip(".")) for line in lines if is_finding(line)}
    )


def boot_moments(
    setting: Setting, machine: VirtualMachine, replay: Replay, own: Kernel, new: Kernel, sums: str
) -> None:
    machine.is_isolated, chance, booted, findings = True, random.Random(1), Counter(), Counter()
    for index, (phase, number) in enumerate(moments(machine.disk, replay)):
        cached = range(replay.writes[number].durable, number + 1)
        lost = set(chance.sample(cached, len(cached) // 2)) if index % 2 else set()
        replay.go_to(number + 1, lost)
        found, entries = fsck(machine), machine.disk.entries()
        wanted = new if any("+0" not in name for name in entries) else own
        machine.start()
        running = machine.run("killall -q -STOP swell; uname -r && test -e /boot/loader/entries/debian.conf")
        expect(running == wanted.release, f"{running} has booted with the entries {entries}")
        folder = f"/lib/modules/{new.release}"
        has = machine.run(f"if [ -e {folder} ]; then {SUMS.format(folder)}; fi")
        expect(has == sums or (not has and wanted is own), f"{folder} is not whole")
        machine.cut_power()
        booted[running] += 1
        findings.update(found)
        said = "; ".join(found) or "clean"
        setting.report(f"{phase}, after write {number + 1}, {len(lost)} lost: {running} boots; fsck: {said}")
    setting.report(f"booted {dict(booted)}; fsck.vfat found {dict(findings)}")


def play(setting: Setting) -> None:
    own, new, folder = Kernel("6.1"), Kernel("6.12"), setting.folder
    fleet = BootFleet(setting)
    root = systems.busybox_root(folder / "root", setting.swell)
    own.copy_modules(root / "lib/modules", systems.USED_MODULES)
    machine = fleet.boot(systems.systemd_boot(folder / "boot", own), {"root": (256, root)})

    rollout = cut_when(fleet, "1", kernel_tree(folder / "1", new), "[ -e /lib/modules/.swell-unfinished/kernel ]")
    run("cp", "--sparse=always", machine.disk.file, folder / "before.img")
    machine.logs_writes, first = True, machine.boots + 1
    go_on(fleet, rollout, new, "among the modules")
    machine.logs_writes = False
    writes = read_logs(*(machine.write_log(boot).read_bytes() for boot in range(first, machine.boots + 1)))
    sums = run("sh", "-c", "export LC_ALL=C; " + SUMS.format(new.modules)).strip()

    try:
        for version, file, moment in [
            ("2", "swell/swell-os-2-*/linux", "while the kernel is copied"),
            ("3", "loader/entries/swell-os-3-*", "just after the entry is written"),
        ]:
            tree = kernel_tree(folder / version, new, f"release={version}")
            go_on(fleet, cut_when(fleet, version, tree, f"[ -e /boot/{file} ]"), new, moment)
    except Failure as failure:
        setting.fail(failure)

    machine.cut_power()
    fleet.stop_agents()
    machine.disk.file = folder / "before.img"
    boot_moments(setting, machine, Replay(machine.disk.file, writes), own, new, sums)
