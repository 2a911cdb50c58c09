"""The end of a soak: all machines and the fleet's folder are lost, and a backup brings everything back.

Nothing is waited for after `swell fleet restore`, since its exit code says that every application serves.
"""
import json
import shutil
import time
from collections.abc import Callable
from pathlib import Path

from books import SLACK_S
from harness.checks import say
from harness.clients import Answer
from harness.waiting import poll
from operations import Operations
from soak_fleet import Round, SoakFleet, ask_front, ask_port

PATIENCE_S = 240
# By component, what reads its writes from whichever machine serves it. That returns None if none does.
Databases = dict[str, Callable[[], set[int] | None]]


def lose_and_recover(fleet: SoakFleet, operations: Operations, databases: Databases) -> None:
    fleet.round = Round(fleet.round.number + 1, [])
    say(f"ROUND {fleet.round.number}: total loss")
    deploy_applications(operations)
    answers = ask_applications(fleet)
    assert all(len(given) == 1 and min(given)[0] == 200 for given in answers.values()), f"before the loss: {answers}"
    written = {name: read() for name, read in databases.items()}
    assert all(written.values()), "a database is down or empty before the loss"
    if not back_up(fleet, list(databases)):
        return

    pairs = lose_everything(fleet, operations)
    if not restore(fleet, pairs):
        return

    for name, given in ask_applications(fleet).items():
        if given != answers[name]:
            fleet.report("violation", "application is not restored", f"{name}: {given} instead of {answers[name]}")
    for name, read in databases.items():
        present = read()
        if present is None:
            fleet.report("violation", "application is not restored", f"{name} does not answer")
        elif missing := (written[name] or set()) - present:
            fleet.report("violation", "writes are not restored", f"{name} lacks {len(missing)}")
    fleet.counts["completed"]["total loss"] += 1


def deploy_applications(operations: Operations) -> None:
    """They have settings, a secret, a secret variable, a worker, and a certificate that is older than its site."""
    operations.deploy("web", "both")
    operations.deploy("jobs", "good")
    operations.variable("secret")
    operations.deploy("api", "good")
    operations.deploy("api", "good")
    operations.rollback("api")


def ask_applications(fleet: SoakFleet) -> dict[str, set[Answer]]:
    """Returns the different answers that the machines give."""
    answers = {name: {ask_port(one, name, "/", 15) for one in fleet.all()} for name in ("web", "jobs", "jobs-worker")}
    return answers | {"api": {ask_front(one, 15) for one in fleet.all()}}


def back_up(fleet: SoakFleet, databases: list[str]) -> bool:
    """The backup has every write that was acknowledged before this call."""
    since = time.time() + SLACK_S

    def are_copied() -> bool:
        code, output = fleet.call("snapshot", "copies", "--json")
        copies = json.loads(output)["copies"] if code == 0 else []
        # Some bear the time of a clock that was ahead.
        recent = {copy["component"] for copy in copies if since < copy["unix_ms"] / 1000 < time.time()}
        return recent >= set(databases)

    if not poll(PATIENCE_S, are_copied, pause_s=5):
        fleet.report("violation", "database has no copy", str(databases))
        return False
    return fleet.must("fleet", "backup", "backup")


def lose_everything(fleet: SoakFleet, operations: Operations) -> dict[str, str]:
    """Only the keys and the backup remain. Returns the name of each lost machine's heir."""
    lost = fleet.all()
    fleet.machines.clear()
    for machine in lost:
        machine.cut_power()
    Path("fleet").rename("lost-fleet")

    fleet.swell("fleet", "restore", "backup")
    shutil.copytree("lost-fleet/keys", "fleet/keys", dirs_exist_ok=True)
    fleet.token = fleet.new_token("--peer", f"10.88.0.{fleet.last_number + 1}", "--machines", len(lost))
    return {machine.name: operations.plug_in().name for machine in lost}


def restore(fleet: SoakFleet, pairs: dict[str, str]) -> bool:
    via = fleet.all()[0]

    def have_all_asked() -> bool:
        waiting = fleet.call("fleet", "admit", "--json", via=via)[1]
        return all(f'"{heir}"' in waiting for heir in pairs.values())

    assert poll(PATIENCE_S, have_all_asked, pause_s=2), "the new machines have not asked to join"
    options = [f"--pair={lost}={heir}" for lost, heir in pairs.items()]
    return fleet.must("fleet", "restore", "backup", "--yes", *options, via=via)
