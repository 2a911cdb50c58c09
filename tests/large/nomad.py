"""Takes three Nomad servers, and a client for each of our machines, through the steps that have a counterpart there.

Times are on the real clock. Nomad has its default timing, and neither TLS nor access control.
"""
import argparse
import json
import os
import shutil
import time
import tomllib
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from figures import free_memory_mib, loopback_bytes, spread
from harness.checks import Failure, Json, expect, number_after, run
from harness.clients import ask
from harness.waiting import poll, within
from large_fleet import FREE_MEMORY_MIB_MIN
from members import ANSWER_SECONDS, Member, Processes
from steps import MONTH_SECONDS, SERVICE

T = TypeVar("T")
SERVERS = 3
HTTP_PORT = 4646
# A client reports every 10 to 20 s, so a short rest sees each of them twice or more.
SETTLE_SECONDS_MAX = 20
REST_SECONDS_MAX = 40
# As root, Nomad makes control groups, which would outlast the namespaces.
NOBODY = 65534
# Only root may enter the run's folder, so Nomad's part of it is also mounted here, in the run's own /run.
HOME = Path("/run/nomad")
PROGRAM = HOME / "nomad"
LAUNCHER = HOME / "as-nobody"


class Agent(Member):
    """A server or a client. Nomad takes `agent --config` too, so `Processes` can run it."""

    def __init__(self, number: int) -> None:
        environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": str(HOME), "TMPDIR": str(HOME)}
        super().__init__(number, str(LAUNCHER), environment)
        self.folder = HOME / self.name
        self.config = self.folder / "agent.json"
        self.data = self.folder / "data"
        self.log = self.folder / "log"

    def take_role(self, role: Json) -> None:
        common = {
            "name": self.name,
            "data_dir": str(self.data),
            "bind_addr": self.address,
            "advertise": dict.fromkeys(["http", "rpc", "serf"], self.address),
            "disable_update_check": True,
            "consul": {
                "auto_advertise": False,
                "server_auto_join": False,
                "client_auto_join": False,
                # Even so, Nomad tries to reach Consul. A missing file keeps that off the network and its counters.
                "address": f"unix://{HOME}/no-consul",
            },
            "vault": {"enabled": False},
        }
        self.data.mkdir(parents=True)
        self.config.write_text(json.dumps(common | role, indent=2))
        for path in (self.folder, self.data, self.config):
            os.chown(path, NOBODY, NOBODY)

    def ask(self, path: str, body: Json = None) -> Json:
        status, answer = ask((self.address, HTTP_PORT), path, ANSWER_SECONDS, json.dumps(body) if body else None)
        expect(status == 200, f"{self.name} answers {path} with {status}: {answer}")
        return json.loads(answer)

    def has_started_service(self) -> bool:
        return any(log.stat().st_size for log in self.data.glob("alloc/*/alloc/logs/web.stdout.0"))


def server_role(servers: list[str]) -> Json:
    return {
        "server": {
            "enabled": True,
            "bootstrap_expect": len(servers),
            "server_join": {"retry_join": servers, "retry_interval": "1s"},
        },
        # All connections come from 127.0.0.1, and a server would take only 100 from one address.
        "limits": {"rpc_max_conns_per_client": 0},
    }


def client_role(servers: list[str]) -> Json:
    return {
        "client": {
            "enabled": True,
            "servers": servers,
            "network_interface": "lo",
            # A virtual machine may not tell its speed.
            "cpu_total_compute": 4000,
            # These keep it from asking a cloud's metadata address, or any service of the host.
            "options": {
                "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean,consul,vault",
                "driver.allowlist": "raw_exec",
            },
        },
        "plugin": [{"raw_exec": [{"config": [{"enabled": True}]}]}],
    }


def system_job() -> Json:
    command, *arguments = tomllib.loads(SERVICE)["run"]
    task = {"Name": "web", "Driver": "raw_exec", "Config": {"command": command, "args": arguments}}
    return {"ID": "web", "Type": "system", "TaskGroups": [{"Name": "web", "Tasks": [task]}]}


def install(program: str) -> None:
    Path("nomad").mkdir()
    HOME.mkdir()
    run("mount", "--bind", "nomad", HOME)
    os.chown(HOME, NOBODY, NOBODY)
    shutil.copyfile(program, PROGRAM)
    PROGRAM.chmod(0o755)
    LAUNCHER.write_text(
        f'#!/bin/sh\ncd {HOME} && exec setpriv --reuid {NOBODY} --regid {NOBODY} --clear-groups {PROGRAM} "$@"\n'
    )
    LAUNCHER.chmod(0o755)


