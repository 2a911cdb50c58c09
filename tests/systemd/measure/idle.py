"""Measures an agent at rest, with 5 and then 50 applications that each have a host name and a health check."""
import time
from pathlib import Path

from harness.checks import number_after, shell
from installed import PLAN, fleet, status, until

SETTLING_S = 70
REST_S = 60


def join() -> None:
    fleet.swell("join", fleet.found(), "--name", "web-1")
    fleet.swell("fleet", "admit", "--all")
    Path("plan.toml").write_text(PLAN + "trial_s = 2")


def define(name: str) -> None:
    Path(name).mkdir()
    Path(name, "component.toml").write_text(f"""name = '{name}'
        user = 'swell-{name}'
        run = ['sh', '-c', 'exec python3 -m http.server $PORT --bind 127.0.0.1']
        live.http = '/'
        host = '{name}.test'
        https.authority = 'own'""")


def agent_process() -> Path:
    return Path("/proc", shell("pgrep --newest --full '^swell agent'").strip())


def sleeps_by_thread(process: Path) -> dict[Path, int]:
    return {file: number_after("\nvoluntary_ctxt_switches:", file) for file in process.glob("task/*/status")}


def ticks(process: Path) -> int:
    """Hundredths of a second, with those of the commands that it has run."""
    return sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:15]))


def is_at_rest() -> bool:
    now = status()
    return not now["attention"] and all(rollout["ending"] for rollout in now["node"]["rollouts"])


def measure(applications: int) -> None:
    # Asking the agent would keep it busy for a while, so this reads /proc.
    process = agent_process()
    ticks_before = ticks(process)
    sleeps_before = sleeps_by_thread(process)
    time.sleep(REST_S)
    percent = (ticks(process) - ticks_before) / REST_S
    wakeups = sum(sleeps - sleeps_before.get(thread, 0) for thread, sleeps in sleeps_by_thread(process).items())
    memory_mib = number_after("RssAnon:", process / "status") >> 10
    print(f"{applications}: {percent:.2f} % of a core, {wakeups / REST_S:.0f} wake-ups a second, {memory_mib} MiB")


def main() -> None:
    join()
    for count in range(1, 51):
        define(f"site{count}")
        fleet.deploy(f"site{count}", "--detach")
        if count in (5, 50):
            until(is_at_rest, pause=2)
            time.sleep(SETTLING_S)
            measure(count)


if __name__ == "__main__":
    main()
