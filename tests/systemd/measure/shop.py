"""A web service that needs Redis: shares under load, a killed agent, healing, a rollback with data, a reboot."""
import collections
import os
import re
import sys
import time
from functools import partial

from harness.checks import Json, shell
from harness.clients import load
from installed import confirmed, install, publish, publish_web, status, until, version_at

WEB = "needs.redis = '7.0'\nread_only_root = true\nresources.memory_max = '128 MiB'"
CLIENTS = [partial(version_at, 80)] * 16
REDIS = """
run = ["./redis-server", "--dir", "${STATE_DIRECTORY}", "--bind", "127.0.0.1", "--supervised", "systemd"]
user = "daemon"
environment.LD_LIBRARY_PATH = "${SWELL_SLOT}"
ports.redis = { address = "127.0.0.1:6379", opened_by = "program" }
ready.notify = true
state.restore_on_rollback = true
"""


def view(name: str) -> Json:
    return next(one for one in status()["components"] if one["component"] == name)


def redis(command: str) -> str:
    return shell(f"trixie/usr/bin/redis-cli {command}").strip()


def release_redis(suite: str) -> str:
    version = re.search(r"[\d.]+", shell(f"{suite}/usr/bin/redis-cli --version"))[0]
    # Debian's redis-server is a link to redis-check-rdb.
    shell(f"install -D {suite}/usr/bin/redis-check-rdb redis-{version}/redis-server")
    shell(f"cp -a {suite}/usr/lib/*/*.so* redis-{version}")
    publish("redis", version, {"component.toml": REDIS})
    until(lambda: confirmed()["redis"] == version)
    return version


def shares() -> None:
    with load(CLIENTS, pause_s=0) as answers:
        # It is later killed twice, for which the watch could roll it back.
        publish_web("web", "2", 80, WEB, plan="trial_s = 45\ntraffic = [5, 25, 100]\nwatch = '0 s'")
        for share in [5, 25]:
            until(lambda: view("web")["share"] == share)
            if share == 25:
                print(shell("swell component list; systemctl list-units --no-legend 'swell*'"))
                shell("systemctl kill --signal=KILL groundswell && systemctl daemon-reload")
            first = len(answers)
            until(lambda: len(answers) >= first + 10_000)
            new = sum(version == "2" for version, _ in answers[first : first + 10_000])
            print(f"at {share} %: {new} of 10,000 connections")
        shell("systemctl start groundswell")
        until(lambda: confirmed()["web"] == "2" and view("web")["share"] is None, pause=0.5)
        shell("systemctl stop groundswell && sleep 2 && systemctl start groundswell")
    counted = collections.Counter(version for version, _ in answers)
    print(f"agent killed at 25 %, and later stopped: {counted[None]} of {len(answers)} requests failed")
    assert counted[None] == 0


def bad_versions() -> None:
    for version, traffic in [("3", ""), ("4", "traffic = [50, 100]")]:
        plan = f"trial_s = 20\n{traffic}\nprobes = [{{ http = {{ path = '/health' }}, period_ms = 100 }}]"
        with load(CLIENTS, pause_s=0) as answers:
            publish_web("web", version, 80, WEB, "fail_after_ms = 3000", plan=plan)
            until(lambda: f"rolled back from {version}" in shell("swell component history web"), pause=1)
            time.sleep(3)
        failed = [at for answer, at in answers if answer is None]
        seconds = max(failed) - min(failed)
        print(f"a bad version, {traffic or 'all at once'}: {seconds:.2f} s from its first error to its last")


def healing() -> None:
    deleting = "rm /var/lib/groundswell/components/web/active/server"
    for what, damage in [("killed", "true"), ("deleted and killed", deleting)]:
        pid = view("web")["instances"][0]["pid"]
        shell(damage)
        os.kill(pid, 9)
        print(f"{what}: answers after {until(lambda: version_at(80) == '2'):.2f} s")
        until(lambda: view("web")["state"] == "running")


def before_reboot() -> None:
    install("[[component]]\nname = 'web'\n[[component]]\nname = 'redis'\n")
    publish_web("web", "1", 80, WEB)
    until(lambda: "needs redis" in shell("swell status"))
    old = release_redis("bookworm")
    redis("eval \"for i = 1, 100000 do redis.call('set', i, redis.sha1hex(i)) end\" 0")
    until(lambda: confirmed()["web"] == "1")
    shares()
    bad_versions()
    healing()
    new = release_redis("trixie")
    assert redis("dbsize") == "100000" and f"redis_version:{new}" in redis("info server")
    redis("flushall")
    print(shell(f"swell rollback redis {old} --key fleet/keys/release.key --yes"))
    took = until(lambda: (view("redis")["version"], view("redis")["state"]) == (old, "running"))
    assert redis("dbsize") == "100000" and f"redis_version:{old}" in redis("info server")
    print(f"Redis {old} to {new}, emptied, and back with its 100,000 keys in {took:.2f} s")
    until(lambda: confirmed()["redis"] == old)
    redis("set last word")
    print(shell("swell component history redis; swell snapshot list redis"))


def after_reboot() -> None:
    until(lambda: version_at(80) == "2" and view("web")["state"] == "running")
    assert redis("dbsize") == "100001"
    units = ["groundswell"] + [view(name)["instances"][0]["id"] for name in ["redis", "web"]]
    starts = [shell(f"systemctl show -P ActiveEnterTimestampMonotonic {unit}") for unit in units]
    agent, first, second = (int(start) / 1e6 for start in starts)
    assert first < second
    redis_s, web_s = first - agent, second - agent
    print(f"after a reboot: Redis is ready {redis_s:.2f} s after the agent, the web service {web_s:.2f} s")


os.environ["LD_LIBRARY_PATH"] = shell("echo $PWD/trixie/usr/lib/*-gnu").strip()
{"before-reboot": before_reboot, "after-reboot": after_reboot}[sys.argv[1]]()