def running_programs() -> list[Path]:
    """Returns the folders in /proc of the agents, and of the executor and the log collector of each task."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if (process / "exe").readlink() == PROGRAM:
                found.append(process)
        except (FileNotFoundError, ProcessLookupError):
            continue
    return found


class Nomad:
    def __init__(self, options: argparse.Namespace, note: Callable[[str, str], None]) -> None:
        self._options = options
        self._add_row = note
        self._agents = [Agent(number) for number in range(1, SERVERS + options.machines + 1)]
        self._servers = self._agents[:SERVERS]
        self._clients = self._agents[SERVERS:]
        # Questions go to the leader once there is one, since another server would pass them on.
        self._desk = self._servers[0]
        self._host = Processes()

    def measure(self) -> None:
        """Takes the chosen steps in one order, since the job stays and lost clients do not come back."""
        steps = self._options.steps
        install(self._options.nomad)
        try:
            self._elect()
            self._join()
            if "rest" in steps:
                self._rest()
            if "first" in steps or "tenth" in steps:
                self._first()
            if "tenth" in steps:
                self._tenth()
        finally:
            self._host.close()
            # They end a moment later, and until then write to a folder that is about to be removed.
            within(self._options.patience, "the end of Nomad", lambda: not running_programs(), pause_s=0.1)
            PROGRAM.unlink()

    def _elect(self) -> None:
        def leader() -> Agent | None:
            try:
                peers = self._desk.ask("/v1/operator/raft/configuration")["Servers"]
            except Failure:
                # It does not listen yet, or knows no leader.
                return None
            leaders = [peer["Address"].partition(":")[0] for peer in peers if peer["Leader"]]
            return next((server for server in self._servers if server.address in leaders), None)

        began = time.monotonic()
        self._start(self._servers, server_role)
        self._desk = self._until("a leader", leader)
        self._note("version", self._desk.ask("/v1/agent/self")["member"]["Tags"]["build"])
        self._note_time(f"join: {SERVERS} servers have a leader", began)

    def _join(self) -> None:
        began = time.monotonic()
        self._start(self._clients, client_role)
        self._until("all clients", self._are_all_ready)
        self._note_time(f"join: {len(self._clients)} clients are ready", began)

    def _rest(self) -> None:
        self._wait(min(self._options.settle, SETTLE_SECONDS_MAX))
        began = time.monotonic()
        loopback = loopback_bytes()
        self._wait(min(self._options.rest, REST_SECONDS_MAX))
        seconds = time.monotonic() - began
        self._note_loopback(f"rest of {seconds:.0f} s: MB a month", loopback, 1e6 * seconds / MONTH_SECONDS)
        if not self._are_all_ready():
            raise Failure("clients were lost during the rest")
        self._note_memory("rest")

    def _first(self) -> None:
        def is_shown_running() -> bool:
            running: int = self._desk.ask("/v1/job/web/summary")["Summary"]["web"]["Running"]
            return running == len(self._clients)

        began = time.monotonic()
        loopback = loopback_bytes()
        self._desk.ask("/v1/jobs", {"Job": system_job()})
        # Our questions cross loopback and would be counted, so most of the waiting looks at the disk.
        self._until("the service on all clients", lambda: all(map(Agent.has_started_service, self._clients)))
        self._until("the job to be shown as running", is_shown_running)
        self._note_time("first: running on all, without waves or a trial", began)
        self._note_loopback("first: kB", loopback, 1e3)
        self._note_memory("first")

    def _tenth(self) -> None:
        # Ours spares the last machine too, so as many are lost.
        lost = self._clients[:-1:10]
        names = {client.name for client in lost}
        began = time.monotonic()
        self._host.kill(list(lost))
        self._until("the loss in the list of nodes", lambda: self._shown_as("down") >= names)
        self._note_time("tenth: shown as down", began)
        if others := self._shown_as("down") - names:
            self._note("tenth: living clients shown as down", str(len(others)))

    def _start(self, agents: list[Agent], role: Callable[[list[str]], Json]) -> None:
        for agent in agents:
            agent.take_role(role([server.address for server in self._servers]))
            self._host.start(agent)
            self._watch()

    def _shown_as(self, status: str) -> set[str]:
        return {node["Name"] for node in self._desk.ask("/v1/nodes") if node["Status"] == status}

    def _are_all_ready(self) -> bool:
        return len(self._shown_as("ready")) == len(self._clients)

    def _until(self, what: str, look: Callable[[], T | None], more_seconds: float = 0) -> T:
        if found := poll(self._options.patience + more_seconds, look, pause_s=0.5, meanwhile=self._watch):
            return found
        raise Failure(f"timed out: {what}")

    def _wait(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self._until("the end of a pause", lambda: time.monotonic() >= end, seconds)

    def _watch(self) -> None:
        self._host.check()
        if free_memory_mib() < FREE_MEMORY_MIB_MIN:
            raise Failure(f"this host has too little memory left, with {self._host.describe()}")

    def _note(self, what: str, figure: str) -> None:
        self._add_row(f"Nomad, {what}", figure)

    def _note_time(self, what: str, began: float) -> None:
        self._note(what, f"after {time.monotonic() - began:.0f} s")

    def _note_loopback(self, what: str, before: int, unit: float) -> None:
        each = (loopback_bytes() - before) / len(self._agents)
        self._note(f"{what} sent with packet headers, mean of servers and clients", f"{each / unit:.0f}")

    def _note_memory(self, step: str) -> None:
        """A task's processes share the program's pages with their agent, so only their anonymous pages are added."""
        configs = {str(agent.config): agent for agent in self._agents}
        namespaces: dict[Agent, Path] = {}
        kib: Counter[Path] = Counter()
        for process in running_programs():
            namespace = (process / "ns/pid").readlink()
            last_argument = (process / "cmdline").read_text().rstrip("\0").split("\0")[-1]
            if last_argument in configs:
                namespaces[configs[last_argument]] = namespace
                kib[namespace] += number_after("VmRSS:", f"{process}/status")
            else:
                kib[namespace] += number_after("RssAnon:", f"{process}/status")
        if len(namespaces) < len(self._agents):
            raise Failure("an agent has ended before its memory was read")
        servers = spread(kib[namespaces[server]] / 1024 for server in self._servers)
        clients = spread(kib[namespaces[client]] / 1024 for client in self._clients)
        self._note(f"{step}: MiB resident", f"{servers} on servers, {clients} on clients")
