"""`--only failover`: PostgreSQL (db) and SQLite (notes) on three machines, whose owners are lost and come back.

A round has one step, VERB:SERVICE:ARGUMENTS, and begins when all standbys are ready. A fault hits that service's owner,
which is the other service's owner or standby.
"""
import argparse
import json
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from random import Random

import faults
import total_loss
from books import PAUSE_MAX_S, SLACK_S, Window, describe, longest_pause_s
from checks import Checks, watch_agent
from database_operations import PATIENCE_S
from failover_checks import NOTHING, REHEARSAL, RESTART, TAKEOVER, Allowed, FailoverChecks
from harness.checks import say
from harness.machines import BareMachine, NetworkMachine, send
from harness.waiting import poll
from operations import Operations
from soak_fleet import Round, SoakFleet
from sql_services import NO_SNAPSHOTS, Postgres, Service, Sqlite, Terms

TERMS = Terms(after_s=30, lose_at_most_s=60, writes_per_s=3)
# A deaf machine receives nothing from the others, and they receive nothing from a mute one.
PARTITIONS = ("cut", "deaf", "mute")
CRASHES = ("power", "kill", "freeze")
# Both count from the end of the standbys' patience. The first allows for a busy host.
RESUMES_WITHIN_S = 90
ELECTED_WITHIN_S = 20
# A fault outlasts the takeover, so that a former owner which still runs has the time to show it.
LINGERS_S = 12
# After an update or a restart, the record may still call standbys ready for a moment.
STEADY_S = 6
# A restore goes back by so much, to a time after the first snapshot of the present owner.
UNDONE_S = 10


