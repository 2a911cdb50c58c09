"""A web service that needs Redis: shares under load, a killed agent, healing, a rollback with data, a reboot."""
import collections
import contextlib
import os
import re
import sys
import threading
import time

from fleet import confirmed, get, install, publish, publish_web, run, status, until

WEB = "needs.redis = '7.0'\nread_only_root = true\nresources.memory_max = '128 MiB'"
REDIS = """
run = ["./redis-server", "--dir", "${STATE_DIRECTORY}", "--bind", "127.0.0.1", "--supervised", "systemd"]
user = "daemon"
environment.LD_LIBRARY_PATH = "${SWELL_SLOT}"
ports.redis = { address = "127.0.0.1:6379", opened_by = "program" }
ready.notify = true
state.restore_on_rollback = true
"""


def view(name):
    return next(one for one in status()["components"] if one["component"] == name)


def redis(command):
    return run(f"trixie/usr/bin/redis-cli {command}").strip()


def release_redis(suite):
    version = re.search(r"[\d.]+", run(f"{suite}/usr/bin/redis-cli --version"))[0]
    # Debian's redis-server is a link to redis-check-rdb.
    run(f"install -D {suite}/usr/bin/redis-check-rdb redis-{version}/redis-server")
    run(f"cp -a {suite}/usr/lib/*/*.so* redis-{version}")
    publish("redis", version, {"component.toml": REDIS})
    until(lambda: confirmed()["redis"] == version)
    return version


@contextlib.contextmanager
def load():
    """16 clients. Yields their answers so far, each with its time."""
    answers, stop = [], threading.Event()

    def client():
        while not stop.is_set():
            answers.append((get(80), time.monotonic()))

    for _ in range(16):
        threading.Thread(target=client, daemon=True).start()
    yield answers
    stop.set()


def shares():
    with load() as answers:
        publish_web("web", "2", 80, WEB, plan="trial_s = 45\ntraffic = [5, 25, 100]")
        for share in [5, 25]:
            until(lambda: view("web")["share"] == share)
            if share == 25:
                print(run("swell component list; systemctl list-units --no-legend 'swell*'"))
                run("systemctl kill --signal=KILL groundswell && systemctl daemon-reload")
            first = len(answers)
            until(lambda: len(answers) >= first + 10_000)
            new = sum(version == "2" for version, _ in answers[first : first + 10_000])
            print(f"at {share} %: {new} of 10,000 connections")
        run("systemctl start groundswell")
        until(lambda: confirmed()["web"] == "2" and view("web")["share"] is None, pause=0.5)
        run("systemctl stop groundswell && sleep 2 && systemctl start groundswell")
    counted = collections.Counter(version for version, _ in answers)
    print(f"agent killed at 25 %, and later stopped: {counted[None]} of {len(answers)} requests failed")
    assert counted[None] == 0


def bad_versions():
    for version, traffic in [("3", ""), ("4", "traffic = [50, 100]")]:
        plan = f"trial_s = 20\n{traffic}\nprobes = [{{ http = {{ path = '/health' }}, period_ms = 100 }}]"
        with load() as answers:
            publish_web("web", version, 80, WEB, "fail_after_ms = 3000", plan=plan)
            until(lambda: f"rolled back from {version}" in run("swell component history web"), pause=1)
            time.sleep(3)
        failed = [at for answer, at in answers if answer is None]
        print(f"a bad version, {traffic or 'all at once'}: {max(failed) - min(failed):.2f} s from its first error to its last")


def healing():
    for what, damage in [("killed", "true"), ("deleted and killed", "rm /var/lib/groundswell/components/web/active/server")]:
        pid = view("web")["instances"][0]["pid"]
        run(damage)
        os.kill(pid, 9)
        print(f"{what}: answers after {until(lambda: get(80) == '2'):.2f} s")
        until(lambda: view("web")["state"] == "running")


def before_reboot():
    install("[[component]]\nname = 'web'\n[[component]]\nname = 'redis'\n")
    publish_web("web", "1", 80, WEB)
    until(lambda: "needs redis" in run("swell status"))
    old = release_redis("bookworm")
    redis("eval \"for i = 1, 100000 do redis.call('set', i, redis.sha1hex(i)) end\" 0")
    until(lambda: confirmed()["web"] == "1")
    shares()
    bad_versions()
    healing()
    new = release_redis("trixie")
    assert redis("dbsize") == "100000" and f"redis_version:{new}" in redis("info server")
    redis("flushall")
    print(run(f"swell rollback redis {old} --key fleet/keys/release.key --yes"))
    took = until(lambda: (view("redis")["version"], view("redis")["state"]) == (old, "running"))
    assert redis("dbsize") == "100000" and f"redis_version:{old}" in redis("info server")
    print(f"Redis {old} to {new}, emptied, and back with its 100,000 keys in {took:.2f} s")
    until(lambda: confirmed()["redis"] == old)
    redis("set last word")
    print(run("swell component history redis; swell snapshot list redis"))


def after_reboot():
    until(lambda: get(80) == "2" and view("web")["state"] == "running")
    assert redis("dbsize") == "100001"
    units = ["groundswell"] + [view(name)["instances"][0]["id"] for name in ["redis", "web"]]
    agent, first, second = (int(run(f"systemctl show -P ActiveEnterTimestampMonotonic {unit}")) / 1e6 for unit in units)
    assert first < second
    print(f"after a reboot: Redis is ready {first - agent:.2f} s after the agent, the web service {second - agent:.2f} s")


os.environ["LD_LIBRARY_PATH"] = run("echo $PWD/trixie/usr/lib/*-gnu").strip()
{"before-reboot": before_reboot, "after-reboot": after_reboot}[sys.argv[1]]()
