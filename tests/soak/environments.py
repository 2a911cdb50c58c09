"""`--only environments`: an application and a database in two environments, whose machines and names change.

The fleet begins with only the unnamed environment. A step is written VERB:MARK, where the mark is blue or green.
"""
import argparse
import contextlib
import itertools
import json
import math
import shutil
import threading
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from random import Random

import faults
from boundary import Boundary, Environment, Stay
from harness.checks import say
from harness.machines import BareMachine, NetworkMachine
from harness.waiting import poll
from operations import PYTHON, write_plan
from soak_fleet import Round, SoakFleet

OPENING = "admit:blue admit:blue database:blue deploy:blue admit:green database:green deploy:green"
# With the weights by which they are drawn.
VERBS = {
    "deploy": 6, "rollback": 5, "relabel": 4, "variable": 2, "stop": 2, "start": 1, "admit": 2, "retire": 1,
    "rename": 1, "remove": 1, "purge": 1, "fault": 3,
}
MACHINES_MAX = 5
COMPONENTS = "db,db.variables,shop,shop-worker,shop.variables,blue.test.certificate,green.test.certificate"
RUN = f'["{PYTHON}", "-IS", "marked_app.py", "%s"]'
DATABASE = """replicas = "all"
ports.http = { address = 8086, opened_by = "proxy", from = "everyone" }
[state]
"""
SHOP = f"""https.authority = "own"
processes.worker = {{ run = {RUN % "work"}, grace = "2s" }}
"""


