"""What goes wrong. Each fault lasts for its seconds, and then heals."""
import signal
import time
from functools import partial
from pathlib import Path

from clocks import SKEWS_S
from fleet import Fleet
from machines import Machine, send
from operations import PYTHON

# These hit the agent, its disk or its links. Its machine's clients must notice nothing.
HARMLESS = {"kill", "freeze", "split", "cut", "hup", "full"}
# A front needs its links to other machines, and api needs no database.
HARMLESS_TO_FRONTS = (HARMLESS - {"split", "cut"}) | {"outage"}


def inject(fleet: Fleet, kind: str, numbers: str, seconds: str) -> None:
    hit = [one for one in fleet.all() if kind == "outage" or str(one.number) in numbers.split(",")]
    for machine in hit:
        fleet.round.faults[machine.number].add(kind)
    if kind == "outage":
        take_database_away(int(seconds))
    elif kind in SKEWS_S:
        fleet.together(partial(skew, machine, SKEWS_S[kind], int(seconds)) for machine in hit)
    elif kind in ("split", "cut"):
        split(hit, [one for one in fleet.all() if one not in hit], int(seconds))
    else:
        fleet.together(partial(harm, fleet, kind, machine, int(seconds)) for machine in hit)
    fleet.disturbed_at = time.time()


def skew(machine: Machine, ahead_s: int, seconds: int) -> None:
    assert machine.clock, "clocks can be wrong only with --only state"
    machine.clock.shift(ahead_s)
    time.sleep(seconds)
    machine.clock.shift(0)


def take_database_away(seconds: int) -> None:
    mark = Path("shared/outage")
    mark.touch()
    time.sleep(seconds)
    mark.unlink(missing_ok=True)


def split(side: list[Machine], other: list[Machine], seconds: int) -> None:
    for machine in side:
        machine.ignore(other)
    for machine in other:
        machine.ignore(side)
    time.sleep(seconds)
    for machine in side + other:
        machine.ignore([])


def wait_for_agent(machine: Machine) -> None:
    deadline = time.time() + 30
    while not machine.api("/v1/status") and time.time() < deadline:
        time.sleep(0.2)


def harm(fleet: Fleet, kind: str, machine: Machine, seconds: int) -> None:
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
                machine.signal_agent(signal.SIGSTOP)
                time.sleep(seconds)
                machine.signal_agent(signal.SIGCONT)
            case "full":
                machine.fill_disk()
                time.sleep(seconds)
                machine.free_disk()
            case "kill":
                machine.stop_agent(signal.SIGKILL)
                time.sleep(seconds)
                machine.start_agent()
            case _:
                if kind == "reboot":
                    machine.stop_agent(signal.SIGTERM)
                machine.cut_power()
                time.sleep(seconds)
                machine.boot()
                machine.start_agent()


def kill_services(machine: Machine) -> None:
    for pid in machine.fronts():
        send(pid, signal.SIGKILL)
    for pid, line in machine.processes().items():
        if line.startswith(PYTHON) and not line.endswith(("migrate", "tick")):
            send(pid, signal.SIGKILL)
