"""Writes the state of notes out, and fills it.

The service counts through a ring of files, so at any one instant they hold consecutive numbers. It serves the file
`mark`, by which the checks know whose state it has.
"""
import shutil
import tempfile
import time
from pathlib import Path

from harness.checks import Json
from harness.machines import NetworkMachine
from harness.waiting import poll
from soak_fleet import SoakFleet

# As in app.py.
RING_FILES = 8
# Several intervals of its schedule.
SNAPSHOT_WAIT_S = 75


def export(fleet: SoakFleet, machine: NetworkMachine, is_scheduled: bool) -> None:
    options = ["--machine", machine.name]
    if is_scheduled:
        starts = count_starts(machine)
        snapshot = next_scheduled(machine)
        if snapshot is None:
            report_failure(fleet, "no scheduled snapshot", machine.name)
            return
        if count_starts(machine) != starts:
            report_failure(fleet, "restart at a snapshot", machine.name)
        options += ["--snapshot", str(snapshot)]

    folder = Path(tempfile.mkdtemp(prefix="export.", dir="."), "state")
    code, _ = fleet.call("snapshot", "export", "notes", str(folder), *options)
    if code != 0:
        report_failure(fleet, "export fails", f"{machine.name} exits with {code}")
        return
    numbers = sorted(int(file.read_text()) for file in folder.glob("ring/*"))
    if not numbers:
        # The service may not have run yet on a new machine.
        report_failure(fleet, "export is empty", f"{machine.name}: {folder}")
    elif numbers != list(range(numbers[0], numbers[0] + RING_FILES)):
        fleet.report("violation", "snapshot is not of one instant", f"{machine.name}: {numbers} in {folder}")
    else:
        shutil.rmtree(folder.parent)


def fill(fleet: SoakFleet, machine: NetworkMachine, mark: str) -> None:
    fleet.all_marks.add(mark)
    with tempfile.TemporaryDirectory(prefix="import.", dir=".") as scratch:
        folder = Path(scratch, "state")
        (folder / "ring").mkdir(parents=True)
        (folder / "mark").write_text(mark)
        for number in range(RING_FILES):
            (folder / "ring" / str(number)).write_text(str(number))
        source = shutil.make_archive(str(folder), "gztar", folder)
        code, _ = fleet.call("snapshot", "import", "notes", source, "--machine", machine.name, "--yes")
    if code == 0:
        fleet.marks[machine.number] = {mark}
        return
    fleet.marks[machine.number].add(mark)
    report_failure(fleet, "import fails", f"{machine.name} exits with {code}")


def next_scheduled(machine: NetworkMachine) -> int | None:
    began = time.time()

    def new_ones() -> list[Json]:
        snapshots = machine.api("/v1/snapshots/notes") or []
        return [one for one in snapshots if one["reason"] == "scheduled" and one["unix_ms"] > began * 1000]

    found = poll(SNAPSHOT_WAIT_S, new_ones)
    return int(found[0]["id"]) if found else None


def count_starts(machine: NetworkMachine) -> int:
    lives = Path("shared/lives").read_text().splitlines()
    return sum(" starts notes " in line and line.endswith(f" {machine.name}") for line in lives)


def report_failure(fleet: SoakFleet, kind: str, details: str) -> None:
    """A fault, or another step that touches notes, makes it a mere note."""
    steps = fleet.round.steps
    touching = [step for step in steps if step.verb in ("export", "fill", "drain") or "notes" in step.arguments]
    fleet.report("violation" if fleet.round.is_calm() and len(touching) == 1 else "note", kind, details)
