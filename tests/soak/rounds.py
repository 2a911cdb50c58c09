"""Draws the steps of a round: operations on up to three parts of the fleet, and up to three faults."""
from random import Random

from fleet import FAULTS, Fleet

EVERYTHING = "0:deploy:web:both 0:deploy:api:good 0:deploy:cron:good 0:deploy:jobs:good 0:deploy:notes:good"
# With the weights by which they are drawn.
PARTS = {"web": 4, "api": 2, "cron": 2, "jobs": 3, "notes": 3, "fleet": 1}


def draw(dice: Random, fleet: Fleet) -> str:
    members = sorted(fleet.machines)
    parts = dice.sample(list(PARTS), dice.choice([1, 2, 2, 3]), counts=list(PARTS.values()))
    steps = []
    for part in parts:
        second = dice.randrange(6)
        choices = of_fleet(dice, members, fleet.drained) if part == "fleet" else of_component(dice, members, part)
        operation = dice.choice(choices)
        steps.append(f"{second}:{operation}")
        if operation.startswith("deploy") and dice.random() < 0.2:
            how = dice.choice(["pause", "abort"])
            steps.append(f"{second + dice.randrange(2, 10)}:steer:{part}:{how}:{dice.randrange(1, 15)}")
    for kind in dice.choices(list(FAULTS), list(FAULTS.values()), k=dice.choice([0, 1, 1, 2, 2, 3])):
        hit = members if kind == "blackout" else dice.sample(members, 2 if kind == "split" else 1)
        seconds = dice.choice([1, 3, 8, 15, 30, 45])
        steps.append(f"{dice.randrange(14)}:{kind}:{','.join(map(str, hit))}:{seconds}")
    return " ".join(steps)


def of_component(dice: Random, members: list[int], name: str) -> list[str]:
    modes = ["good", "good", "good", "crash", "errors"]
    others = [f"rollback:{name}", f"rollback:{name}", f"remove:{name}", f"overtake:{name}:{dice.randrange(8)}"]
    if name == "web":
        modes += ["both", "both", "migrate", "migrate", "badmigrate", "refuses", "hangs"]
        where = dice.choice(["all", f"m{dice.choice(members)}"])
        others += ["setting:good", "setting:secret", "setting:bad", "rollback:site", f"restart:web:{where}"]
    if name == "jobs":
        # Its task is due in every minute of the test.
        others.remove("remove:jobs")
        modes += ["noworker", "badworker"]
        others += ["variable:plain", "variable:secret", "variable:bad", "restart:jobs:all"]
        others += [f"console:{dice.choice(members)}"] * 3
    if name == "notes":
        # Its state must be there for every export.
        others.remove("remove:notes")
        some = dice.choice(members)
        others += [f"export:{some}:present", f"export:{some}:scheduled", f"fill:{some}"] * 3
    return [f"deploy:{name}:{mode}" for mode in modes] + others


def of_fleet(dice: Random, members: list[int], drained: set[int]) -> list[str]:
    some = dice.choice(members)
    resize = "add" if len(members) < dice.choice([5, 6]) else f"retire:{some}"
    drain = f"lift:{min(drained)}" if drained else f"drain:{some}"
    return [f"scale:{dice.choice([2, 3])}", resize, drain, drain]
