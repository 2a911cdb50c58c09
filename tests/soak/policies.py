"""Checks network policies from an address that no `from` lists, and from machines that one does."""
import socket
import subprocess
import time

from harness.machines import NetworkMachine
from soak_fleet import PORTS, SoakFleet

# Both are this program's. It uses the first unless it binds the second.
CLIENT, STRANGER = "10.88.0.254", "10.88.0.253"


def admits_stranger(machine: NetworkMachine, name: str, timeout: float) -> bool:
    try:
        socket.create_connection((machine.address, PORTS[name]), timeout, source_address=(STRANGER, 0)).close()
    except OSError:
        return False
    return True


def admits_member(machine: NetworkMachine, name: str, member: NetworkMachine) -> bool:
    connect = ["timeout", "5", "bash", "-c", f"</dev/tcp/{machine.address}/{PORTS[name]}"]
    command = ["nsenter", "-t", str(member.init), "-n", *connect]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def be_stranger(fleet: SoakFleet, machine: NetworkMachine) -> None:
    """Every version of jobs is closed, so no update, crash or boot may open it for a moment."""
    while machine.number in fleet.machines:
        is_admitted = admits_stranger(machine, "jobs", 0.2)
        fleet.counts["request"]["of a stranger"] += 1
        is_flushed = any((step.verb, step.arguments) == ("flush", [str(machine.number)]) for step in fleet.round.steps)
        if is_admitted and not is_flushed:
            fleet.report("violation", "a stranger connects", f"to jobs on {machine.name}")
        time.sleep(0.2)


def troubles(fleet: SoakFleet, name: str, is_closed: bool) -> dict[str, str]:
    """Every machine serves `name`, and is let in for running jobs."""
    found = {}
    machines = fleet.all()
    for machine, neighbour in zip(machines, [*machines[1:], machines[0]], strict=True):
        if admits_stranger(machine, name, 0.2 if is_closed else 5) == is_closed:
            found["policy is not the current one"] = f"{name} on {machine.name} is {'open' if is_closed else 'closed'}"
        if is_closed and not admits_member(machine, name, neighbour):
            found["policy refuses a client"] = f"{name} on {machine.name} refuses {neighbour.name}"
    return found
