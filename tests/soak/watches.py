"""What the watch over a done release may do: take a machine back, raise an alarm, or have the release recalled."""
from harness.checks import Json
from harness.machines import NetworkMachine
from operations import MODES_SEEN_IN_REQUESTS
from soak_fleet import SoakFleet


class Watches:
    def __init__(self, fleet: SoakFleet) -> None:
        self.fleet = fleet
        self.recalled: set[str] = set()
        self._reported: set[tuple[str, str]] = set()

    def follow(self, machine: NetworkMachine, node: Json) -> None:
        """Takes the core's part of the machine's status."""
        for rollout in node["rollouts"]:
            if rollout.get("is_recalled"):
                self._follow_recall(rollout)
            for vote in rollout["votes"]:
                if "watch" in rollout and vote["node"] == node["node"]:
                    self._follow_vote(machine, rollout, vote)

    def explains(self, item: Json) -> bool:
        """Whether this item of the status is a recall or an alarm, which outlast their causes."""
        return item["kind"] == "worse" or item.get("rollout") in self.recalled

    def _follow_recall(self, rollout: Json) -> None:
        if rollout["rollout"] in self.recalled:
            return
        self.recalled.add(rollout["rollout"])
        self._report("release is recalled", rollout, str(rollout["stopped_why"]))
        # The release before may have had others.
        if rollout["component"] == "api":
            self.fleet.replicas = None
        if rollout["component"].startswith("jobs"):
            self.fleet.variable = None

    def _follow_vote(self, machine: NetworkMachine, rollout: Json, vote: Json) -> None:
        watch = vote.get("trial", {}).get("watch")
        if watch == "alarm":
            self._report("watch raises an alarm", rollout, f"{machine.name}: {vote['note']}")
        if watch == "went_back" and vote["state"] == {"failed": "recovered"}:
            self._report("machine stays back", rollout, f"{machine.name}: {vote['note']}")
            # Only an operator makes it try again.
            self.fleet.call("component", "start", rollout["component"], "--machine", machine.name)

    def _report(self, kind: str, rollout: Json, details: str) -> None:
        if (kind, rollout["rollout"]) in self._reported:
            return
        self._reported.add((kind, rollout["rollout"]))
        # A version is named after its mode.
        is_bad = rollout["version"].endswith(MODES_SEEN_IN_REQUESTS)
        group = "violation" if self.fleet.round.is_calm() and not is_bad else "note"
        self.fleet.report(group, kind, f"{rollout['component']} {rollout['version']}: {details}")
