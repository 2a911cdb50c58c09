"""What becomes of a release after it is done."""

import time
from dataclasses import dataclass

from default_fleet import DEPLOY_PATIENCE_S, DefaultFleet
from harness.checks import Json
from harness.waiting import poll
from visitors import Visitors

# No bad version may stand after so many requests to each machine.
REQUESTS_ENOUGH = 300
# The jury has this long after the last machine's verdict.
RECALL_PATIENCE_S = 30
# It is longer than a fault must last for the watch to act on it.
GOOD_WATCH_S = 90
PAUSE_S = 2


def watch_of(vote: Json) -> str:
    return str(vote.get("trial", {}).get("watch", "off"))


def has_decided(vote: Json) -> bool:
    if watch_of(vote) == "went_back":
        return bool(vote["state"] == {"failed": "recovered"})
    return watch_of(vote) in ("over", "alarm")


@dataclass
class Watch:
    fleet: DefaultFleet
    old: str
    new: str

    def is_kept(self) -> bool:
        """Whether the program has a watch at all."""
        release = self.fleet.release(self.new)
        return "watch" in release or self.is_recalled()

    def is_recalled(self) -> bool:
        return self.fleet.ending(self.new) == "stopped"

    def follow_bad(self, visitors: Visitors, gap_s: float) -> str:
        """Returns the ending, once it is recalled, or every machine has had enough requests and has decided."""
        before = visitors.requests.copy()
        deadline = time.monotonic() + REQUESTS_ENOUGH * gap_s + DEPLOY_PATIENCE_S
        while not self.is_recalled():
            fewest = min(visitors.requests[port] - before[port] for port in self.fleet.web_ports())
            if fewest >= REQUESTS_ENOUGH and all(map(has_decided, self.fleet.release(self.new)["votes"])):
                break
            if time.monotonic() > deadline:
                return "undecided"
            time.sleep(PAUSE_S)
        if poll(RECALL_PATIENCE_S, self.is_recalled, PAUSE_S):
            return self.finish_recall()
        return "went back" if self.old in self.fleet.versions() else "done"

    def follow_good(self) -> str:
        if self.is_kept():
            poll(GOOD_WATCH_S, self.is_recalled, PAUSE_S)
        return self.settle()

    def settle(self) -> str:
        """Returns the ending of a good release. A machine that has gone back has time to return."""
        poll(DEPLOY_PATIENCE_S, lambda: self.is_recalled() or self.fleet.all_run(self.new), PAUSE_S)
        if self.is_recalled():
            return self.finish_recall()
        return "done" if self.fleet.all_run(self.new) else "went back"

    def finish_recall(self) -> str:
        is_complete = poll(DEPLOY_PATIENCE_S, lambda: self.fleet.all_run(self.old))
        return "recalled" if is_complete else "recalled in part"