class EnvironmentSoak:
    def __init__(self, options: argparse.Namespace) -> None:
        self.dice = Random(options.seed)
        self.fleet = SoakFleet(options.swell, BareMachine, links_max=None, has_only_database=False)
        self.boundary = Boundary(self.fleet)
        self.serial = itertools.count(1)
        for folder in ("shop", "db", "shared"):
            Path(folder).mkdir()
        Path("shared/marks").touch()
        write_plan("plan.toml", 5, has_whole_waves=True)

    def run(self, options: argparse.Namespace) -> None:
        fleet = self.fleet
        threading.Thread(target=fleet.together, args=([self.boundary.be_client],), daemon=True).start()
        steps = options.play.replace(";", " ").split() if options.play else self.random_steps(options.minutes)
        for number, step in enumerate(itertools.chain(OPENING.split(), steps), start=1):
            verb, mark = step.split(":")
            fleet.round = Round(number, [])
            fleet.counts["operation"][verb] += 1
            say(f"ROUND {number}: {step}")
            fleet.together([partial(getattr(self, verb), self.boundary.environments[mark])])
            has_settled = self.boundary.until_settled(options.patience)
            self.boundary.audit()
            if not has_settled:
                return
        assert set(fleet.counts["checked"]) == {"answer", "instance", "start"}, "a check has seen nothing"

    def random_steps(self, length_min: float) -> Iterator[str]:
        end = time.time() + length_min * 60
        while time.time() < end:
            verb = self.dice.choices(list(VERBS), list(VERBS.values()))[0]
            environment = self.dice.choice(list(self.boundary.environments.values()))
            if self.is_possible(verb, environment):
                yield f"{verb}:{environment.mark}"

    def is_possible(self, verb: str, environment: Environment) -> bool:
        has_spare_machine = len(self.boundary.machines_in(environment)) > 1
        match verb:
            case "admit":
                return len(self.fleet.machines) < MACHINES_MAX
            case "retire":
                return has_spare_machine and len(self.fleet.machines) > 3
            case "relabel":
                return has_spare_machine
            case "rollback":
                if environment.is_removed:
                    return len(environment.versions) > 0
                return len(environment.versions) > 1 and bool(self.keepers(environment.versions[-2]))
            case "stop" | "start" | "remove" | "purge" | "variable":
                return environment.wanted() is not None
        return True

    def keepers(self, version: str) -> list[NetworkMachine]:
        """Returns the machines that have this version of shop on their disks. Each keeps only a few old ones."""

        def has_it(machine: NetworkMachine) -> bool:
            for path in machine.data.glob("components/shop/slots/*/release.json"):
                # The agent may be removing it.
                with contextlib.suppress(FileNotFoundError):
                    if json.loads(path.read_text())["version"] == version:
                        return True
            return False

        return [machine for machine in self.fleet.all() if has_it(machine)]

    def ring(self, environment: Environment) -> list[str]:
        """Operators of a fleet with one environment do not name it."""
        if self.boundary.machines_in(environment) == self.fleet.all():
            return []
        return ["--ring", environment.name]

    def ship(self, name: str, environment: Environment, lines: str) -> str:
        version = f"{environment.mark}-{next(self.serial)}"
        shared = str(Path("shared").absolute())
        release = {"mark": environment.mark, "version": version, "has_state": name == "db", "shared": shared}
        shutil.copy(Path(__file__).with_name("marked_app.py"), name)
        Path(name, "release.json").write_text(json.dumps(release))
        top = f'name = "{name}"\nuser = "root"'
        Path(name, "component.toml").write_text(f'{top}\nrun = {RUN % "serve"}\ngrace = "2s"\n{lines}')
        options = ["--release-version", version, "--yes", "--plan", "plan.toml", *self.ring(environment)]
        self.fleet.must("deploy", name, *options)
        return version

    def variable(self, environment: Environment, name: str = "shop") -> None:
        token = f"TOKEN={environment.mark}-{next(self.serial)}"
        self.fleet.must("env", "set", name, token, "--secret", "--plan", "plan.toml", *self.ring(environment))
        environment.has_variables = True

    def database(self, environment: Environment) -> None:
        self.variable(environment, "db")
        self.ship("db", environment, DATABASE)

    def deploy(self, environment: Environment) -> None:
        if not environment.versions:
            self.variable(environment)
        version = self.ship("shop", environment, f'host = "{environment.mark}.test"\n{SHOP}')
        # A rollback does not go past a removal.
        if environment.is_removed:
            environment.versions.clear()
        environment.versions.append(version)
        environment.is_removed = False

    def rollback(self, environment: Environment) -> None:
        options = ["--yes", *self.ring(environment)]
        if not environment.is_removed:
            self.boundary.rolled_back[environment.versions.pop()] = math.inf
            # The command does not ask machines that have left the environment whether they have the files.
            if not set(self.keepers(environment.versions[-1])) & set(self.boundary.machines_in(environment)):
                options.append("--force")
        environment.is_removed = False
        # The oldest member remembers the most releases.
        via = self.fleet.all()[0]
        self.fleet.must("rollback", "shop", *options, via=via)
        has_fault = self.dice.random() < 0.3
        if has_fault:
            self.fault(environment)
        self.until_rollouts_end(via)
        # A crash on the only machine looks like a version that cannot run. The status must then ask for another try.
        if has_fault and "the rollback of shop to" in self.fleet.call("status", via=via)[1]:
            self.fleet.must("rollback", "shop", environment.versions[-1], *options, via=via)
            self.until_rollouts_end(via)

    def until_rollouts_end(self, machine: NetworkMachine) -> None:
        def have_ended() -> bool:
            status = machine.status()
            return bool(status) and all(rollout["ending"] for rollout in status["node"]["rollouts"])

        if not poll(300, have_ended, pause_s=2):
            self.fleet.report("violation", "rollout stays active", machine.name)

    def remove(self, environment: Environment, *options: str) -> None:
        ring = self.ring(environment)
        self.fleet.must("component", "remove", "shop", "--yes", "--plan", "plan.toml", *ring, *options)
        environment.is_removed = True

    def purge(self, environment: Environment) -> None:
        self.remove(environment, "--purge")
        for machine in self.boundary.machines_in(environment):
            self.forget_stop(machine)
        environment.versions.clear()

    def forget_stop(self, machine: NetworkMachine) -> None:
        if self.boundary.workers.get(machine.name) is False:
            self.boundary.workers[machine.name] = None

    def stop(self, environment: Environment) -> None:
        machine = self.dice.choice(self.boundary.machines_in(environment))
        self.fleet.must("component", "stop", "shop-worker", "--machine", machine.name, "--yes")
        self.boundary.workers[machine.name] = False

    def start(self, environment: Environment) -> None:
        for machine in self.boundary.machines_in(environment):
            self.fleet.must("component", "start", "shop-worker", "--machine", machine.name, "--yes")
            self.boundary.workers[machine.name] = True

    def admit(self, environment: Environment) -> None:
        fleet = self.fleet
        machine = BareMachine(next(fleet.machine_numbers), fleet.program)
        fleet.connect(machine, COMPONENTS)
        self.boundary.stays.append(Stay(machine.name, environment, time.time()))
        fleet.machines[machine.number] = machine
        words = ["fleet", "admit", machine.name, "--yes", "--labels", f"ring={environment.name}"]
        for _ in range(40):
            time.sleep(3)
            if fleet.call(*words, via=fleet.all()[0])[0] == 0:
                self.until_all_know(machine, environment)
                return
        fleet.report("violation", "not admitted", machine.name)

    def until_all_know(self, machine: NetworkMachine, environment: Environment) -> None:
        """The next command may go through any agent."""
        wanted = (machine.node, environment.name)
        unaware = self.fleet.all()

        def knows(other: NetworkMachine) -> bool:
            members = (other.status() or {}).get("node", {}).get("members", [])
            return wanted in [(member["node"], member["ring"]) for member in members]

        def do_all_know() -> bool:
            unaware[:] = [other for other in unaware if not knows(other)]
            return not unaware

        assert poll(120, do_all_know), f"{unaware[0].name} does not learn of {machine.name}"

    def retire(self, environment: Environment) -> None:
        machine = self.boundary.machines_in(environment)[-1]
        del self.fleet.machines[machine.number]
        self.fleet.must("fleet", "retire", machine.name, "--accept", "lost-data")
        machine.cut_power()

    def relabel(self, environment: Environment) -> None:
        machine = self.dice.choice(self.boundary.machines_in(environment))
        other = next(other for other in self.boundary.environments.values() if other is not environment)
        self.boundary.stays.append(Stay(machine.name, other, time.time()))
        self.fleet.must("fleet", "enrol", machine.name, "--labels", f"ring={other.name}", "--applications", "leave")
        self.forget_stop(machine)
        if self.dice.random() < 0.3:
            faults.inject(self.fleet, "power", str(machine.number), "1")
        self.until_all_know(machine, other)
        self.give_up_data(machine)

    def give_up_data(self, machine: NetworkMachine) -> None:
        """Does what the status advises, once the new environment's database has refused the former one's data."""

        def is_reported() -> bool:
            return "data is from another environment" in self.fleet.call("status", machine.name, via=machine)[1]

        assert poll(120, is_reported, pause_s=3), f"{machine.name} does not report its former environment's data"
        (machine.data / "state/db/mark").unlink()
        self.fleet.must("component", "start", "db", "--as-is", "--machine", machine.name, "--yes")
        # A renaming is refused for as long as the machine reports it.
        assert poll(120, lambda: not is_reported()), f"{machine.name} still reports its former environment's data"

    def rename(self, environment: Environment) -> None:
        machines = self.boundary.machines_in(environment)
        environment.name = f"{environment.mark}{next(self.serial)}"
        names = [machine.name for machine in machines]
        self.fleet.must("fleet", "enrol", *names, "--labels", f"ring={environment.name}", "--applications", "keep")
        self.until_all_know(machines[0], environment)

    def fault(self, environment: Environment) -> None:
        machine = self.dice.choice(self.boundary.machines_in(environment))
        kind = self.dice.choice(["kill", "power", "reboot", "cut", "crash"])
        say(f"  {kind} {machine.name}")
        faults.inject(self.fleet, kind, str(machine.number), self.dice.choice(["1", "8", "20"]))
        faults.wait_for_agent(machine)
