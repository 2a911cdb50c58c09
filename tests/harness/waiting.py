"""Waiting for a condition. `look` tells whether it holds, and may return what it has found."""
import time
from collections.abc import Callable
from typing import TypeVar

from harness.checks import Failure

T = TypeVar("T")


class Clock:
    """The real one. A script that slows its fleet's clock has a subclass."""

    def now(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)


def poll(
    seconds: float,
    look: Callable[[], T | None],
    pause_s: float = 1,
    clock: Clock = Clock(),
    meanwhile: Callable[[], None] = lambda: None,
) -> T | None:
    """Returns None when the time is over. `meanwhile` is called before each pause."""
    deadline = clock.now() + seconds
    while not (found := look()):
        if clock.now() > deadline:
            return None
        meanwhile()
        clock.sleep(pause_s)
    return found


def within(seconds: float, what: str, look: Callable[[], T | None], pause_s: float = 0.5) -> T:
    """Fails when the time is over, and when `look` does."""
    if found := poll(seconds, look, pause_s):
        return found
    raise Failure(f"waited {seconds} s in vain for {what}")


def eventually(what: str, look: Callable[[], T | None], seconds: float = 120) -> T:
    """A failure of `look` only means that it is too early."""
    why = ""

    def look_leniently() -> T | None:
        nonlocal why
        try:
            return look()
        except Failure as failure:
            why = f": {failure}"
            return None

    if found := poll(seconds, look_leniently, pause_s=0.2):
        return found
    raise Failure(f"waited {seconds} s in vain for {what}{why}")
