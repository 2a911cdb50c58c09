"""The rows and columns of the table."""

from dataclasses import dataclass


@dataclass
class Story:
    """`old` and `new` are modes of `shop.py`."""

    is_good: bool
    new: str = "sound"
    old: str = "sound"
    start_s: int = 0
    outage_s: int = 0
    # Its fault may begin only after a trial has ended.
    is_late: bool = False
    # A further kind of request, which comes once for `others_gap` of the visitors'.
    others: str = ""
    others_gap: float = 1


@dataclass
class Site:
    machines: int
    # Between two requests to one machine.
    gap_s: float
    # How long the old version serves before the update.
    history_s: int
    # With a volume, so that its versions cannot overlap.
    is_container: bool = False

    @property
    def is_quiet(self) -> bool:
        return self.gap_s >= 1


@dataclass
class Result:
    # Besides those of a rollout: held, recalled, recalled in part, went back, undecided.
    ending: str
    # Those that have run the new version.
    machines: int
    # Those that end on the old version.
    on_old: int
    # Until the rollout has ended.
    seconds: int
    # The longest that a machine took to go back.
    live_s: int
    after_outage_s: int | None
    failed_requests: int
    # The visitors came this many times as often once the rollout was done.
    haste: float


BAD_MODES = [
    "crashes",
    "500 for all",
    "500 for a tenth",
    "500 for one path",
    "500 for POST",
    "hangs",
    "cut bodies",
    "404",
    "401",
    "redirect loop",
    "ten times slower",
]
STORIES = {mode: Story(is_good=False, new=mode) for mode in BAD_MODES} | {
    "500 for a third, 20 s to start": Story(is_good=False, new="500 for a third", start_s=20),
    "crashes every 45 s": Story(is_good=False, new="crashes every 45 s", is_late=True),
    "500 for all after 30 s": Story(is_good=False, new="500 for all after 30 s", is_late=True),
    "outage of 10 s": Story(is_good=True, outage_s=10),
    "outage of 80 s": Story(is_good=True, outage_s=80),
    "outage of 600 s": Story(is_good=True, outage_s=600),
    "long polls": Story(is_good=True, others="GET /poll", others_gap=5),
    "bots cause 3 % errors": Story(is_good=True, others="GET /wp-login.php", others_gap=32),
    "cold start": Story(is_good=True, new="cold start"),
    "from 33 % to 3 % errors": Story(is_good=True, old="500 for a third", new="500 for 3 %"),
}
SITES = {
    "1 busy": Site(machines=1, gap_s=0.05, history_s=30),
    "1 quiet": Site(machines=1, gap_s=4, history_s=120),
    "3 busy": Site(machines=3, gap_s=0.05, history_s=30),
    "3 quiet": Site(machines=3, gap_s=4, history_s=120),
    "container": Site(machines=1, gap_s=0.05, history_s=30, is_container=True),
}
