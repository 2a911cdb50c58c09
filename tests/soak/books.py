"""The books of db: every write that it has acknowledged, and what became of it. Nothing here asks the fleet."""
import itertools
from collections import Counter, defaultdict
from dataclasses import dataclass

PRESENT, SET_ASIDE, UNDONE, TOLD, LOST = "present", "set aside", "undone", "in told windows", "lost"
# A copy's time may be taken a little after the instant whose files it has.
SLACK_S = 2
# A busy host may keep a client waiting for so long. A lease lasts twice as long.
PAUSE_MAX_S = 10


@dataclass(frozen=True)
class Write:
    number: int
    machine: int
    # Tells the processes of the service apart.
    life: str
    sent: float
    answered: float


@dataclass
class Window:
    """The writes that went with a machine's disk."""

    until: float
    # The time of the copy that the operator was given. Until then, no loss is excused.
    since: float | None = None
    # Copies were being made on schedule when the disk went.
    was_healthy: bool = False

    def covers(self, write: Write) -> bool:
        return self.since is not None and write.answered >= self.since - SLACK_S and write.sent <= self.until


def describe(writes: list[Write]) -> str:
    machines = sorted({write.machine for write in writes})
    return f"{len(writes)} from number {writes[0].number} to {writes[-1].number}, acknowledged by {machines}"


def overlaps(writes: list[Write]) -> list[tuple[Write, Write]]:
    """Pairs of writes of two machines, each sent after the other's process had acknowledged one."""
    lives: dict[str, list[Write]] = defaultdict(list)
    for write in writes:
        lives[write.life].append(write)
    return [
        (one[-1], other[-1])
        for one in lives.values()
        for other in lives.values()
        if one[0].machine < other[0].machine and one[-1].sent > other[0].answered and other[-1].sent > one[0].answered
    ]


def longest_pause_s(writes: list[Write], since: float, until: float) -> float:
    times = [since, *(write.answered for write in writes if since < write.answered < until), until]
    return max(later - earlier for earlier, later in itertools.pairwise(times))


class Books:
    def __init__(self) -> None:
        # Clients append to it at any time, so a check works on a copy that it makes before it reads the database.
        self.writes: list[Write] = []
        # Of the writes that were once found absent.
        self.fates: dict[int, str] = {}
        # These three count only until the books are closed. A snapshot also has writes that are still present, and must
        # not excuse their later loss.
        self.set_aside: set[int] = set()
        self.undone: set[int] = set()
        self.windows: list[Window] = []
        self._totals: Counter[str] = Counter()

    def fate_of(self, write: Write, present: set[int]) -> str:
        if write.number in present:
            return PRESENT
        if write.number in self.fates:
            return self.fates[write.number]
        if write.number in self.undone:
            return UNDONE
        if write.number in self.set_aside:
            return SET_ASIDE
        return TOLD if any(window.covers(write) for window in self.windows) else LOST

    def newly(self, fate: str, writes: list[Write], present: set[int]) -> list[Write]:
        """The writes that have met this fate since the books were closed."""
        return [one for one in writes if one.number not in self.fates and self.fate_of(one, present) == fate]

    def undo(self, writes: list[Write], present: set[int]) -> list[Write]:
        """Returns the writes that a restore has just taken away. They must stay away, whatever befalls its machine."""
        undone = self.newly(LOST, writes, present)
        self.undone |= {write.number for write in undone}
        return undone

    def close(self, writes: list[Write], present: set[int]) -> None:
        fates = {write.number: self.fate_of(write, present) for write in writes}
        self.fates |= {number: fate for number, fate in fates.items() if fate != PRESENT}
        self._totals = Counter(fates.values())
        self.set_aside.clear()
        self.undone.clear()
        self.windows.clear()

    def totals(self) -> str:
        """As of the last closing."""
        checked = self._totals.total()
        parts = [f"{self._totals[fate]} {fate}" for fate in (PRESENT, SET_ASIDE, UNDONE, TOLD, LOST)]
        return f"{len(self.writes)} acknowledged: {', '.join(parts)}, {len(self.writes) - checked} after the last check"
