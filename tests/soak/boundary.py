"""Checks that no mark of one environment shows up in the other, and that no rolled-back version returns."""
import json
import math
import os
import ssl
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from harness.checks import Json
from harness.clients import get
from harness.machines import NetworkMachine
from harness.waiting import poll
from soak_fleet import SoakFleet


@dataclass
class Environment:
    # It is in its code, secrets, data and host name, and outlasts a renaming.
    mark: str
    name: str
    # The versions of shop to go back through, with the current one last.
    versions: list[str] = field(default_factory=list)
    is_removed: bool = False
    has_variables: bool = False

    def wanted(self) -> str | None:
        return None if self.is_removed or not self.versions else self.versions[-1]


@dataclass
class Stay:
    """A machine's time in an environment. The next one begins before it ends, since news takes time."""

    machine: str
    environment: Environment
    begin: float
    end: float = math.inf


def visit(machine: NetworkMachine, environment: Environment) -> Json:
    """What the machine's front answers under the environment's host name, or None."""
    host = f"{environment.mark}.test"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with suppress(OSError, ValueError):
        context.load_verify_locations(f"fleet/roots/{host}.crt")
        return json.loads(get((machine.address, 443), "/", 5, host, context)[1])
    return None


def readable_secrets(machine: NetworkMachine) -> set[str]:
    """The marks of the decrypted tokens and TLS keys that it has."""
    marks = set()
    for top in Path(f"/proc/{machine.init}/root/run").glob("swell-secrets-*"):
        for folder, _, files in os.walk(top):
            if "TOKEN" in files:
                with suppress(FileNotFoundError):
                    marks.add(Path(folder, "TOKEN").read_text().partition("-")[0])
            if "pem" in files:
                marks.update(part.partition(".")[0] for part in Path(folder).parts if part.endswith(".certificate"))
    return marks


class Boundary:
    def __init__(self, fleet: SoakFleet) -> None:
        self.fleet = fleet
        self.environments = {"blue": Environment("blue", "default"), "green": Environment("green", "staging")}
        self.stays: list[Stay] = []
        # By version, when the fleet had settled after its rollback.
        self.rolled_back: dict[str, float] = {}
        # By machine, whether its worker should run. After a purge or a move, either is right.
        self.workers: dict[str, bool | None] = {}
        self.lives_read = 0

    def environment_of(self, name: str) -> Environment:
        return [stay.environment for stay in self.stays if stay.machine == name][-1]

    def machines_in(self, environment: Environment) -> list[NetworkMachine]:
        return [machine for machine in self.fleet.all() if self.environment_of(machine.name) is environment]

    def be_client(self) -> None:
        while True:
            for machine in self.fleet.all():
                for environment in self.environments.values():
                    self.check_answer(machine, environment)
            time.sleep(1)

    def check_answer(self, machine: NetworkMachine, environment: Environment) -> None:
        asked_at = time.time()
        life = visit(machine, environment)
        if not life:
            return
        self.fleet.counts["checked"]["answer"] += 1
        if set(life["marks"].values()) != {environment.mark}:
            self.fleet.report("violation", "a request crosses", f"{environment.mark} at {machine.name}: {life}")
        if asked_at > self.rolled_back.get(life["version"], math.inf):
            self.fleet.report("violation", "a rolled-back version answers", str(life))

    def troubles(self, machine: NetworkMachine) -> list[str]:
        environment = self.environment_of(machine.name)
        wanted = environment.wanted()
        found = []
        life = visit(machine, environment)
        served = (life["machine"], life["version"]) if life else None
        if served != ((machine.name, wanted) if wanted else None):
            found.append(f"serves {served}, and {wanted} is wanted")

        secrets = readable_secrets(machine)
        allowed = {environment.mark} if environment.has_variables else set()
        if not secrets <= allowed or (wanted and not secrets):
            found.append(f"is in {environment.mark}, and can read the secrets of {secrets}")

        lines = machine.processes().values()
        has_worker = any(line.startswith("/usr/bin/python3") and line.endswith(" work") for line in lines)
        should_work = self.workers.get(machine.name, True) if wanted else False
        if should_work is not None and has_worker != should_work:
            found.append("runs a worker" if has_worker else "runs no worker")

        instances = (machine.api("/v1/instances/db") or {}).get("instances", [])
        if environment.versions and all(instance["node"] != machine.node for instance in instances):
            found.append("runs no db")
        # The name of a new member arrives later than its id.
        allowed_nodes = {other.node for other in self.machines_in(environment)}
        for instance in instances:
            self.fleet.counts["checked"]["instance"] += 1
            # A service without a twin may be shared.
            if instance["node"] not in allowed_nodes and environment.versions:
                found.append(f"finds db on {instance['machine']}")
        return [f"{machine.name} {trouble}" for trouble in found]

    def until_settled(self, patience_s: int) -> bool:
        troubles: list[str] = []

        def has_settled() -> bool:
            troubles[:] = [trouble for machine in self.fleet.all() for trouble in self.troubles(machine)]
            return not troubles

        if not poll(patience_s, has_settled, pause_s=2):
            self.fleet.report("violation", "does not settle", "; ".join(troubles))
            Path("unsettled").write_text(self.fleet.call("status", "--all")[1])
            return False

        for stay in self.stays:
            if stay.environment is not self.environment_of(stay.machine):
                stay.end = min(stay.end, time.time())
        for version, settled_at in self.rolled_back.items():
            self.rolled_back[version] = min(settled_at, time.time())
        return True

    def audit(self) -> None:
        """Checks each start of a service since the last call."""
        lines = Path("shared/marks").read_text().splitlines()
        for life in map(json.loads, lines[self.lives_read:]):
            self.fleet.counts["checked"]["start"] += 1
            stays = [stay for stay in self.stays if stay.machine == life["machine"]]
            allowed = {stay.environment.mark for stay in stays if stay.begin <= life["started"] <= stay.end}
            marks = set(life["marks"].values())
            if len(marks) > 1 or not marks <= allowed:
                self.fleet.report("violation", "a mark crosses", f"in {allowed}: {life}")
            if life["started"] > self.rolled_back.get(life["version"], math.inf):
                self.fleet.report("violation", "a rolled-back version starts", str(life))
        self.lives_read = len(lines)
