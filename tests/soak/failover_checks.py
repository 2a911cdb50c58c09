"""What must hold for a service with failover, judged by the writes that its clients have had acknowledged."""
import itertools
import json
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from books import LOST, SLACK_S, Write, describe
from harness.checks import Json, say
from harness.machines import NetworkMachine
from harness.waiting import poll
from sql_services import Service

# An owner tells the other machines of a trouble within this time.
REPORTED_WITHIN_S = 60


@dataclass(frozen=True)
class Allowed:
    """What a round may do to a service."""

    restart: bool = False
    move: bool = False
    loss: bool = False


NOTHING = Allowed()
RESTART = Allowed(restart=True)
REHEARSAL = Allowed(restart=True, move=True)
TAKEOVER = Allowed(restart=True, move=True, loss=True)


class FailoverChecks:
    def __init__(self, service: Service, patience_s: int) -> None:
        self.service = service
        self.fleet = service.fleet
        self.patience_s = patience_s
        # The last write of a round is also the first of the next, so that no change of owner falls between two.
        self.first = 0

    def violation(self, kind: str, details: str) -> None:
        self.fleet.report("violation", kind, f"{self.service.name}: {details}")

    def trouble(self) -> str | None:
        writes = self.service.books.writes
        if not writes or writes[-1].answered < time.time() - 5:
            return "takes no writes"
        record = self.service.record()
        if not record or len(record["ready"]) < len(self.fleet.machines) - 1:
            return "lacks a ready standby"
        return None

    def audit(self, allowed: Allowed) -> None:
        books = self.service.books
        writes = list(books.writes)
        recent = writes[self.first :]
        self.first = len(writes) - 1
        moves = [(last, first) for last, first in itertools.pairwise(recent) if last.machine != first.machine]
        self.audit_writers(recent, len(moves), allowed)

        try:
            present = self.service.read()
        except OSError as error:
            self.violation("cannot be read", repr(error))
            return
        if returned := books.undone & present:
            self.violation("undone writes are back", f"{len(returned)} of {len(books.undone)}")
        accounted = present | books.undone | set(books.fates)
        missing = [write for write in writes if write.number not in accounted]
        for last, first in moves[:2]:
            pause_s = first.answered - last.answered
            say(f"  {self.service.name}: m{last.machine} to m{first.machine}, {pause_s:.1f} s without a write, "
                f"{len(missing)} writes lost")
        if moves and allowed.loss:
            self.audit_takeover(moves[0][0], missing)
            self.audit_set_aside(self.fleet.machines[moves[0][0].machine], books.newly(LOST, writes, present))
        elif missing:
            self.violation("writes are lost without a takeover", describe(missing))
        books.close(writes, present)
        self.remove_set_aside()

    def audit_writers(self, writes: list[Write], moves: int, allowed: Allowed) -> None:
        # The writes are in the order of their answers, so one that a frozen owner answers late counts too.
        turns = [next(turn) for _, turn in itertools.groupby(writes, key=lambda write: write.life)]
        details = f"turns began with {turns[:6]}"
        if len({write.life for write in turns}) < len(turns):
            self.violation("two writers", details)
        elif moves > 1:
            self.violation("failback or flapping", details)
        elif moves and not allowed.move:
            self.violation("failover for nothing", details)
        elif len(turns) > 1 and not allowed.restart:
            self.violation("healthy service was stopped", details)

    def audit_takeover(self, last: Write, missing: list[Write]) -> None:
        self.fleet.counts["takeover"][self.service.name] += 1
        lost_s = last.answered - missing[0].answered if missing else 0
        if lost_s > self.service.terms.lose_at_most_s or any(write.answered > last.answered for write in missing):
            self.violation("loss beyond the bound", f"{lost_s:.1f} s: {describe(missing)}")

        takeover = self.service.record()["takeover"]
        if not takeover or not poll(REPORTED_WITHIN_S, lambda: "taken over" in self.reported("failover"), pause_s=5):
            self.violation("takeover is not reported", str(takeover))
        elif missing and missing[0].answered < takeover["copy_unix_ms"] / 1000 - SLACK_S:
            self.violation("more is lost than reported", f"{missing[0]} is older than {takeover}")
        say(f"  {self.service.name}: {lost_s:.1f} s of writes lost; the status says: {self.reported('failover')}")

    def audit_set_aside(self, former: NetworkMachine, lost: list[Write]) -> None:
        if not lost:
            return
        books = self.service.books
        poll(self.patience_s, lambda: self.set_aside_on(former))
        for snapshot in self.set_aside_on(former):
            books.set_aside |= self.read_snapshot(former, snapshot)
        if absent := [write for write in lost if write.number not in books.set_aside]:
            self.violation("lost writes are not set aside", describe(absent))
        elif not poll(REPORTED_WITHIN_S, lambda: self.reported("set_aside"), pause_s=5):
            self.violation("set-aside data is not reported", former.name)

    def reported(self, kind: str) -> str:
        code, output = self.fleet.call("status", "--json", timeout=60)
        items: list[Json] = json.loads(output)["attention"] if code == 0 else []
        return "; ".join(one["why"] for one in items if one["component"] == self.service.name and one["kind"] == kind)

    def set_aside_on(self, machine: NetworkMachine) -> list[str]:
        snapshots = machine.api(f"/v1/snapshots/{self.service.name}") or []
        return [str(snapshot["id"]) for snapshot in snapshots if snapshot.get("set_aside")]

    def read_snapshot(self, machine: NetworkMachine, snapshot: str) -> set[int]:
        # PostgreSQL does not run as root, and another user may be unable to reach the test's folder.
        with tempfile.TemporaryDirectory(dir="/run") as scratch:
            folder = Path(scratch, "state")
            options = ["--snapshot", snapshot, "--machine", machine.name]
            code, _ = self.fleet.call("snapshot", "export", self.service.name, str(folder), *options, via=machine)
            return self.service.read_export(folder) if code == 0 else set()

    def remove_set_aside(self) -> None:
        for machine in self.fleet.all():
            for snapshot in self.set_aside_on(machine):
                self.fleet.call("snapshot", "remove", self.service.name, snapshot, "--force", via=machine)
