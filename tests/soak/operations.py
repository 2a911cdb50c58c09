"""What operators do. Each public method of `Operations` is a verb of a step."""
import itertools
import json
import random
import shutil
import threading
import time
from pathlib import Path

import clocks
import database
import state
import upgrades
from harness.machines import NetworkMachine
from model import ModelFiles
from policies import CLIENT
from soak_fleet import HOST, PORTS, Claim, SoakFleet

PYTHON = "/usr/bin/python3"
GOOD_MODES = ("good", "both", "migrate", "noworker", "new", "tuned", "closed")
FROM = f'from = ["jobs", "{CLIENT}"]'
# The probes of web pass in these modes.
MODES_SEEN_IN_REQUESTS = ("errors", "refuses", "hangs")
BAD_INPUT, REFUSED = 4, 6
DEFINITIONS = {
    "web": """config = ["site"]
environment.TOKEN = "${secret:token}"
ports.http.address = 8080
ports.http.opened_by = "proxy"
retry_on_old_version = true
""",
    "api": f"""replicas = {{ min = 2, max = 3 }}
ports.http = {{ address = 8081, opened_by = "proxy", from = "everyone" }}
host = "{HOST}"
https.authority = "own"
""",
    "cron": """exclusive = true
ports.http = { address = 8082, opened_by = "program", from = "everyone" }
""",
    "jobs": f"""ports.http = {{ address = 8083, opened_by = "proxy", {FROM} }}
tasks.tick = {{ run = ["{PYTHON}", "-IS", "app.py", "tick"], schedule = "* * * * *" }}
""",
    "model": """kind = "ai-model"
ports.http = { address = 8087, from = "everyone" }
model = { path = "/api/generate", validation = "validation.jsonl" }
""",
    # Its snapshots come so often that faults hit some.
    "notes": """replicas = "all"
ports.http = { address = 8085, opened_by = "proxy", from = "everyone" }
state.every = "15s"
""",
    "db": f"""replicas = 1
ports.http = {{ address = 8086, opened_by = "program", from = "everyone" }}
state.every = "{database.EVERY_S}s"
""",
}
WITH_STATE = ("notes", "db")
# It has a port only so that the checks can ask it for its version and its variable.
WORKER = f"""[processes.worker]
run = ["{PYTHON}", "-IS", "app.py", "jobs-worker"]
grace = "3s"
ports.http = {{ address = 8084, opened_by = "proxy", from = "everyone" }}
ready = {{ http = "/ready", within = "30s", timeout = "5s", period = "300ms" }}
"""


def write_plan(path: str, trial_s: int, has_whole_waves: bool, more: str = "") -> None:
    Path(path).write_text(f"""waves = ["1", "100%"]
trial = "{trial_s} s"
bake = "0 s"
stage = "40 s"
hold = "120 s"
revert_spread = "2 s"
whole_waves = {json.dumps(has_whole_waves)}
{more}""")


def write_project(name: str, version: str, mode: str) -> None:
    folder = Path(name)
    shutil.copy(Path(__file__).with_name("app.py"), folder)
    release = {"name": name, "version": version, "mode": mode, "shared": str(Path("shared").absolute())}
    (folder / "release.json").write_text(json.dumps(release))
    hook = f'hooks.migrate = ["{PYTHON}", "-IS", "app.py", "migrate"]\n' if "migrate" in mode else ""
    clients = FROM if mode == "closed" else 'from = "everyone"'
    policy = f"ports.http.{clients}\n" if name == "web" else ""
    worker = WORKER if name == "jobs" and mode != "noworker" else ""
    # What a bad version of db has acknowledged is then set aside.
    undoing = "state.restore_on_rollback = true\n" if name == "db" and mode not in GOOD_MODES else ""
    # Only a user who cannot write to the weights shares them. The others write to the test's folder.
    user = "nobody" if name == "model" else "root"
    (folder / "component.toml").write_text(f"""name = "{name}"
user = "{user}"
run = ["{PYTHON}", "-IS", "app.py", "{name}"]
grace = "3s"
ready = {{ http = "/ready", within = "30s", timeout = "5s", period = "300ms" }}
{DEFINITIONS[name]}{policy}{hook}{undoing}{worker}""")


