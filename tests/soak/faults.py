"""What goes wrong. Each fault lasts for its seconds, and then heals."""
import signal
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import clocks
from clocks import SKEWS_S
from harness.checks import say
from harness.machines import NetworkMachine, send
from harness.waiting import poll
from operations import PYTHON
from soak_fleet import SoakFleet

# These hit the agent, its disk or its links. Its machine's clients must notice nothing.
HARMLESS = {"kill", "freeze", "split", "cut", "hup", "full"}
# A front needs its links to other machines, api needs no database, and an upgrade drains before it restarts api.
HARMLESS_TO_FRONTS = (HARMLESS - {"split", "cut"}) | {"outage", "upgrade"}


def inject(fleet: SoakFleet, kind: str, numbers: str, seconds: str) -> None:
    hit = [one for one in fleet.all() if kind == "outage" or str(one.number) in numbers.split(",")]
    for machine in hit:
        fleet.round.faults[machine.number].add(kind)
    last = partial(time.sleep, int(seconds))
    if kind == "outage":
        take_database_away(int(seconds))
    elif kind in SKEWS_S:
        fleet.together(partial(skew, machine, SKEWS_S[kind], int(seconds)) for machine in hit)
    elif kind in ("split", "cut"):
        split(hit, [one for one in fleet.all() if one not in hit], last)
    else:
        fleet.together(partial(harm, fleet, kind, machine, last) for machine in hit)
    fleet.disturbed_at = time.time()


def skew(machine: NetworkMachine, ahead_s: int, seconds: int) -> None:
    clocks.shift(machine, ahead_s)
    time.sleep(seconds)
    clocks.shift(machine, 0)


def take_database_away(seconds: int) -> None:
    mark = Path("shared/outage")
    mark.touch()
    time.sleep(seconds)
    mark.unlink(missing_ok=True)


def split(side: list[NetworkMachine], other: list[NetworkMachine], last: Callable[[], None]) -> None:
    deafen(side, other, partial(deafen, other, side, last))


def deafen(side: list[NetworkMachine], other: list[NetworkMachine], last: Callable[[], None]) -> None:
    """Packets are lost in one direction only."""
    for machine in side:
        machine.ignore(other)
    last()
    for machine in side:
        machine.ignore([])


def wait_for_agent(machine: NetworkMachine) -> None:
    poll(30, machine.status, pause_s=0.2)


def harm(fleet: SoakFleet, kind: str, machine: NetworkMachine, last: Callable[[], None]) -> None:
    """The fault heals when `last` returns."""
    with machine.turn:
        if machine.number not in fleet.machines:
            return
        match kind:
            case "hup":
                # Right after another fault, the program may not have got as far as handling signals.
                wait_for_agent(machine)
                machine.signal_launcher(signal.SIGHUP)
            case "crash":
                kill_services(machine)
            case "freeze":
                # Right after another fault, only the launcher may be there.
                wait_for_agent(machine)
                machine.signal_agent(signal.SIGSTOP)
                last()
                machine.signal_agent(signal.SIGCONT)
            case "full":
                machine.fill_disk()
                last()
                machine.free_disk()
            case "kill" | "stop":
                machine.stop_agent(signal.SIGKILL if kind == "kill" else signal.SIGTERM)
                last()
                machine.start_agent()
            case _:
                if kind == "reboot":
                    machine.stop_agent(signal.SIGTERM)
                machine.cut_power()
                last()
                machine.boot()
                machine.start_agent()


def fill_disks(fleet: SoakFleet, machines: list[NetworkMachine], seconds: int) -> None:
    say(f"  full {' '.join(machine.name for machine in machines)} for {seconds} s")
    fleet.counts["fault"]["full"] += 1
    inject(fleet, "full", ",".join(str(machine.number) for machine in machines), str(seconds))


def kill_services(machine: NetworkMachine) -> None:
    for pid in machine.fronts():
        send(pid, signal.SIGKILL)
    for pid, line in machine.processes().items():
        if line.startswith(PYTHON) and not line.endswith(("migrate", "tick")):
            send(pid, signal.SIGKILL)
