"""A machine's folder and control socket, and the two ways to run its agent."""
import fcntl
import http.client
import json
import os
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]
# The shell is the first process of the namespace, and reaps orphans.
OWN_PROCESSES = ["--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-c", '"$@"; exit $?', "sh"]
ANSWER_SECONDS = 120


class Failure(Exception):
    """The fleet has not done what it must, and the run cannot go on."""


@dataclass(eq=False)
class Machine:
    number: int
    program: str
    zone: str | None = None
    is_on: bool = False
    # It is known from the first status on.
    node: str = ""

    def __post_init__(self) -> None:
        self.name = f"m{self.number}"
        self.address = f"127.1.{self.number // 250}.{self.number % 250 + 1}"
        self.config = Path(self.name, "agent.toml")
        self.data = Path(self.name, "data")
        self.socket = str(self.data / "agent.sock")

    def get(self, path: str) -> Json | None:
        """Returns None if its agent does not answer."""
        connection = http.client.HTTPConnection("agent")
        with socket.socket(socket.AF_UNIX) as stream:
            connection.sock = stream
            stream.settimeout(ANSWER_SECONDS)
            try:
                stream.connect(self.socket)
                connection.request("GET", path)
                with connection.getresponse() as answer:
                    return json.load(answer) if answer.status == 200 else None
            except (OSError, http.client.HTTPException):
                return None

    def status(self) -> Json | None:
        status = self.get("/v1/status")
        if status:
            self.node = status["node"]["node"]
        return status

    def rollout(self, version: str) -> Json | None:
        status = self.status()
        return find_rollout(status, version) if status else None

    def version(self, component: str = "web") -> str | None:
        """Reads the active version from the disk, which costs the agent nothing."""
        try:
            return (self.data / "components" / component / "active/version").read_text()
        except FileNotFoundError:
            return None

    def write_times(self) -> dict[str, int]:
        times = {}
        for path in [self.data, *self.data.rglob("*")]:
            try:
                times[str(path.relative_to(self.data))] = path.lstat().st_mtime_ns
            except FileNotFoundError:
                # The time of its folder shows that.
                continue
        return times


def find_rollout(status: Json, version: str) -> Json | None:
    return next((rollout for rollout in status["node"]["rollouts"] if rollout["version"] == version), None)


class Processes:
    """Each machine has a process namespace, so that its agent measures only its own services, and they die with it."""

    def __init__(self, environment: dict[str, str]) -> None:
        self._environment = environment
        self._running: dict[Machine, subprocess.Popen[bytes]] = {}

    def start(self, machine: Machine) -> None:
        # Proxies and fronts name a socket after their process id, and all machines here share those names.
        own_ids = f'echo {machine.number % 100 * 320} >/proc/sys/kernel/ns_last_pid; exec "$@"'
        command = ["unshare", *OWN_PROCESSES, "sh", "-c", own_ids, "sh"]
        command += [machine.program, "agent", "--config", str(machine.config)]
        with Path(machine.name, "log").open("ab") as log:
            self._running[machine] = subprocess.Popen(
                command, env=self._environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def kill(self, machines: list[Machine]) -> None:
        for machine in machines:
            self._running[machine].kill()
        for machine in machines:
            self._running.pop(machine).wait()
            # The agent ends a moment later, and its lock with it.
            for journal in machine.data.glob("journal"):
                with journal.open("rb") as file:
                    fcntl.flock(file, fcntl.LOCK_SH)

    def check(self) -> None:
        for machine, process in self._running.items():
            if process.poll() is not None:
                end = Path(machine.name, "log").read_text()[-2000:]
                raise Failure(f"the agent of {machine.name} has ended with {process.returncode}:\n{end}")

    def describe(self) -> str:
        return f"{len(self._running)} agents"

    def close(self) -> None:
        self.kill(list(self._running))


class OneProcess:
    """All agents are threads of `swell bench agents`, and write to one log."""

    def __init__(self, environment: dict[str, str], program: str, level: str) -> None:
        command = [program, "bench", "agents", "--log", level]
        # A thousand agents take turns with gigabytes of memory, which is faster in huge pages.
        environment = environment | {"GLIBC_TUNABLES": "glibc.malloc.hugetlb=1"}
        with open("log", "ab") as log:
            self._process = subprocess.Popen(
                command, env=environment, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log
            )

    def start(self, machine: Machine) -> None:
        self._order("start", machine)

    def kill(self, machines: list[Machine]) -> None:
        for machine in machines:
            self._order("kill", machine)

    def _order(self, verb: str, machine: Machine) -> None:
        assert self._process.stdin and self._process.stdout
        self.check()
        print(verb, machine.config, file=self._process.stdin, flush=True)
        answer = self._process.stdout.readline().strip()
        if not answer:
            self._process.wait()
            self.check()
        if answer != "ok":
            raise Failure(f"{verb} {machine.name}: {answer} ({self.describe()})")

    def check(self) -> None:
        if self._process.poll() is not None:
            end = Path("log").read_text()[-2000:]
            raise Failure(f"the agents' process has ended with {self._process.returncode}:\n{end}")

    def describe(self) -> str:
        folder = Path(f"/proc/{self._process.pid}")
        return f"{len(os.listdir(folder / 'task'))} threads, {len(os.listdir(folder / 'fd'))} descriptors"

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
