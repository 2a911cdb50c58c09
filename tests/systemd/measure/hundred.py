"""Updates 100 services on one machine, and measures the agent's share of the machine's CPU."""
import os
import sys
import time
from collections.abc import Callable

from installed import confirmed, install, publish_web, status, until, version_at

PORTS = {f"web{number}": 8000 + number for number in range(100)}


def measure(what: str, work: Callable[[], None]) -> None:
    began, before = time.monotonic(), status()["counters"]
    work()
    seconds, after = time.monotonic() - began, status()["counters"]
    percent = (after["cpu_ms"] - before["cpu_ms"]) / 10 / seconds / os.cpu_count()
    print(f"{what}: {seconds:.0f} s, the agent at {percent:.1f} % and {after['resident_bytes'] >> 20} MiB")


def release_all(version: str) -> None:
    for name, port in PORTS.items():
        publish_web(name, version, port, plan="trial_s = 10")
    until(lambda: set(confirmed().values()) == {version}, pause=2, limit=900)
    assert all(version_at(port) == version for port in PORTS.values())


install("".join(f"[[component]]\nname = '{name}'\nrunner = '{sys.argv[1]}'\n" for name in PORTS))
measure("installed", lambda: release_all("1"))
measure("updated", lambda: release_all("2"))
measure("at rest", lambda: time.sleep(30))
