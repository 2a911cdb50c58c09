"""The fleet under test: its machines, the operator's commands, and waiting that says what it waits for."""
import argparse
import itertools
import os
import random
import re
import shlex
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

import figures
from clock import Load, SlowClock
from figures import Usage
from harness.agents import Machine
from harness.checks import Failure, Word
from harness.fleet import Fleet
from harness.waiting import poll
from members import Member, OneProcess, Processes

# What a step deploys besides `web`. Each component costs an agent a descriptor, and a thousand agents share one limit.
COMPONENTS_OF_STEPS = {
    "replicas": ["pool"],
    "schedule": ["jobs"],
    "https": ["site", "shop.test.certificate"],
    "policy": ["closed"],
    "state": ["store"],
    "failover": ["ledger"],
    "sites": ["assets"],
    "audiences": ["local"],
    "budget": ["local"],
    "environments": ["shop"],
}
T = TypeVar("T")
# Progress goes by the real clock, for whoever watches.
PROGRESS_SECONDS = 30
SAMPLED_MACHINES = 8
# The run ends before the kernel would pick a process of the host to kill.
FREE_MEMORY_MIB_MIN = 700


@dataclass
class Command:
    line: str
    process: subprocess.Popen[bytes]
    output: Path
    errors: Path

    def has_ended(self) -> bool:
        return self.process.poll() is not None


def for_each(work: Callable[[Member], T], machines: list[Member]) -> dict[Member, T]:
    with ThreadPoolExecutor(4) as pool:
        return dict(zip(machines, pool.map(work, machines)))


