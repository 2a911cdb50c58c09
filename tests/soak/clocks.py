"""Wrong wall clocks. They need cc, and a swell that is linked with the C library dynamically."""
import struct
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

# More than a run lasts, so that a time shows by which clock it was taken.
SKEWS_S = {"ahead": 6 * 3600, "behind": -6 * 3600}
BEGAN = time.time()


@dataclass
class Clock:
    """One machine's. Its files are in a directory that the machine sees under another name."""

    outside: Path
    inside: str

    def install(self) -> None:
        source = Path(__file__).with_name("clocks.c")
        command = ["cc", "-O2", "-Wall", "-shared", "-fPIC", "-o", self.outside / "clock.so", source, "-ldl"]
        subprocess.run(command, check=True)
        (self.outside / "clock").write_bytes(bytes(8))

    def variables(self) -> dict[str, str]:
        return {"LD_PRELOAD": f"{self.inside}/clock.so", "SOAK_CLOCK": f"{self.inside}/clock"}

    def shift(self, ahead_s: int) -> None:
        # Agents have the file mapped, so it must never be shortened.
        with open(self.outside / "clock", "r+b") as file:
            file.write(struct.pack("q", ahead_s))


def true_time(unix_ms: int) -> float | None:
    """When an agent took this time. None if no machine's clock can have shown it yet."""
    candidates = [unix_ms / 1000 - ahead_s for ahead_s in (0, *SKEWS_S.values())]
    return next((one for one in candidates if BEGAN <= one <= time.time()), None)
