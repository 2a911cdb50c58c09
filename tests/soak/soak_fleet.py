"""The fleet under test, what it should be doing, and what was found."""
import os
import random
import ssl
import subprocess
import threading
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from books import Books
from clocks import SKEWS_S
from harness.checks import say
from harness.clients import Answer, get
from harness.fleet import Fleet
from harness.machines import NetworkMachine, SystemdMachine

# The name of api. Every machine is a front of it, and only some have a replica.
HOST = "api.test"
COMPONENTS = f"web,site,api,{HOST}.certificate,cron,jobs,jobs-worker,jobs.variables,notes,db,db.variables,model"
PORTS = {
    "web": 8080, "api": 8081, "cron": 8082, "jobs": 8083, "jobs-worker": 8084, "notes": 8085, "db": 8086, "model": 8087,
}
# With the weights by which they are drawn.
FAULTS = {
    "kill": 4, "power": 5, "freeze": 3, "split": 3, "cut": 3, "full": 3, "reboot": 2, "hup": 1, "crash": 1,
    "blackout": 1, "outage": 2, "ahead": 3, "behind": 3,
}
# These steps take a machine or its links away, as a fault does.
LOSSES = ("retire", "replace", "reinstall", "strand", "undo")


@dataclass
class Step:
    """Written as SECOND:VERB:ARGUMENT:..."""

    second: float
    verb: str
    arguments: list[str]

    @staticmethod
    def parse(text: str) -> "Step":
        second, verb, *arguments = text.split(":")
        return Step(float(second), verb, arguments)


@dataclass
class Claim:
    """What a command's exit code has said of a rollout."""

    what: str
    rollout: str
    code: int


@dataclass
class Round:
    number: int
    steps: list[Step]
    # Every machine served web when it began.
    has_baseline: bool = False
    # Every front served api when it began.
    has_fronts: bool = False
    claims: list[Claim] = field(default_factory=list)
    # By machine.
    faults: dict[int, set[str]] = field(default_factory=lambda: defaultdict(set))
    failed_requests: dict[int, list[str]] = field(default_factory=lambda: defaultdict(list))
    failed_at_front: dict[int, list[str]] = field(default_factory=lambda: defaultdict(list))

    def is_calm(self) -> bool:
        """Whether nothing in it gives a good release a reason to fail."""
        return not any(step.verb in (*FAULTS, *LOSSES, "steer", "overtake", "upgrade") for step in self.steps)


@cache
def own_root() -> ssl.SSLContext:
    """Fails until the first deployment of api has made the root."""
    return ssl.create_default_context(cafile=f"fleet/roots/{HOST}.crt")


def ask_front(machine: NetworkMachine, timeout: float) -> Answer:
    try:
        trust = own_root()
    except OSError as error:
        return 0, repr(error)
    return get((machine.address, 443), "/", timeout, HOST, trust)


def ask_port(machine: NetworkMachine, component: str, path: str, timeout: float) -> Answer:
    return get((machine.address, PORTS[component]), path, timeout, HOST)


class SoakFleet(Fleet):
    def __init__(
        self, program: str, kind: type[NetworkMachine], links_max: int | None, has_only_database: bool
    ) -> None:
        super().__init__(program)
        self.kind = kind
        self.has_upgrades = kind is SystemdMachine
        self.links_max = links_max
        self.has_only_database = has_only_database
        self.components = ["db"] if has_only_database else list(PORTS)
        # Only web has an outage. The checks of schedules and certificates go by the true time.
        unfit = ["outage"] if has_only_database else list(SKEWS_S)
        self.faults = {kind: weight for kind, weight in FAULTS.items() if kind not in unfit}
        self.machines: dict[int, NetworkMachine] = {}
        self.last_number = 0
        self.round = Round(0, [])
        self.counts: dict[str, Counter[str]] = defaultdict(Counter)
        # None after a command whose effect is not known.
        self.replicas: int | None = 2
        self.variable: str | None = "-"
        # By machine, the marks that the state of notes may have. An import that fails may still have happened.
        self.marks: dict[int, set[str]] = defaultdict(lambda: {"-"})
        # A copy may be from before any import.
        self.all_marks = {"-"}
        self.books = Books()
        # The databases that have acknowledged a write. A second one was founded on empty data.
        self.foundings: list[str] = []
        # Where db was last seen.
        self.database_home: NetworkMachine | None = None
        # When the last fault ended.
        self.disturbed_at = 0.0
        self.drained: set[int] = set()
        # Those of retired machines too.
        self.logs: list[Path] = []
        self.token = self.found("--peer", "10.88.0.1", "--machines", 250)

    def connect(self, machine: NetworkMachine, components: str = COMPONENTS) -> None:
        """Boots it, and lets it ask to join."""
        machine.boot()
        options = ["--component", components, "--allow", "run,root"]
        if isinstance(machine, SystemdMachine):
            options += ["--allow", "upgrades"]
        for other in self.all():
            if other is not machine:
                options += ["--peer", other.address]
        machine.join(self.token, *options)
        if self.links_max:
            machine.prepend_config(f"links_max = {self.links_max}")
        machine.start_agent()

    def all(self) -> list[NetworkMachine]:
        return list(self.machines.values())

    def report(self, group: str, kind: str, details: str) -> None:
        self.counts[group][kind] += 1
        say(f"{group.upper()} {kind} in round {self.round.number} (load {os.getloadavg()[0]:.0f}): {details}")

    def any_machine(self, among: list[NetworkMachine] | None = None) -> NetworkMachine:
        machines = among or self.all()
        answering = [one for one in machines if one.should_run and "freeze" not in self.round.faults[one.number]]
        return random.choice(answering or machines)

    def must(self, *words: str, via: NetworkMachine | None = None) -> bool:
        """A failure is a violation, after which the run goes on. Returns whether the command has succeeded."""
        code, _ = self.call(*words, via=via)
        if code != 0:
            self.report("violation", "a command fails", f"{' '.join(words)} exits with {code}")
        return code == 0

    def call(
        self, *words: str, via: NetworkMachine | None = None, text: str = "", timeout: int = 300
    ) -> tuple[int, str]:
        """Faults may make a command fail, so this returns the exit code and the output."""
        machine = via or self.any_machine()
        command = self.command(*words, via=machine)
        began = time.time()
        try:
            done = subprocess.run(command, input=text, text=True, capture_output=True, timeout=timeout, check=False)
        except subprocess.TimeoutExpired:
            done = subprocess.CompletedProcess(command, 124, "", "it did not end")
        if "panicked" in done.stderr or done.returncode < 0:
            self.report("violation", "panic", f"{words}: {done.stderr[:300]}")
        if words[0] != "status":
            with open("commands", "a") as log:
                print(f"## {time.strftime('%T')} {machine.name}: {' '.join(words)} -> {done.returncode}", file=log)
                print(done.stdout + done.stderr, file=log)
            why = " ".join(done.stderr.split())[:200] if done.returncode else ""
            say(f"  {machine.name}: {' '.join(words[:4])} -> {done.returncode} in {time.time() - began:.0f} s {why}")
        return done.returncode, done.stdout

    def together(self, jobs: Iterable[Callable[[], None]]) -> None:
        def run(job: Callable[[], None]) -> None:
            try:
                job()
            except Exception:
                self.report("error", "of the test itself", traceback.format_exc())

        threads = [threading.Thread(target=run, args=(job,), daemon=True) for job in jobs]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
