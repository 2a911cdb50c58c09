#!/usr/bin/env -S python3 -B
"""Takes many real agents, which join by one token and one peer, through releases and losses.

    tests/large/run.py target/quick/swell --machines 40 --steps first,bad
    tests/large/run.py target/quick/swell --machines 200 --slow 1..30
    tests/large/run.py target/quick/swell --machines 1000 --slow 1..120 --one-process
    tests/large/run.py target/quick/swell --machines 80 --slow 1..30 --released old/swell --steps upgrade,failover
    tests/large/run.py target/dist/swell --machines 100 --steps rest,first,tenth --nomad ~/nomad/bin/nomad

`cargo build --profile quick` makes that program. A debug build needs a far slower clock.

Times are on the fleet's clock, and 1/2/3 is the least, the median and the most for one agent. Everything runs in
namespaces that end with this program. Needs root and iproute2, and for --slow also cc and a swell that is dynamically
linked with glibc, unlike that of the packages. Exits with 1 on a fault, and then keeps its folder. The bytes and times
of releases are measured, not judged.
"""
import argparse
import json
import os
import resource
import shutil
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness.checks import Failure, run
from harness.network import enter_namespaces, hide
from large_fleet import LargeFleet
from members import Member
from nomad import Nomad
from steps import NAMES, NEED_SITES, SERVICE_ADDRESS, Steps


def factors(text: str) -> tuple[float, float]:
    least, _, most = text.partition("..")
    if not 1 <= float(least) <= float(most or least):
        raise ValueError(text)
    return float(least), float(most or least)


def step_names(text: str) -> list[str]:
    names = text.split(",")
    if not set(names) <= set(NAMES):
        raise argparse.ArgumentTypeError(f"the steps are {', '.join(NAMES)}")
    return names


def loads_glibc(program: str) -> bool:
    return "libc.so.6" in run("ldd", program, check=False)


def parse_options() -> argparse.Namespace:
    steps = "".join(f"\n  {name:10}{getattr(Steps, name).__doc__}" for name in NAMES)
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=f"steps:{steps}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("swell", type=os.path.abspath, help="the program")
    add("--machines", type=int, default=40, help="default: 40")
    add("--steps", type=step_names, help="separated by commas, in any order; default: all that can run")
    add("--slow", type=factors, default=(1, 1), help="how many times slower the clock is; LEAST..MOST follows the load")
    add("--one-process", action="store_true", help="all agents in one process, linked in memory; implies --files-only")
    add("--files-only", action="store_true", help="releases start no service, and the bad one has a hook that fails")
    add("--electors", type=int, help="only the first so many machines are electors")
    add("--sites", type=int, help="divide the machines into so many zones")
    add("--behind-nat", type=int, default=0, help="so many machines can only call out; needs nftables")
    add("--links-max", type=int, help="links_max of each agent")
    add("--released", type=os.path.abspath, metavar="PROGRAM", help="the last release, for all until `upgrade`")
    add("--nomad", type=os.path.abspath, metavar="PROGRAM", help="then measure Nomad too, in rest, first and tenth")
    add("--settle", type=float, default=90, help="seconds before the rest begins; default: 90")
    add("--rest", type=float, default=120, help="seconds of rest; default: 120")
    add("--patience", type=float, default=300, help="seconds for anything, beyond a plan's own waits; default: 300")
    add("--log", default="info", help="the level of the agents' logs")
    add("--keep", action="store_true", help="keep the folder in /dev/shm after a success too")
    add("--hold", action="store_true", help="after a step has failed, keep the fleet until the file `hold` is removed")

    options = parser.parse_args()
    options.files_only |= options.one_process
    possible = [name for name in NAMES if (options.sites or 0) >= 2 or name not in NEED_SITES]
    if not options.released:
        possible.remove("upgrade")
    options.steps = options.steps or possible
    if "upgrade" in options.steps and not options.released:
        parser.error("upgrade needs --released")
    if not set(options.steps) <= set(possible):
        parser.error(f"{', '.join(NEED_SITES)} need --sites 2 or more")
    if options.machines < 5:
        parser.error("the steps need at least 5 machines")
    if options.released and options.one_process:
        parser.error("released agents need processes of their own")
    if options.behind_nat and (options.one_process or options.behind_nat >= options.machines):
        parser.error("--behind-nat needs processes, and a machine that is not behind NAT")
    if options.nomad and not shutil.which(options.nomad):
        parser.error(f"--nomad: {options.nomad} is not a program")
    if max(options.slow) > 1:
        for program in (options.swell, options.released):
            if program and not loads_glibc(program):
                parser.error(
                    f"--slow preloads a library, but {program} is not a program that is dynamically linked with glibc. "
                    "Build one with `cargo build --profile quick`, or leave out --slow"
                )
    return options


def drop_calls_to(machines: list[Member]) -> None:
    """Lets only answers reach them, as a NAT does. Addresses are not translated."""
    addresses = ", ".join(machine.address for machine in machines)
    rule = f"ip daddr {{ {addresses} }} ct state new drop"
    rules = f"table ip nat_like {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"
    run("nft", "--file", "-", input=rules)


def hold(fleet: LargeFleet) -> None:
    mark = Path("hold").absolute()
    mark.touch()
    fleet.say(f"Try `./swell status --agent {fleet.desk.socket}` in the folder. Remove {mark} to take the next step.")
    while mark.exists():
        time.sleep(1)


def take_steps(fleet: LargeFleet, steps: Steps) -> None:
    for name in ["join", *fleet.options.steps]:
        try:
            steps.take(name)
        except Failure as failure:
            fleet.say(f"FAULT: {failure}")
            steps.faults.append(f"{name}: {str(failure).splitlines()[0]}")
            Path(f"{name}-status.json").write_text(json.dumps(fleet.desk.status()))
            if not fleet.options.hold:
                return
            hold(fleet)


def measure_nomad(fleet: LargeFleet, steps: Steps) -> None:
    fleet.say("STEP Nomad")
    try:
        Nomad(fleet.options, steps.note).measure()
    except Failure as failure:
        fleet.say(f"FAULT: {failure}")
        steps.faults.append(f"Nomad: {str(failure).splitlines()[0]}")


def main() -> int:
    options = parse_options()
    enter_namespaces()
    hide("/run")
    run("ip", "address", "add", SERVICE_ADDRESS, "dev", "lo")
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    folder = tempfile.mkdtemp(prefix="large.", dir="/dev/shm")
    # Fronts run as a user of their own.
    os.chmod(folder, 0o711)
    os.chdir(folder)

    began = time.monotonic()
    fleet = LargeFleet(options)
    if options.behind_nat:
        drop_calls_to(fleet.machines[-options.behind_nat:])
    steps = Steps(fleet)
    fleet.say(f"{options.machines} machines in {folder}")
    try:
        take_steps(fleet, steps)
    finally:
        fleet.host.close()
    steps.note("most links seen", str(fleet.most_links))
    steps.note("the whole run", f"{fleet.clock.now():.0f} s, in {time.monotonic() - began:.0f} real s")
    if options.nomad:
        measure_nomad(fleet, steps)

    print(f"\n| {options.machines} machines | measured |\n|---|---|")
    for what, figure in steps.table:
        print(f"| {what} | {figure} |")
    for fault in steps.faults:
        print(f"FAULT: {fault}")
    if steps.faults or options.keep:
        print(f"Logs and data are in {folder}, and take memory until you remove it.")
    else:
        shutil.rmtree(folder)
    return 1 if steps.faults else 0


if __name__ == "__main__":
    sys.exit(main())
