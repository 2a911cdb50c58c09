"""What operators do to db, and what befalls its machine. Each public method is a verb of a step.

A round has at most one of them. A command that a fault has hit is repeated, and must succeed once the faults are over.
"""
import json
import random
import re
import subprocess
import time
from collections.abc import Callable

import clocks
import database
import faults
from books import PAUSE_MAX_S, SLACK_S, Window, describe, longest_pause_s
from harness.checks import Json
from harness.machines import NetworkMachine
from harness.waiting import poll
from operations import REFUSED, Operations
from soak_fleet import FAULTS

# Faults end within a minute, and a machine may then wait for another.
PATIENCE_S = 240
# So long after a fault, copies must be on schedule again, unless `swell snapshot copies` says otherwise.
RECOVERY_S = 30
# Less than the minute after which a machine that reaches nobody may start.
RETURN_S = 25
# Several intervals of the copies, and two leases.
CROWDED_S = 45
RESTARTED_WITHIN_S = 60
NOT_FOUND = 4
REMEDIES = ("swell snapshot restore db --at now", "swell component start db --as-is")


class DatabaseOperations(Operations):
    def move(self, times: str) -> None:
        """Each move begins as soon as the one before it has ended."""
        for _ in range(int(times)):
            if home := self._home():
                self._move_to(self._other_than(home))

    def stumble(self) -> None:
        """Moves it, and kills it as soon as it has taken a write on its new machine."""
        fleet = self._fleet
        home = self._home()
        if not home:
            return
        target = self._other_than(home)

        def crash() -> None:
            if not poll(PATIENCE_S, lambda: fleet.books.writes[-1].machine == target.number, pause_s=0.1):
                return
            life = fleet.books.writes[-1].life
            faults.inject(fleet, "crash", str(target.number), "0")
            fleet.counts["fault"]["crash"] += 1
            is_back = poll(RESTARTED_WITHIN_S, lambda: fleet.books.writes[-1].life != life)
            if not is_back and not self._has_faults():
                fleet.report("violation", "successor stays down", target.name)

        fleet.together([lambda: self._move_to(target), crash])

    def crowd(self) -> None:
        """The disks of all other machines are full, which its clients must not notice."""
        fleet = self._fleet
        home = self._home()
        if not home:
            return
        began = time.time()
        faults.fill_disks(fleet, [one for one in fleet.all() if one is not home], CROWDED_S)
        pause_s = longest_pause_s(list(fleet.books.writes), began, time.time())
        if pause_s > PAUSE_MAX_S and not self._has_faults():
            fleet.report("violation", "healthy service was stopped", f"for {pause_s:.0f} s")

    def strand(self) -> None:
        """Moves it away from a machine that is cut off, and that takes writes until it learns of that."""
        fleet = self._fleet
        home = self._home()
        if not home or not self._has_copy(home):
            return
        others = [one for one in fleet.all() if one is not home]
        fleet.round.faults[home.number].add("cut")
        home.ignore(others)
        try:
            self._move_to(self._other_than(home), avoiding=home)
            time.sleep(5)
        finally:
            home.ignore([])
            fleet.disturbed_at = time.time()

    def restore(self, age: str) -> bool:
        """Goes back by so many seconds. Returns whether there was such a point."""
        fleet = self._fleet
        if not self._home() or not fleet.books.writes:
            return False
        # Before its first write there may be a snapshot without a database.
        age_s = min(int(age), int(time.time() - fleet.books.writes[0].answered) - 3 * database.EVERY_S)
        if age_s < 1:
            return False
        began = time.time()
        # No point may be old enough after wrong clocks and full disks, or after the loss of a former machine.
        answer = self._insist("restore", "snapshot", "restore", "db", "--at", f"{age_s}s ago", "--yes", final=NOT_FOUND)
        if answer is None:
            return False
        unix_ms = answer["point"]["unix_ms"]
        if unix_ms / 1000 > time.time() - age_s:
            fleet.report("violation", "restore is too recent", f"{age_s} s were asked for: {answer}")
        self._check_undone(clocks.true_time(unix_ms), began)
        return True

    def undo(self, age: str, by: str) -> None:
        """Restores it, and its machine dies at once. The heir must have the restored data."""
        books = self._fleet.books
        home = self._home()
        if not home or not self.restore(age):
            return
        writes = list(books.writes)
        present = database.read(home)
        if present is None:
            return
        books.undo(writes, present)
        self._replace(home, by, "stays", was_healthy=not self._has_faults())

    def revive(self, how: str) -> None:
        """Removes it, and brings it back."""
        self.remove("db")
        if how == "rollback":
            self.rollback("db")
        else:
            self.deploy("db", "good")
        if self._fleet.round.is_calm() and not poll(60, lambda: any(map(database.read, self._fleet.all()))):
            self._fleet.report("violation", "removed database does not come back", how)

    def reinstall(self, what: str) -> None:
        """Its machine comes back with nothing but its key, or without the database's disk."""
        fleet = self._fleet
        home = self._home()
        if not home or not self._has_copy(home):
            return
        was_healthy = self._are_copies_healthy()
        with home.turn:
            window = self._lose(home, was_healthy)
            if what == "disk":
                home.lose_state("db")
                home.boot()
                home.start_agent()
            else:
                home.reinstall()
                fleet.connect(home)

        if not poll(PATIENCE_S, lambda: all(remedy in json.dumps(database.attention(fleet)) for remedy in REMEDIES)):
            fleet.report("violation", "missing data is not reported", f"{home.name}: {database.attention(fleet)}")
        if answer := self._insist("restore", "snapshot", "restore", "db", "--at", "now", "--yes"):
            self._tell(window, answer["point"]["unix_ms"])
        if what != "disk" and "notes" in fleet.components:
            fleet.marks[home.number] |= fleet.all_marks
            restore = ["snapshot", "restore", "notes", "--at", "now", "--machine", home.name, "--yes"]
            self._insist("restore", *restore, "--accept", "lost-data")

    def replace(self, by: str, then: str) -> None:
        """Its machine dies, and a `new` one or a `member` takes over. Then the old one `stays` off, or `returns`."""
        home = self._home()
        if home and self._has_copy(home):
            self._replace(home, by, then, self._are_copies_healthy())

    def rotate(self, how: str) -> None:
        """Signs the `same` keys again, or replaces the operator's key, `online` or `offline`."""
        fleet = self._fleet
        # These orders end with the key that signed them.
        for number in sorted(fleet.drained):
            self.lift(str(number))
        fleet.replicas = None
        words = ["fleet", "rotate"]
        if how != "same":
            roles = json.loads(fleet.call("fleet", "show", "--json")[1])["roles"]
            old = next(role["keys"][0] for role in roles if role["role"] == "operator")
            words += ["--new", "operator", "--remove", f"operator={old}"]
        if how == "offline":
            code = subprocess.run([fleet.program, *words, "--agent", "none"], capture_output=True).returncode
        else:
            code, _ = fleet.call(*words)
        if code != 0:
            # It may refuse to undo a move.
            is_excused = code == REFUSED or self._has_faults()
            fleet.report("note" if is_excused else "violation", "rotation fails", f"{how} exits with {code}")
        is_synced = self._insist("sync", "fleet", "sync", "--yes", final=REFUSED if how == "offline" else None)
        if how == "offline" and not is_synced:
            # The policy would undo the outcome of a rollout, and this is the remedy that the refusal names.
            self._insist("rotation", "fleet", "rotate")

    def _home(self) -> NetworkMachine | None:
        home = self._fleet.database_home
        return home if home in self._fleet.all() else None

    def _other_than(self, home: NetworkMachine) -> NetworkMachine:
        fleet = self._fleet
        return random.choice([one for one in fleet.all() if one is not home and one.number not in fleet.drained])

    def _via(self, avoiding: NetworkMachine | None) -> NetworkMachine:
        return self._fleet.any_machine([one for one in self._fleet.all() if one is not avoiding])

    def _has_faults(self) -> bool:
        return any(step.verb in FAULTS for step in self._fleet.round.steps)

    def _insist(
        self,
        what: str,
        *words: str,
        avoiding: NetworkMachine | None = None,
        is_done: Callable[[], bool] = lambda: False,
        final: int | None = None,
    ) -> Json:
        """Repeats a command until it succeeds, and returns its answer.

        Returns None if it never does, if it exits with `final`, or if it fails although its work `is_done`.
        """
        fleet = self._fleet
        deadline = time.time() + PATIENCE_S
        while True:
            code, output = fleet.call(*words, "--json", via=self._via(avoiding))
            if code == 0:
                fleet.counts["completed"][what] += 1
                return json.loads(output)
            details = f"{' '.join(words)} exits with {code}"
            is_overdue = time.time() > deadline
            is_wrong = is_overdue or fleet.round.is_calm() and code != final
            fleet.report("violation" if is_wrong else "note", f"{what} fails", details)
            if is_wrong or code == final or is_done():
                return None
            time.sleep(5)

    def _replace(self, home: NetworkMachine, by: str, then: str, was_healthy: bool) -> None:
        fleet = self._fleet
        with home.turn:
            del fleet.machines[home.number]
            window = self._lose(home, was_healthy)
        heir = self.plug_in() if by == "new" else self._other_than(home)
        if by == "new":
            fleet.marks[heir.number] |= fleet.all_marks
            # Until it waits to be admitted, the command is right to fail.
            poll(30, lambda: f'"{heir.name}"' in fleet.call("fleet", "admit", "--json", via=self._via(heir))[1])

        def is_retired() -> bool:
            return f'"{home.name}"' not in fleet.call("fleet", "show", "--json")[1]

        words = ["fleet", "replace", home.name, heir.name, "--yes"]
        answer = self._insist("replace", *words, avoiding=heir, is_done=is_retired)
        if answer:
            copies = [copy for copy in answer["replaced"][0]["state"] if copy["component"] == "db"]
            if copies:
                self._tell(window, copies[0]["unix_ms"])
        elif is_retired():
            fleet.report("note", "replacement has not named its copy", home.name)
            window.since = clocks.BEGAN
            self._insist("sync", "fleet", "sync", "--yes", avoiding=heir)

        if then == "returns" and is_retired():
            self._let_return(home)
        if by == "member":
            self.add()

    def _move_to(self, target: NetworkMachine, avoiding: NetworkMachine | None = None) -> None:
        def is_placed() -> bool:
            status = self._via(avoiding).status()
            groups = status["node"]["placement"]["groups"] if status else []
            return any(group["component"] == "db" and group.get("fixed") == [target.node] for group in groups)

        words = ["component", "move", "db", "--to", target.name, "--yes"]
        if self._insist("move", *words, avoiding=avoiding, is_done=is_placed) is not None:
            self._fleet.database_home = target
        elif is_placed():
            self._fleet.database_home = target
            self._follow_data(target)

    def _follow_data(self, target: NetworkMachine) -> None:
        """An owner that returns during a move from its copy has later data, and the status says to move back."""
        fleet = self._fleet

        def advised_owner() -> NetworkMachine | None:
            names = re.findall(r"swell component move db --to ([\w-]+)", json.dumps(database.attention(fleet)))
            return next((one for one in fleet.all() if one.name in names and one is not target), None)

        poll(PATIENCE_S, lambda: database.read(target) is not None or advised_owner())
        if owner := advised_owner():
            fleet.report("note", "owner has returned during a move", owner.name)
            self._move_to(owner)

    def _copies(self) -> Json:
        code, output = self._fleet.call("snapshot", "copies", "--json")
        return json.loads(output) if code == 0 else None

    def _has_copy(self, home: NetworkMachine) -> bool:
        """Waits for one, since nothing can be recovered without."""

        def is_copied() -> bool:
            copies = (self._copies() or {"copies": []})["copies"]
            return any(copy["component"] == "db" and copy["owner"] == home.node for copy in copies)

        if poll(PATIENCE_S, is_copied):
            return True
        self._fleet.report("violation", "database has no copy", home.name)
        return False

    def _are_copies_healthy(self) -> bool:
        if self._has_faults():
            return False
        time.sleep(max(0, self._fleet.disturbed_at + RECOVERY_S - time.time()))
        listed = self._copies()
        return bool(listed) and not listed["silent"] and all(one["component"] != "db" for one in listed["problems"])

    def _lose(self, home: NetworkMachine, was_healthy: bool) -> Window:
        fleet = self._fleet
        fleet.round.faults[home.number].add("lost")
        home.cut_power()
        fleet.disturbed_at = time.time()
        window = Window(until=time.time(), was_healthy=was_healthy)
        fleet.books.windows.append(window)
        return window

    def _tell(self, window: Window, unix_ms: int) -> None:
        window.since = clocks.true_time(unix_ms)
        if window.since is None:
            self._fleet.report("violation", "copy's time is untrue", f"no clock has shown {unix_ms}")
        elif window.since > window.until and self._has_faults():
            # An attempt whose answer was lost has restored the data, and this point was made afterwards.
            self._fleet.report("note", "restore has not named its copy", str(window))
            window.since = clocks.BEGAN

    def _check_undone(self, restored: float | None, began: float) -> None:
        """The database lacks what was written between the restored point and the command."""
        fleet = self._fleet
        home = self._home()
        if restored is None or not home or not poll(60, lambda: database.read(home) is not None):
            return
        present = database.read(home) or set()
        later = [write for write in fleet.books.writes if restored + SLACK_S < write.sent and write.answered < began]
        # A snapshot on a busy machine may end well after the time that it bears, so only a restore of nothing is wrong.
        if later and later[-1].number in present and later[-1].sent > restored + database.HEALTHY_WINDOW_MAX_S / 2:
            fleet.report("violation", "restore has not gone back", describe(later))

    def _let_return(self, old: NetworkMachine) -> None:
        """A replaced machine boots with its data, and must take no write."""
        fleet = self._fleet
        old.boot()
        old.start_agent()
        try:
            if poll(RETURN_S, lambda: database.write_once(fleet, old)):
                fleet.report("violation", "replaced machine takes writes", old.name)
        finally:
            old.cut_power()
