#!/usr/bin/env -S python3 -B
"""Runs five real agents through random operations and faults, and checks them from outside.

    tests/soak/run.py target/debug/swell --seed 7 --minutes 30
    tests/soak/run.py target/debug/swell --systemd
    tests/soak/run.py target/debug/swell --only state --minutes 60
    tests/soak/run.py target/debug/swell --only environments --play 'deploy:blue stop:blue rollback:blue'
    tests/soak/run.py target/debug/swell --only failover --play 'lose:db:mute rehearse:notes'
    tests/soak/run.py target/release/swell --only failover --systemd --measure 1000 --patience 600
    tests/soak/run.py target/debug/swell --play '0:deploy:web:good 2:power:3:10; 0:rollback:web'

The steps of a round, SECOND:VERB:ARGUMENTS, overlap. Then all faults have healed, and the fleet must settle. A seed
fixes the steps, but not how they interleave. `--only state` and `--only failover` end with the loss of all machines,
and a recovery from a backup. Everything runs in namespaces that end with this program.
Needs root, iproute2 and nftables, for --only state also cc, and for --only failover PostgreSQL. Exits with 1 on a
violation, and with 2 if the test itself fails.
"""
import argparse
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from random import Random

sys.path.append(str(Path(__file__).resolve().parents[1]))

import faults
import minutes
import rounds
import total_loss
from checks import Checks, be_client, be_client_of_front, watch_agent
from database import be_client_of_database
from database_operations import DatabaseOperations
from environments import EnvironmentSoak
from failover import FailoverSoak
from failover_measurement import FailoverMeasurement
from harness.checks import Failure, call, say
from harness.machines import BareMachine, SystemdMachine, add_bridge
from harness.network import enter_namespaces, has_namespaces, hide
from policies import CLIENT, STRANGER, be_stranger
from soak_fleet import FAULTS, Round, SoakFleet, Step, ask_front, ask_port


class Soak:
    def __init__(self, options: argparse.Namespace) -> None:
        self.dice = Random(options.seed)
        kind = SystemdMachine if options.systemd else BareMachine
        self.fleet = SoakFleet(options.swell, kind, options.links_max, has_only_database=options.only == "state")
        self.operations = DatabaseOperations(self.fleet, has_whole_waves=self.dice.random() < 0.7)
        self.checks = Checks(self.fleet, options.patience)
        self.watched: set[int] = set()

    def play(self, text: str) -> bool:
        """Returns whether the fleet has settled."""
        fleet = self.fleet
        is_served = all(ask_port(one, "web", "/", 5)[0] == 200 for one in fleet.all())
        has_fronts = all(ask_front(machine, 5)[0] == 200 for machine in fleet.all())
        fleet.round = Round(fleet.round.number + 1, [Step.parse(step) for step in text.split()], is_served, has_fronts)
        say(f"ROUND {fleet.round.number}: {text}")
        self.watch_new_machines()
        fleet.together(partial(self.take, step) for step in fleet.round.steps)
        self.watch_new_machines()
        has_settled = self.checks.until_settled()
        self.checks.audit()
        return has_settled

    def take(self, step: Step) -> None:
        time.sleep(step.second)
        self.fleet.counts["fault" if step.verb in FAULTS else "operation"][step.verb] += 1
        if step.verb in FAULTS:
            say(f"  {step.verb} {step.arguments[0]} for {step.arguments[1]} s")
            faults.inject(self.fleet, step.verb, *step.arguments)
        else:
            getattr(self.operations, step.verb)(*step.arguments)

    def watch_new_machines(self) -> None:
        clients = [] if self.fleet.has_only_database else [be_client, be_client_of_front, be_stranger]
        for machine in self.fleet.all():
            if machine.number not in self.watched:
                self.watched.add(machine.number)
                for watch in (*clients, be_client_of_database, watch_agent):
                    threading.Thread(target=watch, args=(self.fleet, machine), daemon=True).start()

    def random_rounds(self, length_min: float) -> Iterator[str]:
        end = time.time() + length_min * 60
        while time.time() < end:
            yield rounds.draw(self.dice, self.fleet)
        yield rounds.everything(self.fleet)

    def run(self, options: argparse.Namespace) -> None:
        self.operations.found("5")
        everything = rounds.everything(self.fleet)
        if not self.play(everything):
            return
        for text in options.play.split(";") if options.play else self.random_rounds(options.minutes):
            if not self.play(text) and not self.play(everything):
                say("New releases did not mend it.")
                break
        else:
            if self.fleet.has_only_database:
                total_loss.lose_and_recover(self.fleet, self.operations, {"db": self.checks.database.find})
        if not self.fleet.books.writes:
            self.fleet.report("violation", "database takes no writes", "none was acknowledged")
        if not self.fleet.has_only_database:
            minutes.audit(self.fleet)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("swell", type=os.path.abspath, help="the program")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--minutes", type=float, default=10, help="no random round begins after this time")
    parser.add_argument("--play", help="these rounds, separated by semicolons, instead of random ones")
    parser.add_argument(
        "--only",
        choices=["state", "environments", "failover"],
        help="run only the database, and also skew clocks; or two environments, or failover, on bare machines",
    )
    parser.add_argument("--measure", type=int, metavar="MB", help="time the failover of a PostgreSQL of this size")
    parser.add_argument("--patience", type=int, default=200, help="seconds to settle in, from a rollout's end")
    parser.add_argument("--systemd", action="store_true", help="machines are Debian containers with systemd")
    parser.add_argument("--links-max", type=int, help="links of each agent; with 3, some frames must take tunnels")
    parser.add_argument("--folder", help="a new folder for logs and evidence")
    options = parser.parse_args()
    if bool(options.measure) != (options.only == "failover" and options.systemd):
        parser.error("--measure goes with --only failover --systemd, and those two together need it")
    return options


def choose_soak(options: argparse.Namespace) -> Soak | EnvironmentSoak | FailoverSoak:
    if options.only == "environments":
        return EnvironmentSoak(options)
    if options.only == "failover":
        return FailoverMeasurement(options) if options.measure else FailoverSoak(options)
    return Soak(options)


def main() -> int:
    options = parse_options()
    if options.systemd and not has_namespaces():
        # They have no way to the mirror.
        call("machine_download", call("machine_oldest_suite"))
    enter_namespaces()
    folder = Path(options.folder or tempfile.mkdtemp(prefix="soak.")).absolute()
    folder.mkdir(exist_ok=True)
    os.chdir(folder)
    hide("/run")
    add_bridge(CLIENT, STRANGER)
    soak = choose_soak(options)
    fleet = soak.fleet
    try:
        soak.run(options)
    except (AssertionError, Failure, subprocess.SubprocessError) as error:
        fleet.report("error", "of the test itself", repr(error))
    for machine in fleet.all():
        machine.cut_power()
    for group, counts in sorted(fleet.counts.items()):
        print(f"{group}: {counts.total()} {dict(counts.most_common())}")
    if fleet.books.writes:
        print(f"writes: {fleet.books.totals()}")
    print(f"seed {options.seed}, {fleet.round.number} rounds; logs and evidence are in {folder}")
    if fleet.counts["violation"]:
        return 1
    return 2 if fleet.counts["error"] else 0


if __name__ == "__main__":
    sys.exit(main())