class FailoverOperations(Operations):
    """The methods that take a service are the verbs of the steps."""

    def __init__(self, fleet: SoakFleet, services: list[Service]) -> None:
        super().__init__(fleet, has_whole_waves=True)
        self._services = services
        self.allowed: dict[Service, Allowed] = {}

    def lose(self, service: Service, kind: str) -> None:
        """The fault lasts until a standby has taken over."""
        owner = service.owner()
        owned = self._allow(owner, TAKEOVER)
        self._harm(owner, kind, partial(self._until_taken_over, owner, owned, time.time()))

    def catch(self, service: Service, kind: str) -> None:
        """The owner is lost while the service is frozen for a snapshot."""
        owner = service.owner()
        agent = owner.agents()[-1]

        def is_frozen() -> bool:
            with suppress(FileNotFoundError):
                return (owner.data / "services" / service.name / "frozen").stat().st_size > 0
            return False

        # A freeze can be over before a fault is set up, so the agent is held first.
        def hold_agent() -> bool:
            if not is_frozen():
                return False
            send(agent, signal.SIGSTOP)
            if is_frozen():
                return True
            send(agent, signal.SIGCONT)
            return False

        assert poll(PATIENCE_S, hold_agent, pause_s=0.005), "no freeze was seen"
        self.lose(service, kind)

    def stumble(self, service: Service) -> None:
        """The successor's service is killed just after its first write, while the former owner is still off."""
        owner = service.owner()
        owned = self._allow(owner, TAKEOVER)
        began = time.time()

        def crash_successor() -> None:
            limit_s = 2 * service.terms.after_s + RESUMES_WITHIN_S
            if not poll(limit_s, lambda: service.owner() is not owner, pause_s=0.1):
                return
            life = service.books.writes[-1].life
            say(f"  crash {service.name} on {service.owner().name}")
            self._fleet.counts["fault"]["crash"] += 1
            service.kill(service.owner())
            if not poll(RESUMES_WITHIN_S, lambda: service.books.writes[-1].life != life):
                self._fleet.report("violation", "successor stays down", service.name)

        jobs = [crash_successor, partial(self._until_taken_over, owner, owned, began)]
        self._harm(owner, "power", partial(self._fleet.together, jobs))

    def crowd(self, service: Service) -> None:
        """The disks of its standbys are full for longer than any copy stays ready. Its clients must not notice."""
        standbys = [one for one in self._fleet.all() if one is not service.owner()]
        for machine in standbys:
            self._allow(machine, TAKEOVER)
        began = time.time()
        faults.fill_disks(self._fleet, standbys, service.terms.lose_at_most_s + service.terms.after_s)
        pause_s = longest_pause_s(list(service.books.writes), began, time.time())
        if pause_s > PAUSE_MAX_S:
            self._fleet.report("violation", "healthy service was stopped", f"{service.name} for {pause_s:.0f} s")

    def undo(self, service: Service) -> None:
        """The owner is lost as soon as a restore is done. The successor must have the restored data."""
        fleet = self._fleet
        self.allowed[service] = RESTART
        time.sleep(service.terms.lose_at_most_s / 2)
        asked = int(time.time()) - UNDONE_S
        moment = datetime.fromtimestamp(asked, UTC).isoformat()
        code, output = fleet.call("snapshot", "restore", service.name, "--at", moment, "--yes", "--json")
        if code != 0:
            fleet.report("violation", "a command fails", f"the restore of {service.name} exits with {code}")
            return

        writes = list(service.books.writes)
        undone = service.books.undo(writes, service.read())
        reached = asked if service.has_log else json.loads(output)["point"]["unix_ms"] / 1000
        if not undone or not reached - SLACK_S < undone[0].answered or undone[0].sent > asked + PAUSE_MAX_S / 2:
            details = f"{service.name} at {asked}: {describe(undone) if undone else 'nothing'} undone, {undone[:1]}"
            fleet.report("violation", "data is not of the requested time", details)
        self.lose(service, "power")

    def disturb(self, service: Service, kind: str, seconds: str) -> None:
        """The fault may heal at any stage of a takeover."""
        self._allow(service.owner(), TAKEOVER)
        self._harm(service.owner(), kind, partial(time.sleep, int(seconds)))

    def starve(self, service: Service) -> None:
        """The owner is lost when every copy is too old, so a takeover would break the bound."""
        owner = service.owner()
        owned = self._allow(owner, RESTART)
        Path(f"/proc/{owner.init}/root{NO_SNAPSHOTS}").touch()
        time.sleep(service.terms.lose_at_most_s + 5)
        self._harm(owner, "power", self._outlast_patience(owned))

    def blackout(self, _: Service) -> None:
        self.allowed = dict.fromkeys(self._services, TAKEOVER)
        faults.inject(self._fleet, "blackout", "1,2,3", "10")

    def reinstall(self, service: Service) -> None:
        """The owner is back at once, with nothing but its key."""
        owner = service.owner()
        owned = self._allow(owner, TAKEOVER)
        owner.cut_power()
        began = time.time()
        for one in owned:
            # Nothing is left to set aside. The bound is checked all the same.
            one.books.windows.append(Window(since=0, until=began))
        owner.reinstall()
        self._fleet.connect(owner)
        self._until_taken_over(owner, owned, began)

    def maintain(self, service: Service, kind: str) -> None:
        """The owner's agent ends in order, for a `stop` or a `reboot`."""
        owned = self._allow(service.owner(), RESTART)
        self._harm(service.owner(), kind, self._outlast_patience(owned))

    def rehearse(self, service: Service) -> None:
        self.allowed[service] = REHEARSAL
        former = service.owner()
        has_moved = self._fleet.must("component", "move", service.name, "--yes")
        if has_moved and not poll(RESUMES_WITHIN_S, lambda: service.owner() is not former):
            self._fleet.report("violation", "rehearsal has moved nothing", service.name)

    def update(self, service: Service) -> None:
        self.allowed[service] = RESTART
        self._fleet.must(*self._next_deployment(service))

    def revert(self, service: Service) -> None:
        """Goes back to a release that may have been deployed to a former owner."""
        self.update(service)
        via = self._fleet.any_machine()
        if self._fleet.must("rollback", service.name, "--yes", via=via):
            self._fleet.must("rollout", "wait", service.name, via=via)

    def spoil(self, service: Service) -> None:
        """Deploys a version that does not start."""
        self.allowed[service] = RESTART
        file = Path(service.name, "component.toml")
        good = file.read_text()
        file.write_text(good.replace("\nrun = [", '\nrun = ["false", '))
        code, _ = self._fleet.call(*self._next_deployment(service))
        file.write_text(good)
        if code != 1:
            self._fleet.report("violation", "bad release is not stopped", f"{service.name} exits with {code}")

    def _next_deployment(self, service: Service) -> list[str]:
        version = str(next(self._serial))
        Path(service.name, "version").write_text(version)
        return ["deploy", service.name, "--yes", "--release-version", version, "--plan", "plan.toml"]

    def _allow(self, owner: NetworkMachine, allowed: Allowed) -> list[Service]:
        """Returns the services that this machine runs."""
        owned = [service for service in self._services if service.owner() is owner]
        self.allowed |= dict.fromkeys(owned, allowed)
        return owned

    def _harm(self, machine: NetworkMachine, kind: str, last: Callable[[], None]) -> None:
        fleet = self._fleet
        fleet.round.faults[machine.number].add(kind)
        fleet.counts["fault"][kind] += 1
        say(f"  {kind} {machine.name}")
        others = [one for one in fleet.all() if one is not machine]
        match kind:
            case "cut":
                faults.split([machine], others, last)
            case "deaf":
                faults.deafen([machine], others, last)
            case "mute":
                faults.deafen(others, [machine], last)
            case _:
                faults.harm(fleet, kind, machine, last)

    def _outlast_patience(self, owned: list[Service]) -> Callable[[], None]:
        return partial(time.sleep, max(service.patience_s() for service in owned) + ELECTED_WITHIN_S)

    def _until_taken_over(self, former: NetworkMachine, owned: list[Service], began: float) -> None:
        def wait(service: Service) -> None:
            patience_s = service.patience_s()
            # No fault of these is planned, so only a recent takeover may add to `after`.
            limit_s = min(patience_s, 2 * service.terms.after_s) + RESUMES_WITHIN_S
            if poll(limit_s, lambda: service.owner() is not former, pause_s=0.1):
                took_s = time.time() - began
                say(f"  {service.name}: writes resume {took_s:.1f} s after the fault, with {patience_s} s of patience")
            else:
                self._fleet.report("violation", "writes do not resume", f"{service.name}: {service.record()}")

        self._fleet.together(partial(wait, service) for service in owned)
        time.sleep(LINGERS_S)


