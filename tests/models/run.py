#!/usr/bin/env -S python3 -B
"""Updates a language model under real servers, on two agents with default settings and what `swell init` writes.

    tests/models/run.py target/debug/swell
    tests/models/run.py target/debug/swell --servers ollama --fleets quiet --steps garbage,fine-tune

Needs root, iproute2, Prometheus, and the servers and weights that `.ci/nightly models` keeps. Exits with 1 if a bad
model gets beyond the first machine, if the fine-tune is not done or costs a stream, or if the dashboard stays empty.
"""

import argparse
import asyncio
import http.client
import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import dashboard

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "judging"))
from stories import Site  # noqa: E402
from story import METRICS_BASE, Fleet  # noqa: E402

SERVERS = ["llama.cpp", "ollama"]
FLEETS = ["quiet", "busy"]
STEPS = ["garbage", "truncated", "renamed", "stalling", "slower", "fine-tune"]
TOKEN_PAUSES_S = {"stalling": 86400, "slower": 2}
SITE = Site(machines=2, gap_s=2, history_s=20)
# These are exit codes of `swell deploy`.
STOPPED = 1
BAD_INPUT = 3
PROJECT = Path("web")


def replace(name: str, old: str, new: str) -> None:
    text = (PROJECT / name).read_text()
    assert old in text, f"{name} lacks {old}"
    (PROJECT / name).write_text(text.replace(old, new))


def write_project(fleet: Fleet, server: str, weights: Path) -> None:
    """It keeps the server to one thread, and changes nothing else."""
    shutil.rmtree(PROJECT, ignore_errors=True)
    PROJECT.mkdir()
    shutil.copy(weights, PROJECT / "model.gguf")
    (PROJECT / ".gitignore").write_text("*.gguf\n")
    if server == "ollama":
        (PROJECT / "Modelfile").write_text("FROM ./model.gguf\nPARAMETER num_thread 1\n")
    fleet.output("init", str(PROJECT))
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
    connection = http.client.HTTPConnection("127.0.0.1", 8000 + machine, timeout=120)
    try:
        connection.request("POST", "/v1/chat/completions", json.dumps(request), {"Content-Type": "application/json"})
        answer = connection.getresponse().read()
        return b"Tokyo" in answer and answer.rstrip().endswith(b"[DONE]")
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


async def keep_asking(machine: int, outcomes: list[bool], is_over: asyncio.Event) -> None:
    while not is_over.is_set():
        outcomes.append(await asyncio.to_thread(streams_right_answer, machine))
        await asyncio.sleep(SITE.gap_s)


async def update(fleet: Fleet, step: str, is_busy: bool) -> bool:
    """Deploys the project, prints what became of it, and returns whether that is right."""
    outcomes: list[bool] = []
    is_over = asyncio.Event()
    clients = []
    if is_busy:
        clients = [asyncio.create_task(keep_asking(machine, outcomes, is_over)) for machine in fleet.numbers]
        await asyncio.sleep(SITE.history_s)
    before = fleet.active_slots()
    began = time.time()
    code = await fleet.deploy(step)
    seconds = time.time() - began
    while code == STOPPED and fleet.active_slots() != before and time.time() < began + seconds + 120:
        await asyncio.sleep(0.5)
    is_over.set()
    await asyncio.gather(*clients)

    tried = sum(fleet.live_s(machine, began) is not None for machine in fleet.numbers)
    if step == "fine-tune":
        is_right = code == 0 and tried == SITE.machines and all(outcomes)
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


async def play(fleet: Fleet, server: str, is_busy: bool, steps: list[str], weights: Path) -> None:
    write_project(fleet, server, weights / "base.gguf")
    assert await fleet.deploy("base") == 0, Path("deploy-base").read_text()
    for step in steps:
        name = step if step in ("garbage", "fine-tune") else "base"
        write_project(fleet, server, weights / f"{name}.gguf")
        add_fault(step, server, is_busy)
        assert await update(fleet, step, is_busy), Path(f"deploy-{step}").read_text()


def prepare_namespaces(server: Path) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # The agents create the application's user, which is not to stay on this machine.
    Path("etc").mkdir()
    subprocess.run("mount -t tmpfs etc etc && cp -a /etc/. etc && mount --bind etc /etc", shell=True, check=True)
    # That user cannot enter root's home, where the server is kept.
    Path("server").mkdir()
    subprocess.run(["mount", "--bind", "-o", "ro", server, "server"], check=True)
    os.environ["PATH"] = f"/usr/sbin:/usr/bin:/sbin:/bin:{os.getcwd()}/server/bin"
    os.environ["HOME"] = os.getcwd()


def run_in_namespaces(server: str, kind: str) -> bool:
    folder = Path(tempfile.mkdtemp(prefix="models."))
    folder.chmod(0o755)
    print(f"{server}, {kind}: the logs are in {folder}", flush=True)
    # The shell is their first process, and reaps orphans.
    unshare = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-c", '"$@"; exit $?', "sh"]
    choice = ["--servers", server, "--fleets", kind, "--inside", folder]
    code = subprocess.call([*unshare, sys.executable, "-Bu", *sys.argv, *choice])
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
    # Its processes end with the namespaces.
    fleet = Fleet(options.swell, SITE)
    fleet.start()
    if is_busy:
        dashboard.start_prometheus(prometheus, [METRICS_BASE + machine for machine in fleet.numbers])
    asyncio.run(play(fleet, server, is_busy, options.steps, cache / "models"))
    if is_busy:
        dashboard.check()
    return 0


if __name__ == "__main__":
    sys.exit(main())