class LargeFleet(Fleet):
    desk: Member

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options.released or options.swell)
        self.options = options
        self.clock = SlowClock(*options.slow)
        self._environment = {"PATH": os.environ["PATH"], "HOME": os.getcwd()} | self.clock.environment
        self.machines = [self.new_machine(number) for number in range(1, options.machines + 1)]
        if options.sites:
            for index, machine in enumerate(self.machines):
                machine.zone = f"site-{index * options.sites // options.machines}"
        # Commands go to a member that is not the token's peer, and with few electors is no elector.
        self.desk = self.machines[-1]
        # The version whose rollout is under way.
        self.rolling: str | None = None
        self.most_links = 0

        self.host: OneProcess | Processes = Processes()
        if options.one_process:
            self.host = OneProcess(self._environment, options.swell, options.log)
        self._command_numbers = itertools.count(1)
        self._load = Load()
        self._progress_at = time.monotonic() + PROGRESS_SECONDS
        Path("commands").mkdir()

        # A person's commands must go by the fleet's clock too.
        variables = [f"{name}={value}" for name, value in self._environment.items()]
        Path("swell").write_text(f'#!/bin/sh\nexec env {shlex.join([*variables, options.swell])} "$@"\n')
        Path("swell").chmod(0o755)

    def say(self, text: str) -> None:
        print(f"{time.strftime('%T')} {self.clock.now():5.0f} s  {text}", flush=True)

    def new_machine(self, number: int) -> Member:
        return Member(number, self.program, self._environment)

    def living(self) -> list[Member]:
        return [machine for machine in self.machines if machine.is_on]

    def machine_of(self, node: str) -> Member:
        return next(machine for machine in self.machines if machine.node == node)

    def configure(self, machine: Member, token: str) -> None:
        options = self.options
        components = {"web"}
        for step in options.steps:
            components.update(COMPONENTS_OF_STEPS.get(step, []))
        words = ["--listen", machine.address, "--component", ",".join(sorted(components)), "--allow", "run"]
        if machine.zone:
            words += ["--labels", f"zone={machine.zone}"]
        if options.electors and machine.number > options.electors:
            words.append("--no-elector")
        machine.join(token, *words)

        text = f"log.level = '{options.log}'\n{machine.config.read_text()}"
        # The previous release, which may have written this file, does not know `--allow root`.
        text = text.replace("allow.root = false", "allow.root = true")
        text += f"\n[front]\nhttp = '{machine.address}:80'\nhttps = '{machine.address}:443'\n"
        if options.links_max:
            text = f"links_max = {options.links_max}\n{text}"
        if options.one_process:
            listen = [f"/memory/{machine.number}"]
            # A token can name only a host.
            if machine is self.machines[0]:
                listen += [f"/ip4/{machine.address}/{port}" for port in ("udp/7946/quic-v1", "tcp/7946")]
            text = re.sub(r"^listen = .*", f"listen = {listen}", text, flags=re.MULTILINE)
            # An agent without a launcher cannot replace itself.
            text = text.replace('[[component]]\nname = "swell"\nagent = true\n', "")
        machine.config.write_text(text)

    def start(self, machines: list[Member]) -> None:
        for machine in machines:
            self.host.start(machine)
            machine.is_on = True
            self._watch(f"the start of {machine.name}")

    def kill(self, machines: list[Member]) -> None:
        self.host.kill(machines)
        for machine in machines:
            machine.is_on = False

    def begin(self, line: str, via: Machine | None = None) -> Command:
        words = line.split()
        output = Path("commands", f"{next(self._command_numbers):03}-{words[0]}")
        errors = output.with_suffix(".errors")
        command = self.command(*words, via=via) if via or self.desk.is_on else [self.program, *words]
        with output.open("wb") as stdout, errors.open("wb") as stderr:
            process = subprocess.Popen(
                command, env=self._environment, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr
            )
        return Command(line, process, output, errors)

    def finish(self, command: Command, code: int = 0, more_seconds: float = 0) -> str:
        self.until(f"the end of `swell {command.line}`", command.has_ended, more_seconds, pause=0.01)
        output = command.output.read_text()
        if command.process.returncode != code:
            said = output[-1500:] + command.errors.read_text()[-1500:]
            raise Failure(f"`swell {command.line}` has ended with {command.process.returncode}, not {code}:\n{said}")
        return output

    def swell(self, *words: Word, via: Machine | None = None) -> str:
        """It waits by the fleet's clock. No word has a space, so a whole line may be given as one."""
        return self.finish(self.begin(" ".join(map(str, words)), via))

    def until(self, what: str, look: Callable[[], T | None], more_seconds: float = 0, pause: float = 1) -> T:
        if found := poll(self.options.patience + more_seconds, look, pause, self.clock, lambda: self._watch(what)):
            return found
        self._show_progress(what)
        raise Failure(f"timed out: {what}")

    def until_each(self, what: str, lack: Callable[[Member], str | None]) -> None:
        """Waits until no living machine lacks anything. It asks one at a time, since asking costs them."""
        living = self.living()
        end = self.clock.now() + self.options.patience
        for done, machine in enumerate(living):
            while lacking := lack(machine):
                if self.clock.now() > end:
                    late = {other.name: why for other, why in for_each(lack, living[done:]).items() if why}
                    raise Failure(f"timed out: {what}; {figures.counted(late.values())}; on {list(late)[:10]}")
                self._watch(f"{what}; the first {done} are through, {machine.name} has: {lacking}")
                self.clock.sleep(0.5)

    def wait(self, what: str, seconds: float) -> None:
        end = self.clock.now() + seconds
        self.until(what, lambda: self.clock.now() >= end, seconds)

    def usage(self) -> dict[Member, Usage]:
        def read(machine: Member) -> Usage:
            status = machine.status()
            if not status:
                raise Failure(f"the agent of {machine.name} does not answer")
            counters = status["counters"]
            return Usage(
                self.clock.now(), counters["link_sent_bytes"], counters["link_received_bytes"], counters["links"]
            )

        usage = for_each(read, self.living())
        self.most_links = max(self.most_links, *(used.links for used in usage.values()))
        return usage

    def usage_since(self, before: dict[Member, Usage]) -> dict[Member, Usage]:
        return {machine: used.since(before[machine]) for machine, used in self.usage().items()}

    def _watch(self, what: str) -> None:
        self.host.check()
        if figures.free_memory_mib() < FREE_MEMORY_MIB_MIN:
            self.host.close()
            raise Failure(f"this host has too little memory left, with {len(self.living())} agents")
        if time.monotonic() >= self._progress_at:
            self._show_progress(what)
            self._progress_at = time.monotonic() + PROGRESS_SECONDS

    def _show_progress(self, what: str) -> None:
        living = self.living()
        sample = random.sample(living, min(SAMPLED_MACHINES, len(living)))
        statuses = [status for status in for_each(Member.status, sample).values() if status]
        for status in statuses:
            self.most_links = max(self.most_links, status["counters"]["links"])
        self.say(f"  waiting for {what}")
        self.say(
            f"    clock 1/{self.clock.factor:.1f}, host {self._load.take():.0%} busy, "
            f"{figures.free_memory_mib()} MiB free, {self.host.describe()}; {figures.describe_links(statuses)}"
        )
        if not self.rolling:
            return
        having = sum(machine.version() == self.rolling for machine in living)
        self.say(f"    {having} have {self.rolling}; of the sample {figures.describe_rollout(statuses, self.rolling)}")
        if rollout := self.desk.rollout(self.rolling):
            leader = self.machine_of(rollout["leader"])
            count = leader.rollout(self.rolling)
            self.say(f"    leader {leader.name}: {figures.describe_count(count) if count else 'no answer'}")
