"""Namespaces that end with a script. They need root. Bridges and cables are in network.sh."""
import os
import socket
import sys

from harness.checks import run

# The shell is the first process of the namespace, and reaps orphans. All others end with it.
OWN_PROCESSES = ["--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-c", '"$@"; exit $?', "sh"]
MARK = "SWELL_TEST_HAS_NAMESPACES"


def in_namespaces(script: str, *arguments: str) -> list[str]:
    """Returns the command that runs a Python script with a network, mounts and processes of its own."""
    unshare = ["env", f"{MARK}=1", "unshare", "--net", "--mount", "--ipc", *OWN_PROCESSES]
    return [*unshare, sys.executable, "-Bu", os.path.abspath(script), *arguments]


def has_namespaces() -> bool:
    return MARK in os.environ


def enter_namespaces() -> None:
    """Starts this script again inside them, unless that has happened, and brings up their loopback."""
    if not has_namespaces():
        os.execvp("env", in_namespaces(*sys.argv))
    run("ip", "link", "set", "lo", "up")


def hide(*folders: str) -> None:
    """Mounts empty folders over these. Without /run, agents cannot find the host's systemd."""
    assert has_namespaces(), "it would change the host"
    for folder in folders:
        run("mount", "--mkdir", "-t", "tmpfs", "none", folder)


def free_udp_port() -> int:
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])