class FailoverSoak:
    def __init__(self, options: argparse.Namespace) -> None:
        self.fleet = SoakFleet(options.swell, BareMachine, options.links_max, has_only_database=False)
        self.services: list[Service] = [Postgres(self.fleet, TERMS), Sqlite(self.fleet, TERMS)]

    def run(self, options: argparse.Namespace) -> None:
        fleet = self.fleet
        operations = FailoverOperations(fleet, self.services)
        operations.found("3")
        for machine in fleet.all():
            threading.Thread(target=watch_agent, args=(fleet, machine), daemon=True).start()
        for service in self.services:
            service.create_project()
            operations.update(service)
            service.admit_clients()
            self.start_clients(service)

        by_name = {service.name: service for service in self.services}
        checks = [FailoverChecks(service, options.patience) for service in self.services]
        if not self.end_round(checks, operations.allowed, options.patience):
            return
        steps = options.play.replace(";", " ").split() if options.play else self.steps(options)
        for number, step in enumerate(steps, start=1):
            verb, name, *arguments = step.split(":")
            fleet.round = Round(number, [])
            fleet.counts["operation"][verb] += 1
            say(f"ROUND {number}: {step}, with { {one.name: one.owner().name for one in self.services} }")
            operations.allowed.clear()
            fleet.together([partial(getattr(operations, verb), by_name[name], *arguments)])
            if not self.end_round(checks, operations.allowed, options.patience):
                break
        else:
            self.end(operations)

        Checks(fleet, options.patience).audit_logs()
        for service in self.services:
            print(f"writes of {service.name}: {service.books.totals()}")
            if not options.play and not fleet.counts["takeover"][service.name]:
                fleet.report("violation", "no takeover was seen", service.name)

    def end(self, operations: Operations) -> None:
        total_loss.lose_and_recover(self.fleet, operations, {one.name: one.find for one in self.services})

    def steps(self, options: argparse.Namespace) -> Iterator[str]:
        """An hour has few rounds, so no step is repeated before all have had their turn."""
        dice = Random(options.seed)
        end = time.time() + options.minutes * 60
        yield from ("lose:db:cut", "catch:notes:freeze", "stumble:db", "crowd:db", "undo:db")
        while True:
            steps = [f"lose:%s:{kind}" for kind in (*PARTITIONS, *CRASHES)]
            steps += [f"catch:%s:{kind}" for kind in CRASHES]
            for kind in dice.sample([*PARTITIONS, *CRASHES, "full"], 4):
                steps.append(f"disturb:%s:{kind}:{dice.randrange(1, 2 * TERMS.after_s + 10)}")
            steps += ["starve:%s", "blackout:%s", "reinstall:%s", "maintain:%s:stop", "maintain:%s:reboot"]
            steps += ["rehearse:%s"] * 3 + ["update:%s", "revert:%s", "spoil:%s"]
            steps += ["stumble:%s", "crowd:%s", "undo:%s"]
            dice.shuffle(steps)
            for step in steps:
                if time.time() > end:
                    return
                yield step % dice.choice(self.services).name

    def start_clients(self, service: Service) -> None:
        def create_table() -> bool:
            for machine in self.fleet.all():
                with suppress(OSError), service.session(machine) as session:
                    service.create_table(session)
                    return True
            return False

        assert poll(60, create_table), f"{service.name} does not answer"
        clients = [partial(service.be_client, machine) for machine in self.fleet.all()]
        threading.Thread(target=self.fleet.together, args=(clients,), daemon=True).start()

    def end_round(self, checks: list[FailoverChecks], allowed: dict[Service, Allowed], patience_s: int) -> bool:
        """Returns whether the fleet has settled."""
        began = troubled_at = time.time()
        troubles: dict[str, str] = {}
        while time.time() < troubled_at + STEADY_S and not (troubles and time.time() > began + patience_s):
            time.sleep(1)
            troubles = {one.service.name: trouble for one in checks if (trouble := one.trouble())}
            if troubles:
                troubled_at = time.time()
        if troubles:
            self.fleet.report("violation", "does not settle", str(troubles))
            Checks(self.fleet, patience_s).keep_evidence("unsettled")
        else:
            say(f"  settled in {troubled_at - began:.0f} s")
        self.fleet.together(partial(one.audit, allowed.get(one.service, NOTHING)) for one in checks)
        return not troubles
