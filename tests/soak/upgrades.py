"""Upgrades of one package on machines with systemd, from a repository in the folder that they share."""
import hashlib
import re
from pathlib import Path

from harness.checks import Json, run
from harness.machines import NetworkMachine
from soak_fleet import SoakFleet

PACKAGE = "tool"
MIRROR = Path("shared/mirror")


def publish(version: int) -> Path:
    """Returns the package's file. Older versions stay, for machines that catch up."""
    control = f"Package: {PACKAGE}\nVersion: {version}\nArchitecture: all\n"
    control += "Maintainer: Test <test@soak.test>\nDescription: for a test\n"
    Path("package/DEBIAN").mkdir(parents=True, exist_ok=True)
    Path("package/DEBIAN/control").write_text(control)
    # The pause lets some faults hit dpkg at work.
    script = Path("package/DEBIAN/postinst")
    script.write_text("#!/bin/sh\nsleep 2\n")
    script.chmod(0o755)
    MIRROR.mkdir(exist_ok=True)
    file = MIRROR / f"{PACKAGE}_{version}_all.deb"
    run("dpkg-deb", "--build", "package", file)

    content = file.read_bytes()
    entry = f"{control}Filename: ./{file.name}\nSize: {len(content)}\nSHA256: {hashlib.sha256(content).hexdigest()}\n\n"
    with (MIRROR / "Packages").open("a") as index:
        index.write(entry)
    return file


def prepare(root: Path) -> None:
    """Gives a new machine the first version, and no other repository."""
    first = MIRROR / f"{PACKAGE}_0_all.deb"
    if not first.exists():
        publish(0)
    (root / "etc/apt/sources.list").write_text(f"deb [trusted=yes] file:{MIRROR.absolute()} ./\n")
    run("dpkg", "--root", root, "--install", first)


def troubles(fleet: SoakFleet, done: Json) -> dict[str, str]:
    """`done` is the newest upgrade that has completed, if there is one."""
    signed = int(re.findall(rf"{PACKAGE} (\d+)", done["note"])[0]) if done else 0
    found = {}
    for machine in fleet.all():
        state, version = installed_on(machine)
        if state != "installed":
            found["dpkg is unfinished"] = f"{machine.name}: {PACKAGE} is {state}"
        elif version < signed:
            found["upgrade is missing"] = f"{machine.name} has {version}, and {signed} was signed"
    return found


def installed_on(machine: NetworkMachine) -> tuple[str, int]:
    command = ["dpkg-query", "--admindir", f"{machine.name}/root/var/lib/dpkg", "--show", "--showformat"]
    state, version = run(*command, "${db:Status-Status} ${Version}", PACKAGE).split()
    return state, int(version)
