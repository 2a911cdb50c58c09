"""Wrong wall clocks. They need cc, and a swell that is linked with the C library dynamically."""
import struct
import time
from pathlib import Path

from harness.checks import run
from harness.machines import NetworkMachine

# More than a run lasts, so that a time shows by which clock it was taken.
SKEWS_S = {"ahead": 6 * 3600, "behind": -6 * 3600}
BEGAN = time.time()


def install(machine: NetworkMachine) -> None:
    """Must be called before its first boot."""
    source = Path(__file__).with_name("clocks.c")
    run("cc", "-O2", "-Wall", "-shared", "-fPIC", "-o", machine.files / "clock.so", source, "-ldl")
    (machine.files / "clock").write_bytes(bytes(8))
    inside = machine.files_inside
    machine.set_variables({"LD_PRELOAD": f"{inside}/clock.so", "SOAK_CLOCK": f"{inside}/clock"})


def shift(machine: NetworkMachine, ahead_s: int) -> None:
    clock = machine.files / "clock"
    assert clock.exists(), "clocks can be wrong only with --only state"
    # Agents have the file mapped, so it must never be shortened.
    with clock.open("r+b") as file:
        file.write(struct.pack("q", ahead_s))


def true_time(unix_ms: int) -> float | None:
    """When an agent took this time. None if no machine's clock can have shown it yet."""
    candidates = [unix_ms / 1000 - ahead_s for ahead_s in (0, *SKEWS_S.values())]
    return next((one for one in candidates if BEGAN <= one <= time.time()), None)
