#!/usr/bin/env -S python3 -B
"""Updates a language model under real servers, on two agents with default settings and what `swell init` writes.

    tests/models/run.py target/debug/swell
    tests/models/run.py target/debug/swell --servers ollama --fleets quiet --steps garbage,fine-tune

Needs root, iproute2, Prometheus, and the servers and weights that `.ci/nightly models` keeps. Exits with 1 if a bad
model gets beyond the first machine, if the fine-tune is not done or costs a stream, or if the dashboard stays empty.
"""

import argparse
import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import dashboard
from harness.checks import run, shell
from harness.clients import ask, load
from harness.network import enter_namespaces, in_namespaces
from harness.waiting import poll
from judging.default_fleet import METRICS_BASE, WEB_BASE, DefaultFleet

HERE = Path(__file__).resolve().parent
SERVERS = ["llama.cpp", "ollama"]
FLEETS = ["quiet", "busy"]
STEPS = ["garbage", "truncated", "renamed", "stalling", "slower", "fine-tune"]
TOKEN_PAUSES_S = {"stalling": 86400, "slower": 2}
MACHINES = 2
# Each machine's client pauses for so long.
GAP_S = 2
# The old model serves for so long before an update.
HISTORY_S = 20
# These are exit codes of `swell deploy`.
STOPPED = 1
BAD_INPUT = 3
PROJECT = Path("web")


def replace(name: str, old: str, new: str) -> None:
    text = (PROJECT / name).read_text()
    assert old in text, f"{name} lacks {old}"
    (PROJECT / name).write_text(text.replace(old, new))


def write_project(fleet: DefaultFleet, server: str, weights: Path) -> None:
    """It keeps the server to one thread, and changes nothing else."""
    shutil.rmtree(PROJECT, ignore_errors=True)
    PROJECT.mkdir()
    shutil.copy(weights, PROJECT / "model.gguf")
    (PROJECT / ".gitignore").write_text("*.gguf\n")
    if server == "ollama":
        (PROJECT / "Modelfile").write_text("FROM ./model.gguf\nPARAMETER num_thread 1\n")
    run(fleet.program, "init", PROJECT)
    if server == "llama.cpp":
        replace("component.toml", "[environment]", '[environment]\nLLAMA_ARG_THREADS = "1"')


def add_fault(step: str, server: str, is_busy: bool) -> None:
    if step == "truncated":
        os.truncate(PROJECT / "model.gguf", 100_000_000)
    elif step == "renamed" and server == "ollama":
        replace("component.toml", "ollama-create.sh web", "ollama-create.sh other")
        if is_busy:
            # Then only the clients' requests show it.
            replace("validation.jsonl", '"web"', '"other"')
    elif step == "renamed":
        # llama.cpp answers to any name, so its file is renamed.
        (PROJECT / "model.gguf").rename(PROJECT / "other.gguf")
        replace("component.toml", 'files = ["model.gguf"', 'files = ["other.gguf"')
    elif step in TOKEN_PAUSES_S:
        shutil.copy(HERE / "hindered.py", PROJECT)
        replace("component.toml", "files = [", 'files = ["hindered.py", ')
        replace("component.toml", "run = [", f'run = ["python3", "hindered.py", "{TOKEN_PAUSES_S[step]}", ')


def streams_right_answer(machine: int) -> bool:
    messages = [{"role": "user", "content": "What is the capital of Japan?"}]
    request = {"model": "web", "messages": messages, "temperature": 0, "max_tokens": 10, "stream": True}
    _, answer = ask(("127.0.0.1", WEB_BASE + machine), "/v1/chat/completions", 120, json.dumps(request))
    return "Tokyo" in answer and answer.rstrip().endswith("[DONE]")


