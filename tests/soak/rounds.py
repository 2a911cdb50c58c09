"""Draws the steps of a round: operations on up to three parts of the fleet or one on db, and up to three faults."""
from random import Random

from soak_fleet import SoakFleet

DATABASE = "0:deploy:db:good"
OTHERS = "0:deploy:web:both " + " ".join(f"0:deploy:{name}:good" for name in ("api", "cron", "jobs", "notes", "model"))
DATABASE_SHARE = 0.25
# An upgrade takes as long as several other rounds.
UPGRADE_SHARE = 0.1
# With the weights by which they are drawn.
PARTS = {"web": 4, "api": 2, "cron": 2, "jobs": 3, "notes": 3, "model": 4, "fleet": 1}


def everything(fleet: SoakFleet) -> str:
    return DATABASE if fleet.has_only_database else f"{OTHERS} {DATABASE}"


def draw(dice: Random, fleet: SoakFleet) -> str:
    if not fleet.has_only_database and dice.random() >= DATABASE_SHARE:
        steps = draw_operations(dice, fleet) + draw_faults(dice, fleet, favourite=None)
        if fleet.has_upgrades and dice.random() < UPGRADE_SHARE:
            # Its first machine is at work by the time of the other steps.
            delay_s = dice.randrange(5, 40)
            steps = ["0:upgrade", *(delayed(step, delay_s) for step in steps)]
        return " ".join(steps)
    operation = f"{dice.randrange(6)}:{dice.choice(of_database(dice))}"
    if not fleet.database_home:
        # A rollback may have brought a removal back.
        return DATABASE
    return " ".join([operation, *draw_faults(dice, fleet, favourite=fleet.database_home.number)])


def delayed(step: str, seconds: int) -> str:
    second, _, rest = step.partition(":")
    return f"{int(second) + seconds}:{rest}"


def draw_operations(dice: Random, fleet: SoakFleet) -> list[str]:
    members = sorted(fleet.machines)
    parts = dice.sample(list(PARTS), dice.choice([1, 2, 2, 3]), counts=list(PARTS.values()))
    steps = []
    for part in parts:
        second = dice.randrange(6)
        choices = of_fleet(dice, fleet) if part == "fleet" else of_component(dice, members, part)
        operation = dice.choice(choices)
        steps.append(f"{second}:{operation}")
        if operation.startswith("deploy") and dice.random() < 0.2:
            how = dice.choice(["pause", "abort"])
            steps.append(f"{second + dice.randrange(2, 10)}:steer:{part}:{how}:{dice.randrange(1, 15)}")
    return steps


def draw_faults(dice: Random, fleet: SoakFleet, favourite: int | None) -> list[str]:
    """Half of them hit the favourite, if there is one."""
    members = sorted(fleet.machines)
    # Some checks of db are strict only in a round without faults.
    number = dice.choice([0, 0, 1, 1, 2, 3] if favourite else [0, 1, 1, 2, 2, 3])
    steps = []
    for kind in dice.choices(list(fleet.faults), list(fleet.faults.values()), k=number):
        hit = members if kind == "blackout" else dice.sample(members, 2 if kind == "split" else 1)
        if favourite and dice.random() < 0.5 and favourite not in hit:
            hit = [favourite, *hit[1:]]
        seconds = dice.choice([1, 3, 8, 15, 30, 45])
        steps.append(f"{dice.randrange(14)}:{kind}:{','.join(map(str, hit))}:{seconds}")
    return steps


def of_database(dice: Random) -> list[str]:
    moves = ["move:1", "move:1", "move:2", "strand", "strand", "stumble", "stumble"]
    losses = ["reinstall:all", "reinstall:disk"]
    losses += [f"replace:{by}:{dice.choice(['stays', 'returns'])}" for by in ("new", "member")]
    restores = [f"restore:{dice.choice([20, 30, 60, 180])}"] * 3
    restores += [f"undo:{dice.choice([20, 30, 60])}:{by}" for by in ("new", "member")]
    releases = ["deploy:db:good", "deploy:db:crash", "deploy:db:errors", "rollback:db"]
    removals = ["revive:rollback", "revive:deploy"]
    rotations = ["rotate:same", "rotate:online", "rotate:offline"]
    return moves + losses + restores + releases + removals + rotations + ["crowd", "crowd"]


def of_component(dice: Random, members: list[int], name: str) -> list[str]:
    modes = ["good", "good", "good", "crash", "errors"]
    others = [f"rollback:{name}", f"rollback:{name}", f"remove:{name}", f"overtake:{name}:{dice.randrange(8)}"]
    if name == "web":
        modes += ["both", "both", "migrate", "migrate", "badmigrate", "refuses", "hangs", "closed", "closed", "closed"]
        where = dice.choice(["all", f"m{dice.choice(members)}"])
        others += ["setting:good", "setting:secret", "setting:bad", "rollback:site", f"restart:web:{where}"]
    if name == "jobs":
        # Its task is due in every minute of the test.
        others.remove("remove:jobs")
        modes += ["noworker", "badworker"]
        others += ["variable:plain", "variable:secret", "variable:bad", "restart:jobs:all"]
        others += [f"flush:{dice.choice(members)}"] * 2
        others += [f"console:{dice.choice(members)}"] * 3
    if name == "model":
        modes += ["new", "new", "tuned", "tuned", "garbage", "garbage"]
    if name == "notes":
        # Its state must be there for every export.
        others.remove("remove:notes")
        some = dice.choice(members)
        others += [f"export:{some}:present", f"export:{some}:scheduled", f"fill:{some}"] * 3
    return [f"deploy:{name}:{mode}" for mode in modes] + others


def of_fleet(dice: Random, fleet: SoakFleet) -> list[str]:
    members, drained = sorted(fleet.machines), fleet.drained
    # Retiring the machine of db would give its data up.
    some = dice.choice([number for number in members if fleet.machines[number] is not fleet.database_home])
    resize = "add" if len(members) < dice.choice([5, 6]) else f"retire:{some}"
    drain = f"lift:{min(drained)}" if drained else f"drain:{some}"
    return [f"scale:{dice.choice([2, 3])}", resize, drain, drain]
