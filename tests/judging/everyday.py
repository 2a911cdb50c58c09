#!/usr/bin/env -S python3 -B
"""Times everyday commands with default settings, from the command to the prompt, on three machines.

    tests/judging/everyday.py target/release/swell
    tests/judging/everyday.py target/release/swell --case quiet
    tests/judging/everyday.py target/release/swell --project ~/shop --edit 'sed -i s/Hello/Welcome/ app.py'

Each case deploys a small server and changes one line of it. The busy one also sets a variable, and rolls back. The
large one has 15,000 more files of 10 kB, which do not change. A busy machine gets 60 requests a second, and a quiet
one gets one in 4 s.

With --project, a copy of that project is deployed instead, as `swell init` defines it. It must answer `/`.

Needs root and iproute2. Exits with 1 if a command or a request fails.
"""

import argparse
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random

sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness.checks import expect, run, say
from harness.clients import ask, load
from harness.fleet import Fleet
from harness.machines import BareMachine, add_bridge
from harness.network import enter_namespaces, has_namespaces
from harness.waiting import eventually

SERVER = '''import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.wfile.write(b"HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\n\\r\\nok")

    def log_message(self, *args):
        pass


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
'''
# How long a version serves before the next command.
HISTORY_S = 20
# The variable with a descriptor of the host's network, from which builds get their packages.
HOST_NETWORK = "SWELL_TEST_HOST_NETWORK"


@dataclass
class Case:
    port: int
    # Between two requests to one machine.
    gap_s: float = 1 / 60
    files: int = 0
    # A variable and a rollback follow the change.
    has_all_commands: bool = False


CASES = {
    "busy": Case(8080, has_all_commands=True),
    "quiet": Case(8081, gap_s=4),
    "large": Case(8082, files=15_000),
}


class TimedFleet(Fleet):
    def __init__(self, program: str, count: int) -> None:
        super().__init__(program)
        add_bridge("10.88.0.254")
        token = self.found("--peer", "10.88.0.1")
        self.machines = [BareMachine(number, program) for number in range(1, count + 1)]
        for machine in self.machines:
            # A disk in memory would hide what it costs to write a release.
            run("umount", machine.data)
            machine.boot()
            machine.join(token)
            machine.start_agent()
        self.desk = self.machines[0]
        eventually("the members", self.admit_all)

    def admit_all(self) -> bool:
        run(*self.command("fleet", "admit", "--all"), check=False)
        statuses = [machine.status() for machine in self.machines]
        return all(status and len(status["node"]["members"]) == len(self.machines) for status in statuses)

    def timed(self, what: str, *commands: list[str]) -> float:
        in_host_network = ["nsenter", f"--net=/proc/{os.getpid()}/fd/{os.environ[HOST_NETWORK]}"]
        began = time.monotonic()
        outputs = [run(*in_host_network, *self.command(*words)) for words in commands]
        seconds = time.monotonic() - began
        with open("commands", "a") as log:
            print(f"## {what}", *outputs, sep="\n", file=log)
        say(f"{what}: {seconds:.1f} s")
        return seconds

    def timed_deploy(self, what: str, name: str, version: str) -> float:
        return self.timed(f"{name}, {what}", ["deploy", name, "--release-version", version, "--yes"])

    @contextmanager
    def visited(self, name: str, case: Case) -> Iterator[None]:
        clients = [partial(ask, (machine.address, case.port), "/", 10) for machine in self.machines]
        with load(clients, case.gap_s) as outcomes:
            time.sleep(HISTORY_S)
            yield
        failures = [answer for answer, _ in outcomes if answer[0] != 200]
        say(f"{name}: {len(failures)} of {len(outcomes)} requests failed")
        expect(not failures, f"requests failed: {failures[:3]}")


def write_server(name: str, case: Case) -> None:
    Path(name).mkdir()
    Path(name, "app.py").write_text(SERVER)
    Path(name, "component.toml").write_text(f"""name = "{name}"
user = "swell-{name}"
run = ["/usr/bin/python3", "app.py"]
ports.http = {{ address = {case.port}, opened_by = "proxy", from = "everyone" }}
ready.http = "/"
""")
    dice = Random(1)
    for number in range(case.files):
        file = Path(name, "lib", str(number // 20), f"{number}.js")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(dice.randbytes(1000).hex() * 5)


def measure(fleet: TimedFleet, name: str, case: Case, edit: str) -> float:
    """Returns the time of the change."""
    fleet.timed_deploy("a first release", name, "1")
    with fleet.visited(name, case):
        run("bash", "-ec", edit, cwd=name)
        seconds = fleet.timed_deploy("a one-line change", name, "2")
        if case.has_all_commands:
            time.sleep(HISTORY_S)
            fleet.timed(f"{name}, a variable", ["env", "set", name, "COLOUR=green"])
            fleet.timed(f"{name}, a rollback", ["rollback", name, "1", "--yes"], ["rollout", "wait", name])
    return seconds


def measure_cases(fleet: TimedFleet, names: list[str]) -> None:
    seconds = {}
    for name in names:
        write_server(name, CASES[name])
        seconds[name] = measure(fleet, name, CASES[name], "echo '# changed' >>app.py")
    if {"busy", "large"} <= seconds.keys():
        say(f"the unchanged files add {seconds['large'] - seconds['busy']:.1f} s")


def measure_project(fleet: TimedFleet, project: str, edit: str) -> None:
    case = Case(8080)
    shutil.copytree(project, "project", symlinks=True, ignore=shutil.ignore_patterns("component.toml"))
    run(fleet.program, "init", "project", "--name", "project", "--port", case.port)
    measure(fleet, "project", case, edit)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("swell", type=os.path.abspath, help="the program")
    add("--case", action="append", choices=CASES, help="only this one; may be repeated")
    add("--machines", type=int, default=3)
    add("--project", type=os.path.abspath, metavar="DIRECTORY")
    add("--edit", metavar="COMMAND", help="changes one line, in the copy of the project")
    options = parser.parse_args()
    if bool(options.project) != bool(options.edit) or options.project and options.case:
        parser.error("--project and --edit go together, and not with --case")
    return options


def main() -> None:
    options = parse_options()
    if not has_namespaces():
        descriptor = os.open("/proc/self/ns/net", os.O_RDONLY)
        os.set_inheritable(descriptor, True)
        os.environ[HOST_NETWORK] = str(descriptor)
    enter_namespaces()
    os.chdir(tempfile.mkdtemp(prefix="everyday."))
    os.environ["XDG_CACHE_HOME"] = os.path.abspath("cache")
    say(f"The logs are in {os.getcwd()}.")
    fleet = TimedFleet(options.swell, options.machines)
    if options.project:
        measure_project(fleet, options.project, options.edit)
    else:
        measure_cases(fleet, options.case or list(CASES))


if __name__ == "__main__":
    main()
