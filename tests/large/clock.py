"""The fleet's clock. Slowing it gives the agents more processor time in each of their seconds."""
import mmap
import os
import threading
import time
from pathlib import Path
from typing import NamedTuple

from harness.checks import run
from harness.waiting import Clock

# There is room for two days of changes.
TABLE_BYTES = 32 << 20
FACTOR_STEP = 1.25
REVIEW_SECONDS = 0.15
SAMPLES_PER_REVIEW = 3
# With fewer threads that could run, the clock gets faster.
QUEUE_PER_PROCESSOR = 6
# A change is published this long before it applies, so that all programs agree on the time.
NOTICE_NANOSECONDS = 50_000_000


class Stretch(NamedTuple):
    """The layout is that of clock.c."""

    real: int
    shown: int
    percent: int

    def shown_at(self, real: int) -> int:
        return self.shown + (real - self.real) * 100 // self.percent


class Load:
    def __init__(self) -> None:
        self._ticks = self._read()

    @staticmethod
    def _read() -> list[int]:
        return [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]

    def take(self) -> float:
        """Returns how busy the host was since the last call."""
        before = self._ticks
        self._ticks = self._read()
        spent = [new - old for new, old in zip(self._ticks, before)]
        _user, _nice, _system, idle, waiting, *_others = spent
        return 1 - (idle + waiting) / max(1, sum(spent))


def has_lasting_queue() -> bool:
    """Watches the host's threads for the time of one review. The short burst of timers that fire together is none."""
    queues = []
    for _ in range(SAMPLES_PER_REVIEW):
        time.sleep(REVIEW_SECONDS / SAMPLES_PER_REVIEW)
        runnable, _existing = Path("/proc/loadavg").read_text().split()[3].split("/")
        queues.append(int(runnable))
    return min(queues) > QUEUE_PER_PROCESSOR * (os.cpu_count() or 1)


class SlowClock(Clock):
    """Runs between `least` and `most` times slower than the real one, as fast as the processors can follow."""

    def __init__(self, least: float, most: float) -> None:
        self.factor = most
        self.environment: dict[str, str] = {}
        self._began = time.monotonic_ns()
        self._stretch = Stretch(self._began, self._began, 100)
        if most == 1:
            return

        library = Path("clock.so").absolute()
        source = Path(__file__).with_suffix(".c")
        run("cc", "-O2", "-Wall", "-shared", "-fPIC", "-o", library, source, "-ldl")
        table = Path("clock").absolute()
        with table.open("w+b") as file:
            file.truncate(TABLE_BYTES)
            self._table = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        self._table[1] = time.time_ns() - time.monotonic_ns()
        self._set_factor(most)
        self.environment = {"LD_PRELOAD": str(library), "SLOW_CLOCK": str(table)}
        if least < most:
            threading.Thread(target=self._follow_load, args=(least, most), daemon=True).start()

    def now(self) -> float:
        return (self._stretch.shown_at(time.monotonic_ns()) - self._began) / 1e9

    def sleep(self, seconds: float) -> None:
        end = self.now() + seconds
        while self.now() < end:
            time.sleep(0.1)

    def _set_factor(self, factor: float) -> None:
        self.factor = factor
        real = time.monotonic_ns() + NOTICE_NANOSECONDS
        self._stretch = Stretch(real, self._stretch.shown_at(real), round(100 * factor))
        for index, number in enumerate(self._stretch, start=2 + 3 * self._table[0]):
            self._table[index] = number
        self._table[0] += 1

    def _follow_load(self, least: float, most: float) -> None:
        """Goes by the queue for the processors. That they are busy says little: a compiler alone keeps them so."""
        # This thread must not stand in the queue that it watches.
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), -15)
        while True:
            if has_lasting_queue():
                self._set_factor(min(most, self.factor * FACTOR_STEP))
            else:
                self._set_factor(max(least, self.factor / FACTOR_STEP))
