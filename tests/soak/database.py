"""The client of db, and the checks that none of its writes is lost silently.

The client writes to every machine all the time, wherever the service should be. After each round, every write that was
acknowledged must be present, in a snapshot that is set aside, undone by a restore, or later than the copy that a
command said it would use.
"""
import itertools
import json
import tempfile
import time
from pathlib import Path

from books import LOST, SET_ASIDE, TOLD, Write, describe, overlaps
from harness.checks import Json
from harness.machines import NetworkMachine
from soak_fleet import SoakFleet, ask_port

EVERY_S = 5
HEALTHY_WINDOW_MAX_S = 6 * EVERY_S
# A machine with one of these serves on, while others cannot tell it that its database has moved.
DEAFENING = {"kill", "freeze"}
NUMBERS = itertools.count(1)


def be_client_of_database(fleet: SoakFleet, machine: NetworkMachine) -> None:
    while machine.number in fleet.machines:
        write_once(fleet, machine)


def write_once(fleet: SoakFleet, machine: NetworkMachine) -> bool:
    """Returns whether it was acknowledged, after a short pause."""
    number, sent = next(NUMBERS), time.time()
    status, body = ask_port(machine, "db", f"/write/{number}", 5)
    # A process that is killed may leave its answer unfinished.
    is_acknowledged = status == 200 and body.endswith("\n")
    if is_acknowledged:
        founding, life = body.split()
        fleet.books.writes.append(Write(number, machine.number, life, sent, time.time()))
        if founding not in fleet.foundings:
            fleet.foundings.append(founding)
            if len(fleet.foundings) > 1:
                fleet.report("violation", "empty database is served", f"{machine.name} has founded {founding}")
    time.sleep(0.1)
    return is_acknowledged


def numbers_in(text: str) -> set[int]:
    # The first line names the founding.
    return {int(line) for line in text.splitlines()[1:]}


def read(machine: NetworkMachine) -> set[int] | None:
    """The writes that it serves."""
    status, body = ask_port(machine, "db", "/writes", 10)
    return numbers_in(body.removesuffix("end")) if status == 200 and body.endswith("end") else None


def attention(fleet: SoakFleet) -> list[Json]:
    """What the status says of db."""
    code, output = fleet.call("status", "--json", timeout=60)
    return [item for item in json.loads(output)["attention"] if item["component"] == "db"] if code == 0 else []


class DatabaseChecks:
    def __init__(self, fleet: SoakFleet) -> None:
        self.fleet = fleet
        self.audited = 0

    def troubles(self) -> dict[str, str]:
        found = self.collect_set_aside()
        writes = list(self.fleet.books.writes)
        present = self.find()
        if present is not None and (missing := self.fleet.books.newly(LOST, writes, present)):
            found["writes are missing"] = describe(missing)
        return found

    def find(self) -> set[int] | None:
        """Notes which machine serves the database, if exactly one does, and returns its writes."""
        answers = {machine: read(machine) for machine in self.fleet.all()}
        serving = [machine for machine, present in answers.items() if present is not None]
        self.fleet.database_home = serving[0] if len(serving) == 1 else None
        return answers[serving[0]] if len(serving) == 1 else None

    def collect_set_aside(self) -> dict[str, str]:
        """Does what an operator should: reads each snapshot that was set aside, and then removes it."""
        found = {}
        for machine in self.fleet.all():
            for snapshot in machine.api("/v1/snapshots/db") or []:
                why = snapshot.get("set_aside")
                if not why:
                    continue
                details = f"snapshot {snapshot['id']} on {machine.name}, {why}"
                # An operator who has replaced the data knows of it.
                if why != "replaced" and not self.is_reported(machine):
                    found["set-aside data is not reported"] = details
                elif not self.take_over(machine, str(snapshot["id"])):
                    found["set-aside data cannot be read and removed"] = details
                else:
                    self.fleet.counts["snapshot set aside"][why] += 1
        return found

    def is_reported(self, machine: NetworkMachine) -> bool:
        return any(item["kind"] == "set_aside" and machine.node in item["machines"] for item in attention(self.fleet))

    def take_over(self, machine: NetworkMachine, snapshot: str) -> bool:
        fleet = self.fleet
        with tempfile.TemporaryDirectory(prefix="aside.", dir=".") as scratch:
            folder = Path(scratch, "state")
            options = ["--snapshot", snapshot, "--machine", machine.name]
            if fleet.call("snapshot", "export", "db", str(folder), *options)[0] != 0:
                return False
            if (folder / "writes").exists():
                fleet.books.set_aside |= numbers_in((folder / "writes").read_text())
        return fleet.call("snapshot", "remove", "db", snapshot, "--force", via=machine)[0] == 0

    def audit(self) -> None:
        """Looks back at the round. While nobody serves the database, its books stay open."""
        fleet, books = self.fleet, self.fleet.books
        writes = list(books.writes)
        self.audit_writers(writes[self.audited :])
        self.audited = len(writes)
        present = self.find()
        if present is None:
            return

        if lost := books.newly(LOST, writes, present):
            fleet.report("violation", "writes are lost", f"{describe(lost)}; told were {books.windows}")
        if returned := books.undone & present:
            fleet.report("violation", "undone writes are back", f"{len(returned)} of {len(books.undone)}")
        if (displaced := books.newly(SET_ASIDE, writes, present)) and not self.may_displace():
            fleet.report("violation", "writes are set aside for nothing", describe(displaced))
        told = books.newly(TOLD, writes, present)
        for window in books.windows:
            gone = [write for write in told if window.covers(write)]
            if gone and window.was_healthy and gone[-1].answered - gone[0].answered > HEALTHY_WINDOW_MAX_S:
                fleet.report("violation", "healthy copy is old", f"{describe(gone)}, in {window}")
        books.close(writes, present)

    def may_displace(self) -> bool:
        """A move, a removal, a good release and a new key keep all data in place."""
        current = self.fleet.round
        is_restored = any(step.verb == "restore" for step in current.steps)
        is_rolled_back = any(step.arguments in (["db", "crash"], ["db", "errors"]) for step in current.steps)
        return is_restored or is_rolled_back or not current.is_calm()

    def audit_writers(self, writes: list[Write]) -> None:
        current = self.fleet.round
        is_divided = any(step.verb in ("split", "cut", "strand") for step in current.steps)
        for one, other in overlaps(writes):
            is_excused = is_divided or (current.faults[one.machine] | current.faults[other.machine]) & DEAFENING
            self.fleet.report("note" if is_excused else "violation", "two writers", f"{one} and {other}")
