"""What the agents have spent, and what they are doing, in a few words."""
import statistics
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass

from harness.checks import Json, number_after
from members import find_rollout


@dataclass
class Usage:
    """An agent's counters at a moment, or their rise over a time. Bytes are without encryption and packet headers."""

    seconds: float
    sent: int
    received: int
    links: int

    def since(self, before: "Usage") -> "Usage":
        return Usage(
            self.seconds - before.seconds, self.sent - before.sent, self.received - before.received, self.links
        )


def spread(numbers: Iterable[float]) -> str:
    ordered = sorted(numbers)
    if not ordered:
        return "-"
    return f"{ordered[0]:.0f}/{statistics.median(ordered):.0f}/{ordered[-1]:.0f}"


def counted(things: Iterable[object]) -> str:
    return ", ".join(f"{count} {thing}" for thing, count in Counter(map(str, things)).most_common(6)) or "none"


def loopback_bytes() -> int:
    return number_after(" lo:", "/proc/net/dev")


def free_memory_mib() -> int:
    return number_after("MemAvailable:", "/proc/meminfo") // 1024


def describe_links(statuses: list[Json]) -> str:
    parts = [f"{len(statuses)} sampled"]
    for name in ("links", "links_refused", "links_evicted", "frames_dropped"):
        numbers = [status["counters"].get(name, 0) for status in statuses]
        if name == "links" or any(numbers):
            parts.append(f"{name} {spread(numbers)}")
    notices = [notice["kind"] for status in statuses for notice in status["swarm"].get("notices", [])]
    if notices:
        parts.append(f"notices: {counted(notices)}")
    return ", ".join(parts)


def describe_rollout(statuses: list[Json], version: str) -> str:
    rollouts = [rollout for status in statuses if (rollout := find_rollout(status, version))]
    return (
        f"{len(rollouts)} know it, open {spread(rollout['open'] for rollout in rollouts)}, "
        f"stages: {counted(rollout['my_stage'] for rollout in rollouts)}"
    )


def describe_count(rollout: Json) -> str:
    tally = ", ".join(f"{name} {count}" for name, count in rollout["tally"].items() if count)
    return (
        f"term {rollout['term']}, open {rollout['open']} of {rollout['targets']}, hold {rollout['hold']}; {tally}; "
        f"votes: {counted(vote['state'] for vote in rollout['votes'])}"
    )