def update(fleet: DefaultFleet, step: str, is_busy: bool) -> bool:
    """Deploys the project, prints what became of it, and returns whether that is right."""
    clients = [partial(streams_right_answer, machine) for machine in fleet.numbers] if is_busy else []
    with load(clients, GAP_S) as streams:
        if is_busy:
            time.sleep(HISTORY_S)
        before = fleet.active_slots()
        began = time.time()
        code = fleet.try_deploy(step)
        seconds = time.time() - began
        if code == STOPPED:
            poll(120, lambda: fleet.active_slots() == before, pause_s=0.5)

    outcomes = [is_right for is_right, _ in streams]
    tried = len(fleet.live_times(began))
    if step == "fine-tune":
        is_right = code == 0 and tried == MACHINES and all(outcomes)
    elif step == "truncated" and code == BAD_INPUT:
        # The build has noticed it.
        is_right = tried == 0
    else:
        is_right = code == STOPPED and tried == 1 and fleet.active_slots() == before
    still_serves = all(streams_right_answer(machine) for machine in fleet.numbers)
    print(
        f"  {step}: exit code {code} after {seconds:.0f} s, tried on {tried}, "
        f"{outcomes.count(False)} of {len(outcomes)} streams failed, serves afterwards: {still_serves}"
    )
    return is_right and still_serves


def play(fleet: DefaultFleet, server: str, is_busy: bool, steps: list[str], weights: Path) -> None:
    write_project(fleet, server, weights / "base.gguf")
    assert fleet.try_deploy("base") == 0, Path("deploy-base").read_text()
    for step in steps:
        name = step if step in ("garbage", "fine-tune") else "base"
        write_project(fleet, server, weights / f"{name}.gguf")
        add_fault(step, server, is_busy)
        assert update(fleet, step, is_busy), Path(f"deploy-{step}").read_text()


def prepare_namespaces(server: Path) -> None:
    enter_namespaces()
    # The agents create the application's user, which is not to stay on this machine.
    Path("etc").mkdir()
    shell("mount -t tmpfs etc etc && cp -a /etc/. etc && mount --bind etc /etc")
    # That user cannot enter root's home, where the server is kept.
    Path("server").mkdir()
    run("mount", "--bind", "-o", "ro", server, "server")
    os.environ["PATH"] = f"/usr/sbin:/usr/bin:/sbin:/bin:{os.getcwd()}/server/bin"
    os.environ["HOME"] = os.getcwd()


def run_in_namespaces(server: str, kind: str) -> bool:
    folder = Path(tempfile.mkdtemp(prefix="models."))
    folder.chmod(0o755)
    print(f"{server}, {kind}: the logs are in {folder}", flush=True)
    choice = ["--servers", server, "--fleets", kind, "--inside", str(folder)]
    code = subprocess.call(in_namespaces(*sys.argv, *choice))
    for large in [folder / PROJECT, folder / ".cache", *folder.glob("m*/data")]:
        shutil.rmtree(large, ignore_errors=True)
    return code == 0


def some_of(known: list[str]) -> Callable[[str], list[str]]:
    def names(text: str) -> list[str]:
        return sorted(text.split(","), key=known.index)

    return names


def main() -> int:
    cache = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "groundswell-ci"
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("swell", type=os.path.abspath, help="the program")
    for option, known in [("--servers", SERVERS), ("--fleets", FLEETS), ("--steps", STEPS)]:
        parser.add_argument(option, type=some_of(known), default=known, help=f"some of {','.join(known)}")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        results = [run_in_namespaces(*pair) for pair in itertools.product(options.servers, options.fleets)]
        return 0 if all(results) else 1

    [server] = options.servers
    is_busy = options.fleets == ["busy"]
    prometheus = shutil.which("prometheus") or str(cache / "servers/usr/bin/prometheus")
    os.chdir(options.inside)
    prepare_namespaces(cache / server)
    fleet = DefaultFleet(options.swell, MACHINES)
    if is_busy:
        dashboard.start_prometheus(prometheus, [METRICS_BASE + machine for machine in fleet.numbers])
    play(fleet, server, is_busy, options.steps, cache / "models")
    if is_busy:
        dashboard.check()
    return 0


if __name__ == "__main__":
    sys.exit(main())