class Operations:
    def __init__(self, fleet: SoakFleet, has_whole_waves: bool) -> None:
        self._fleet = fleet
        # One command at a time works in a folder.
        self._folders = {name: threading.Lock() for name in [*PORTS, "fleet", "system"]}
        # Of two imports at once, nobody could say which was the last.
        self._filling = threading.Lock()
        self._serial = itertools.count(1)
        self._setting = 0
        self._secret = ""
        # The versions of bad settings that passed because no service read them.
        self._unread_settings: set[str] = set()
        self._model = ModelFiles()
        for folder in ("web/site", "api", "cron", "jobs", "model", "notes", "db", "shared"):
            Path(folder).mkdir(parents=True)
        Path("web/site/component.toml").write_text('kind = "config"\n')
        # A verdict is due within twice the trial, which must leave a probe its timeout of 5 s.
        write_plan("plan.toml", 5, has_whole_waves)
        write_plan("judging.toml", 20, True, 'enough = { requests = 20, after = "2 s" }\n')
        Path("upgrade.toml").write_text('trial = "5 s"\nbake = "0 s"\nstage = "90 s"\n')

    def found(self, machines: str) -> None:
        for machine in [self.plug_in() for _ in range(int(machines))]:
            self._admit(machine, [self._fleet.machines[1]])
        self._write_settings(is_good=True, has_new_secret=True)

    def deploy(self, name: str, mode: str, *options: str) -> None:
        with self._folders[name]:
            if name == "web" and (mode == "both" or self._setting < 0):
                self._write_settings(is_good=True, has_new_secret=False)
            version = f"{next(self._serial)}-{mode}"
            write_project(name, version, mode)
            if name == "model":
                self._model.write(version, mode)
            plan = "judging.toml" if name == "web" and mode in MODES_SEEN_IN_REQUESTS else "plan.toml"
            words = ["deploy", name, "--yes", "--release-version", version, "--plan", plan, "--note", self._note()]
            self._ship(f"{name} {version}", mode in GOOD_MODES, [*words, *options])

    def overtake(self, name: str, pause: str) -> None:
        self.deploy(name, "good", "--detach")
        time.sleep(int(pause))
        self.deploy(name, "good", "--force")

    def setting(self, mode: str) -> None:
        with self._folders["web"]:
            self._publish_settings(mode)

    def variable(self, mode: str) -> None:
        fleet = self._fleet
        value = "bad" if mode == "bad" else f"$'\"{next(self._serial)}"
        secrecy = "--secret" if mode == "secret" else "--plain"
        with self._folders["jobs"]:
            code, _ = fleet.call("env", "set", "jobs", f"TOKEN={value}", secrecy, "--plan", "plan.toml")
            if mode == "bad":
                if code == 0:
                    fleet.report("violation", "bad release passes", "a variable of jobs")
                return
            fleet.variable = value if code == 0 else None
            if code not in (0, REFUSED):
                group = "violation" if fleet.round.is_calm() else "note"
                fleet.report(group, "good release fails", f"a variable of jobs exits with {code}")

    def console(self, number: str) -> None:
        """Whatever breaks, the command's own exit code comes only with all of its output."""
        fleet = self._fleet
        text = "".join(f"{line}\n" for line in range(2000))
        command = ["sh", "-c", "sleep 3; cat; exit 42"]
        code, output = fleet.call("run", "jobs", "--machine", f"m{number}", "--", *command, text=text)
        details = f"m{number} exits with {code} after {len(output)} of {len(text)} bytes"
        if code == 0 or code == 42 and output != text:
            fleet.report("violation", "exit code is untrue", details)
        elif code != 42:
            has_hung = code == 124
            fleet.report("violation" if has_hung or len(fleet.round.steps) == 1 else "note", "run fails", details)

    def export(self, number: str, which: str) -> None:
        # Another step may have retired it.
        if machine := self._fleet.machines.get(int(number)):
            state.export(self._fleet, machine, is_scheduled=which == "scheduled")

    def fill(self, number: str) -> None:
        with self._filling:
            if machine := self._fleet.machines.get(int(number)):
                state.fill(self._fleet, machine, f"mark{next(self._serial)}")

    def rollback(self, name: str) -> None:
        fleet = self._fleet
        with self._folders["web" if name == "site" else name]:
            via = fleet.any_machine()
            code, output = fleet.call("rollback", name, "--yes", "--json", via=via)
            if code != 0:
                return
            if fleet.call("rollout", "wait", name, via=via)[0] == 0:
                return
            if name == "site" and json.loads(output)["version"] in self._unread_settings:
                # This rollback had to fail, and the status rightly asks for a fix.
                fleet.report("note", "rollback to bad settings fails", "good ones are published")
                self._publish_settings("good")
            elif fleet.round.is_calm():
                fleet.report("violation", "good release fails", f"the rollback of {name}")

    def remove(self, name: str) -> None:
        with self._folders[name]:
            self._ship(f"{name} removed", True, ["component", "remove", name, "--yes", "--plan", "plan.toml"])

    def steer(self, name: str, how: str, pause: str) -> None:
        if how == "abort":
            self._fleet.call("rollout", "abort", name, "--yes")
            return
        self._fleet.call("rollout", "pause", name)
        time.sleep(int(pause))
        self._fleet.call("rollout", "resume", name)

    def scale(self, replicas: str) -> None:
        code, _ = self._fleet.call("component", "scale", "api", "--replicas", replicas)
        self._fleet.replicas = int(replicas) if code == 0 else None

    def drain(self, number: str) -> None:
        if self._fleet.call("fleet", "drain", f"m{number}", "--yes")[0] == 0:
            self._fleet.drained.add(int(number))

    def lift(self, number: str) -> None:
        self._fleet.drained.discard(int(number))
        self._fleet.call("fleet", "drain", f"m{number}", "--lift")

    def restart(self, name: str, where: str) -> None:
        code, _ = self._fleet.call("component", "restart", name, "--machine", where, "--yes")
        if code != 0 and len(self._fleet.round.steps) == 1:
            self._fleet.report("note", "restart fails", f"{name} on {where}")

    def flush(self, number: str) -> None:
        """Reloading a firewall deletes every table."""
        if machine := self._fleet.machines.get(int(number)):
            machine.change_firewall("flush ruleset")

    def upgrade(self) -> None:
        """It restarts every service on each machine in turn."""
        fleet = self._fleet
        for machine in fleet.all():
            fleet.round.faults[machine.number].add("upgrade")
        with self._folders["system"]:
            upgrades.publish(next(self._serial))
            code, _ = fleet.call("fleet", "upgrade", "--yes", "--drain", "2s", "--plan", "upgrade.toml", timeout=600)
        if code != 0:
            is_alone = len(fleet.round.steps) == 1
            fleet.report("violation" if is_alone else "note", "good release fails", f"an upgrade exits with {code}")

    def add(self) -> None:
        members = self._fleet.all()
        self._admit(self.plug_in(), members)

    def retire(self, number: str) -> None:
        fleet = self._fleet
        machine = fleet.machines[int(number)]
        others = [one for one in fleet.all() if one is not machine]
        with self._folders["fleet"]:
            final_codes = (0, BAD_INPUT, REFUSED)
            retire = ("fleet", "retire", machine.name, "--accept", "lost-data")
            while fleet.call(*retire, via=random.choice(others))[0] not in final_codes:
                time.sleep(5)
            time.sleep(5)
            with machine.turn:
                del fleet.machines[machine.number]
                machine.cut_power()

    def plug_in(self) -> NetworkMachine:
        """A new machine asks to join."""
        fleet = self._fleet
        fleet.last_number += 1
        machine = fleet.kind(fleet.last_number, fleet.program)
        if fleet.has_only_database:
            clocks.install(machine)
        if fleet.has_upgrades:
            upgrades.prepare(Path(machine.name, "root").absolute())
        fleet.connect(machine)
        fleet.logs.append(machine.log)
        fleet.round.faults[machine.number].add("new")
        fleet.machines[machine.number] = machine
        return machine

    def _admit(self, machine: NetworkMachine, members: list[NetworkMachine]) -> None:
        for _ in range(60):
            with self._folders["fleet"]:
                if f'"{machine.name}"' in self._fleet.call("fleet", "show", "--json")[1]:
                    return
                self._fleet.call("fleet", "admit", "--all", via=random.choice(members))
            time.sleep(3)
        self._fleet.report("violation", "not admitted", machine.name)

    def _note(self) -> str:
        """The checks read from a release's note what it should serve."""
        return f"is {self._setting} {self._secret}"

    def _write_settings(self, is_good: bool, has_new_secret: bool) -> None:
        serial = next(self._serial)
        self._setting = serial if is_good else -serial
        Path("web/site/app.toml").write_text(f"n = {self._setting}\n")
        if has_new_secret:
            self._secret = f"token{serial}"
            self._fleet.call("secret", "set", "token", "--tree", "web/site", text=self._secret)

    def _publish_settings(self, mode: str) -> None:
        self._write_settings(is_good=mode != "bad", has_new_secret=mode == "secret")
        words = ["config", "publish", "--tree", "web/site", "--replace", "--wait", "--plan", "plan.toml"]
        self._ship(f"site {self._note()}", mode != "bad", [*words, "--note", self._note()])

    def _ship(self, what: str, is_good: bool, words: list[str]) -> None:
        fleet = self._fleet
        code, output = fleet.call(*words, "--json")
        if code == REFUSED and words[0] == "deploy" and "--force" not in words:
            code, output = fleet.call(*words, "--json", "--force")
        answer = json.loads(output) if output.startswith("{") else {}
        result = answer if "rollout" in answer else answer.get("result") or {}
        if result:
            fleet.round.claims.append(Claim(what, result["rollout"], code))
        reasons = [result.get(key) for key in ("outcome", "why", "stopped_why", "exceptions")]
        details = f"{what} exits with {code}: {reasons}"
        if code == 0:
            if not is_good:
                # Only an old version can show that a refusal is new, and only a reader that a setting is bad.
                is_removed = any(step.verb == "remove" and step.arguments == ["web"] for step in fleet.round.steps)
                needs_web = what.endswith("refuses") or what.startswith("site")
                is_excused = needs_web and (is_removed or not fleet.round.has_baseline)
                fleet.report("note" if is_excused else "violation", "bad release passes", details)
                if what.startswith("site"):
                    self._unread_settings.add(result["version"])
            return
        was_refused = not result and code in (BAD_INPUT, REFUSED)
        if is_good and not was_refused:
            fleet.report("violation" if fleet.round.is_calm() else "note", "good release fails", details)
