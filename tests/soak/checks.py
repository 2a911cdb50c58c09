"""What must hold, seen from outside: during a round, and once its faults have healed."""
import json
import re
import subprocess
import time
from collections import Counter
from pathlib import Path

import policies
import upgrades
from database import DatabaseChecks
from faults import HARMLESS, HARMLESS_TO_FRONTS
from harness.checks import Json, say
from harness.machines import NetworkMachine, Use
from operations import MODES_SEEN_IN_REQUESTS, PYTHON, WITH_STATE
from soak_fleet import FAULTS, LOSSES, SoakFleet, ask_front, ask_port
from watches import Watches

UNNOTICED_MAX_S = 45
SLOW_S = 45
# What an agent may gain over the first round's figures, and what its machine may have at all.
DESCRIPTORS_GAINED_MAX = 60
MEMORY_GAINED_MIB_MAX = 100
DISK_MIB_MAX = 400
PROCESSES_MAX = 64
# By their kind, the details of what is not as it should be.
Troubles = dict[str, str]


def be_client(fleet: SoakFleet, machine: NetworkMachine) -> None:
    """Asks web five times a second, for as long as the machine is a member."""
    while machine.number in fleet.machines:
        current = fleet.round
        status, body = ask_port(machine, "web", "/", 15)
        fleet.counts["request"]["by port"] += 1
        if status != 200:
            current.failed_requests[machine.number].append(f"{time.strftime('%T')} {status} {body[:60]}")
        time.sleep(0.2)


def be_client_of_front(fleet: SoakFleet, machine: NetworkMachine) -> None:
    """Asks for api by its name, and checks the certificate each time."""
    while machine.number in fleet.machines:
        current = fleet.round
        status, body = ask_front(machine, 15)
        fleet.counts["request"]["by name"] += 1
        if status != 200:
            current.failed_at_front[machine.number].append(f"{time.strftime('%T')} {status} {body[:100]}")
        time.sleep(0.3)


def watch_agent(fleet: SoakFleet, machine: NetworkMachine) -> None:
    while machine.number in fleet.machines:
        code = machine.restart_ended_agent()
        faults = fleet.round.faults[machine.number]
        if code is not None and (code != 0 or not faults & {"hup", "reboot"}):
            fleet.report("note" if "full" in faults else "violation", "agent ends", f"{machine.name} with {code}")
        time.sleep(0.2)


def twins_among(rollouts: list[Json]) -> set[str]:
    """The stopped rollouts that share their component and sequence with another."""
    stopped = [rollout for rollout in rollouts if rollout["ending"] == "stopped"]
    places = {rollout["rollout"]: (rollout["component"], rollout["order"]["sequence"]) for rollout in stopped}
    counts = Counter(places.values())
    return {rollout for rollout, place in places.items() if counts[place] > 1}


