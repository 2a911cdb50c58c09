"""Agents with default settings on loopback, each with the component `web`. They end with the script's namespaces."""

import os
import subprocess
import time
from pathlib import Path

from harness.agents import Machine
from harness.checks import Json, expect
from harness.fleet import Fleet
from harness.waiting import eventually, poll, within

PORT_BASE = 7000
WEB_BASE = 8000
METRICS_BASE = 9745
DEPLOY_PATIENCE_S = 900


class DefaultFleet(Fleet):
    def __init__(self, program: str, count: int, allowances: str = "") -> None:
        super().__init__(program)
        self.numbers = range(1, count + 1)
        self.machines = [Machine(f"m{number}", program) for number in self.numbers]
        first = self.machines[0]
        self.found()
        self.enrol(self.machines)
        for number, machine in zip(self.numbers, self.machines):
            peers = [] if machine is first else [first.peer(PORT_BASE + 1)]
            machine.configure(PORT_BASE + number, peers, f"""metrics = "127.0.0.1:{METRICS_BASE + number}"
log_readers = ["operator"]
[[component]]
name = "web"
runner = "agent"
ports.http = "127.0.0.1:{WEB_BASE + number}"
{allowances}""")
            machine.start_agent()
        within(DEPLOY_PATIENCE_S, "the agents", lambda: all(map(Machine.is_listening, self.machines)), pause_s=0.1)
        self.desk = first

    def try_deploy(self, version: str) -> int:
        """Returns the exit code, and leaves the output in deploy-VERSION."""
        command = self.command("deploy", "web", "--yes", "--release-version", version)
        with open(f"deploy-{version}", "w") as log:
            return subprocess.call(["timeout", str(DEPLOY_PATIENCE_S), *command], stdout=log, stderr=log)

    def web_ports(self) -> list[int]:
        return [WEB_BASE + number for number in self.numbers]

    def versions(self) -> list[str | None]:
        """What each machine has confirmed, or None while it tries a version."""
        found = []
        for machine in self.machines:
            components = node_status(machine)["components"]
            installed = next(one["installed"] for one in components if one["component"] == "web")
            found.append(installed["active"]["version"] if installed["active"] and not installed["trial"] else None)
        return found

    def all_run(self, version: str) -> bool:
        return set(self.versions()) == {version}

    def is_on_trial(self, version: str) -> bool:
        """Whether any machine has started it, and judges it."""
        rollouts = [one for machine in self.machines for one in node_status(machine)["rollouts"]]
        return any(one["version"] == version and one["my_stage"] == "trial" for one in rollouts)

    def active_slots(self) -> list[str]:
        return [os.readlink(machine.data / "components/web/active") for machine in self.machines]

    def step_times(self, machine: Machine, since: float, *steps: str) -> list[float]:
        entries = self.json("component", "history", "web", via=machine)["entries"]
        return [one["unix_ms"] / 1000 for one in entries if one["unix_ms"] > since * 1000 and one["step"] in steps]

    def live_times(self, since: float) -> list[float]:
        """For each machine that has tried a version, the seconds from its first switch until it last went back."""
        found = []
        for machine in self.machines:
            times = self.step_times(machine, since, "switch", "rollback", "failure")
            if times:
                found.append(max(times) - min(times))
        return found

    def release(self, version: str) -> Json:
        """Its rollout, as the first machine sees it. That of the newest version is kept however it ends."""
        return next((one for one in node_status(self.machines[0])["rollouts"] if one["version"] == version), None)

    def ending(self, version: str) -> str | None:
        release = self.release(version)
        return release["ending"] if release else None

    def deploy_to_end(self, version: str) -> str:
        """Returns how its rollout has ended, or "held"."""
        deadline = time.monotonic() + DEPLOY_PATIENCE_S
        code = self.try_deploy(version)
        expect(self.release(version), f"deploy exits with {code}:\n{Path(f'deploy-{version}').read_text()}")
        # With this code the rollout goes on without the command.
        if code == 8:
            poll(deadline - time.monotonic(), lambda: self.ending(version), pause_s=2)
        return self.ending(version) or "held"


def node_status(machine: Machine) -> Json:
    return eventually(f"the status of {machine.name}", machine.status)["node"]


def remove_copies_of_program(folder: str) -> None:
    """Each agent keeps one, and those of a whole run would take tens of gigabytes."""
    for copy in Path(folder).glob("m*/data/swell-for-units"):
        copy.unlink()
