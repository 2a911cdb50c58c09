"""A machine of the large fleet, and the two ways to run its agent."""
import fcntl
import os
import socket
import struct
import subprocess
from pathlib import Path

from harness.agents import Machine
from harness.checks import Failure, Json, last_lines
from harness.network import OWN_PROCESSES

ANSWER_SECONDS = 120
CREDENTIALS = struct.Struct("iII")


class Member(Machine):
    answer_s = ANSWER_SECONDS

    def __init__(self, number: int, program: str, environment: dict[str, str]) -> None:
        super().__init__(f"m{number}", program, f"127.1.{number // 250}.{number % 250 + 1}", environment)
        self.number = number
        self.zone: str | None = None
        self.is_on = False

    def agent_command(self) -> list[str]:
        """It has a process namespace, so that its agent measures only its own services, and they die with it."""
        # Proxies and fronts name a socket after their process id, and all machines here share those names.
        own_ids = f'echo {self.number % 100 * 320} >/proc/sys/kernel/ns_last_pid; exec "$@"'
        return ["unshare", *OWN_PROCESSES, "sh", "-c", own_ids, "sh", *super().agent_command()]

    def status(self) -> Json:
        status = super().status()
        if status:
            # Otherwise each machine's id would cost a process.
            self.node = status["node"]["node"]
        return status

    def rollout(self, version: str) -> Json:
        status = self.status()
        return find_rollout(status, version) if status else None

    def version(self, component: str = "web") -> str | None:
        """Reads the active version from the disk, which costs the agent nothing."""
        try:
            return (self.data / "components" / component / "active/version").read_text()
        except FileNotFoundError:
            return None

    def running_program(self) -> str | None:
        """Returns the executable of the process that answers on its socket."""
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.connect(self.socket)
                credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size)
            process, _user, _group = CREDENTIALS.unpack(credentials)
            return os.readlink(f"/proc/{process}/exe")
        except OSError:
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


def find_rollout(status: Json, version: str) -> Json:
    return next((rollout for rollout in status["node"]["rollouts"] if rollout["version"] == version), None)


class Processes:
    """Each agent is a process."""

    def __init__(self) -> None:
        self._running: set[Member] = set()

    def start(self, machine: Member) -> None:
        machine.start_agent()
        self._running.add(machine)

    def kill(self, machines: list[Member]) -> None:
        for machine in machines:
            machine.agent.kill()
        for machine in machines:
            machine.agent.wait()
            self._running.remove(machine)
            # The agent ends a moment later, and its lock with it.
            for journal in machine.data.glob("journal"):
                with journal.open("rb") as file:
                    fcntl.flock(file, fcntl.LOCK_SH)

    def check(self) -> None:
        for machine in self._running:
            if machine.agent.poll() is not None:
                end = last_lines(machine.log, 20)
                raise Failure(f"the agent of {machine.name} has ended with {machine.agent.returncode}:\n{end}")

    def describe(self) -> str:
        return f"{len(self._running)} agents"

    def close(self) -> None:
        self.kill(list(self._running))


class OneProcess:
    """All agents are threads of `swell-bench agents`, and write to one log."""

    def __init__(self, environment: dict[str, str], program: str, level: str) -> None:
        command = [f"{program}-bench", "agents", "--log", level]
        # A thousand agents take turns with gigabytes of memory, which is faster in huge pages.
        environment = environment | {"GLIBC_TUNABLES": "glibc.malloc.hugetlb=1"}
        with open("log", "ab") as log:
            self._process = subprocess.Popen(
                command, env=environment, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log
            )

    def start(self, machine: Member) -> None:
        self._order("start", machine)

    def kill(self, machines: list[Member]) -> None:
        for machine in machines:
            self._order("kill", machine)

    def _order(self, verb: str, machine: Member) -> None:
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
            end = last_lines(Path("log"), 20)
            raise Failure(f"the agents' process has ended with {self._process.returncode}:\n{end}")

    def describe(self) -> str:
        folder = Path(f"/proc/{self._process.pid}")
        return f"{len(os.listdir(folder / 'task'))} threads, {len(os.listdir(folder / 'fd'))} descriptors"

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