class Checks:
    def __init__(self, fleet: SoakFleet, patience_s: int) -> None:
        self.fleet = fleet
        self.patience_s = patience_s
        self.database = DatabaseChecks(fleet)
        self.watches = Watches(fleet)
        self.read_to: Counter[Path] = Counter()
        self.first_use: dict[NetworkMachine, Use] = {}
        self.ended_rollouts: set[str] = set()
        # Releases with one sequence stop each other, even a done one. That happens if one agent was cut off.
        self.twins: set[str] = set()

    def until_settled(self) -> bool:
        began = time.time()
        unnoticed_since = None
        last: Troubles = {}
        good_looks = 0
        deadline = began + self.patience_s
        while good_looks < 2 and time.time() < deadline:
            ended_before = len(self.ended_rollouts)
            twins_before = len(self.twins)
            found = self.troubles()
            if len(self.twins) > twins_before:
                self.fleet.report("note", "releases with one sequence", "only a new release mends that")
                return False
            # An overtaken rollout gets its turn, with all the time that its plan allows, when the later one stops.
            if len(self.ended_rollouts) > ended_before:
                deadline = time.time() + self.patience_s
            is_wrong = any(kind.startswith("wrong") for kind in found) and "rollout stays active" not in found
            alarms = self.alarms() if is_wrong or not found else []
            needless = [f"{item['title']}: {item['why']}" for item in alarms if not self.watches.explains(item)]
            if needless and not found:
                found = {"status is alarmed for nothing": str(needless)}
            unnoticed_since = (unnoticed_since or time.time()) if is_wrong and not alarms else None
            if unnoticed_since and time.time() - unnoticed_since > UNNOTICED_MAX_S:
                self.fleet.report("violation", "status says that all is well", str(found))
                self.keep_evidence("unnoticed")
                unnoticed_since = None
            good_looks = 0 if found else good_looks + 1
            last = found or last
            time.sleep(3 if found else 1)
        took = time.time() - began
        if good_looks == 0:
            for kind, details in last.items():
                self.fleet.report("violation", kind, details)
            self.keep_evidence("unsettled")
            return False
        if took > SLOW_S:
            self.fleet.report("note", "slow to settle", f"{took:.0f} s, at last for {last}")
        say(f"  settled in {took:.0f} s")
        return True

    def alarms(self) -> list[Json]:
        code, output = self.fleet.call("status", "--json", timeout=60)
        if code != 0:
            return [{"kind": "error", "title": "status fails", "why": f"it exits with {code}"}]
        attention = json.loads(output)["attention"]
        for item in attention:
            self.retry_if_asked(item)
            self.repeat_failed_rollback(item)
        # A run that a fault has hit needs attention until a later one succeeds. `minutes` checks those.
        return [item for item in attention if item["kind"] != "task"]

    def retry_if_asked(self, item: Json) -> None:
        """A trial that may have changed data is repeated only by an operator, so this does what the status advises."""
        if item["kind"] != "behind":
            return
        # A version is named after its mode.
        has_migration = "-migrate" in item["why"]
        for remedy in item["remedies"]:
            words = remedy.split()[1:]
            if words[:2] == ["component", "start"] and (has_migration or words[2] in WITH_STATE):
                self.fleet.report("note", "retried by hand", item["why"])
                self.fleet.call(*words)

    def repeat_failed_rollback(self, item: Json) -> None:
        """A fault may fail a rollback, and the status rightly says so afterwards. Its advice must then help."""
        advised = re.search(r"repeat it with `swell (rollback [^`]+)`", item.get("advice") or "")
        if advised and not self.fleet.round.is_calm():
            self.fleet.report("note", "rollback is repeated", item["why"])
            self.fleet.call(*advised[1].split(), "--yes")

    def troubles(self) -> Troubles:
        found: Troubles = {}
        newest: dict[str, dict[str, Json]] = {}
        for machine in self.fleet.all():
            status = machine.status()
            if not status:
                return {"agent does not answer": machine.name}
            rollouts = sorted(status["node"]["rollouts"], key=lambda one: one["order"]["sequence"])
            newest[machine.name] = {one["component"]: one for one in rollouts if one["ending"] == "done"}
            self.ended_rollouts.update(rollout["rollout"] for rollout in rollouts if rollout["ending"])
            self.twins |= twins_among(rollouts)
            self.watches.follow(machine, status["node"])
            for live in (one for one in rollouts if not one["ending"]):
                found["rollout stays active"] = f"{machine.name}: {live['component']} {live['version']} {live['hold']}"
                # A fault may have kept the step that paused it from resuming it.
                if live["paused"]:
                    self.fleet.call("rollout", "resume", live["rollout"][:12], via=machine)
        versions = {name: {part: one["version"] for part, one in done.items()} for name, done in newest.items()}
        if any(one != next(iter(versions.values())) for one in versions.values()):
            return found | {"agents disagree": str(versions)}
        for name in self.fleet.components:
            found |= self.troubles_of(name, next(iter(newest.values())))
        if self.fleet.has_upgrades:
            found |= upgrades.troubles(self.fleet, next(iter(newest.values())).get("swell.os"))
        # A rollout may still need a snapshot that is set aside.
        if "rollout stays active" not in found:
            found |= self.database.troubles()
        return found

    def troubles_of(self, name: str, done: dict[str, Json]) -> Troubles:
        fleet = self.fleet
        found: Troubles = {}
        version = done[name]["version"] if name in done else "removed"
        answers = {one.number: ask_port(one, name, "/", 5) for one in fleet.all()}
        # With no version before it, one that refuses everything may pass. Its deployment has judged that.
        usual = 404 if version.endswith("refuses") else 200
        serving = {number: body.split() for number, (status, body) in answers.items() if status == usual}
        replicas = {"api": [fleet.replicas] if fleet.replicas else [2, 3], "cron": [1], "db": [1]}
        wanted = replicas.get(name, [len(answers)])
        if len(serving) not in ([0] if version == "removed" else wanted):
            found[f"wrong number of {name}"] = f"{version} is wanted on {wanted}: {answers}"
        if any(words[0] != version for words in serving.values()):
            found[f"wrong version of {name}"] = f"{version} is current: {serving}"
        if name in ("api", "cron") and fleet.drained & set(serving):
            found["replica on a drained machine"] = f"{name}: {serving}, while {fleet.drained} are drained"
        if name.startswith("jobs") and fleet.variable and any(words[2] != fleet.variable for words in serving.values()):
            found["wrong variable"] = f"{fleet.variable} is current in {name}: {serving}"
        if name == "jobs-worker" and "jobs" in done:
            main = done["jobs"]["version"]
            if version != ("removed" if main.endswith("noworker") else main):
                found["processes differ"] = f"jobs has {main}, and its worker {version}"
        if name == "notes" and any(words[2] not in fleet.marks[number] for number, words in serving.items()):
            found["state is not the last imported"] = f"{dict(fleet.marks)} are possible: {serving}"
        if name in ("web", "jobs") and "jobs" in done and serving and not found:
            is_closed = name == "jobs" or version.endswith("closed")
            # A rollback keeps the `from` of the version that it leaves, if that is narrower.
            if is_closed or not done[name]["note"].startswith("rollback"):
                found |= policies.troubles(fleet, name, is_closed)
        if name == "api":
            found |= self.troubles_of_fronts(version)
        if name == "web" and serving:
            expected = set(re.findall(r"^is (\S+) (\S+)", done.get("site", {}).get("note", "")))
            values = {tuple(words[1:]) for words in serving.values()}
            if len(values) > 1 or expected and values != expected:
                found["wrong settings"] = f"{expected} is current: {serving}"
        for machine in fleet.all():
            lines = [line for line in machine.processes().values() if line.startswith(PYTHON) and line.endswith(name)]
            if len(lines) > (1 if machine.number in serving else 0):
                found["orphan"] = f"{machine.name} has {len(lines)} of {name}"
            if version == "removed" and "Refused" not in answers[machine.number][1]:
                found["port of a removed component is open"] = f"{machine.name}: {name} {answers[machine.number]}"
        return found

    def troubles_of_fronts(self, version: str) -> Troubles:
        found: Troubles = {}
        for machine in self.fleet.all():
            status, body = ask_front(machine, 5)
            fronts = machine.fronts()
            details = f"{machine.name}, where {version} is current: {status} {body}, from the processes {fronts}"
            if version == "removed":
                if fronts or "Refused" not in body:
                    found["front without a name"] = details
            elif status != 200 or not body.startswith(f"{version} "):
                found["wrong answer of a front"] = details
            elif len(fronts) != 1:
                found["not one front"] = details
        return found

    def audit(self) -> None:
        """Looks back at the round."""
        self.audit_claims()
        self.database.audit()
        for line in self.new_lines(Path("shared/lives")):
            if "OVERLAP" in line:
                self.fleet.report("violation", "overlap", line)
            if "TORN" in line:
                self.fleet.report("violation", "state is torn", line)
        self.audit_logs()
        for machine in self.fleet.all():
            self.audit_requests(machine)
            self.audit_front(machine)
            self.audit_use(machine)

    def audit_logs(self) -> None:
        for machine in self.fleet.all():
            for line in self.new_lines(machine.log):
                if "panicked" in line or "BUG:" in line:
                    self.fleet.report("violation", "panic", f"{machine.name}: {line}")

    def audit_claims(self) -> None:
        histories = [machine.api("/v1/rollouts") for machine in self.fleet.all()]
        records = [record for history in histories if history for record in history["rollouts"]]
        for claim in self.fleet.round.claims:
            # These were done and then stopped, so either exit code may have been true.
            if claim.rollout in self.twins | self.watches.recalled:
                continue
            endings = {one["ending"] for one in records if one["rollout"] == claim.rollout}
            # A machine that was off may hear of the next release first.
            is_done = endings - {"superseded"} == {"done"}
            if claim.code == 0 and not is_done or claim.code == 1 and "done" in endings:
                details = f"{claim.what} exited with {claim.code}, and the agents have {endings}"
                self.fleet.report("violation", "exit code is untrue", details)

    def audit_requests(self, machine: NetworkMachine) -> None:
        current = self.fleet.round
        failed = current.failed_requests[machine.number]
        faults = current.faults[machine.number]
        harmful = [("remove", ["web"])] + [("deploy", ["web", mode]) for mode in MODES_SEEN_IN_REQUESTS]
        has_harmful_step = any((step.verb, step.arguments) in harmful for step in current.steps)
        if failed and current.has_baseline and faults <= HARMLESS and not has_harmful_step:
            details = f"{len(failed)} on {machine.name} {faults or ''}, from {failed[0]} to {failed[-1]}"
            self.fleet.report("violation", "requests fail", details)

    def audit_front(self, machine: NetworkMachine) -> None:
        current = self.fleet.round
        failed = current.failed_at_front[machine.number]
        is_removed = any(step.verb == "remove" and step.arguments == ["api"] for step in current.steps)
        if not failed or not current.has_fronts or is_removed or current.faults[machine.number] - HARMLESS_TO_FRONTS:
            return
        # Another machine takes the requests with it that it was answering, and may have had the last replica.
        harmful = (set(FAULTS) - HARMLESS_TO_FRONTS) | set(LOSSES)
        is_excused = any(step.verb in harmful for step in current.steps)
        details = f"{len(failed)} on {machine.name}, from {failed[0]} to {failed[-1]}"
        self.fleet.report("note" if is_excused else "violation", "requests to a front fail", details)

    def audit_use(self, machine: NetworkMachine) -> None:
        if not machine.status():
            return
        use = machine.use()
        first = self.first_use.setdefault(machine, use)
        if (
            use.descriptors > first.descriptors + DESCRIPTORS_GAINED_MAX
            or use.memory_mib > first.memory_mib + MEMORY_GAINED_MIB_MAX
            or use.disk_mib > DISK_MIB_MAX
            or use.processes > PROCESSES_MAX
        ):
            self.fleet.report("violation", "growth", f"{machine.name}: {use}, at first {first}")

    def new_lines(self, path: Path) -> list[str]:
        if not path.exists():
            return []
        lines = path.read_text(errors="replace").splitlines()
        new = lines[self.read_to[path] :]
        self.read_to[path] = len(lines)
        return new

    def keep_evidence(self, why: str) -> None:
        name = f"round-{self.fleet.round.number}-{why}"
        with open(name, "w") as file:
            for machine in self.fleet.all():
                for words in ("status", "component list --instances", "rollout list", "rollout explain"):
                    print(f"## {machine.name}: {words}", file=file, flush=True)
                    command = ["timeout", "20", *self.fleet.command(*words.split(), via=machine)]
                    subprocess.run(command, stdout=file, stderr=file, check=False)
                print(*machine.processes().values(), sep="\n", file=file)
                Path(f"{name}-{machine.name}.json").write_text(json.dumps(machine.status()))
