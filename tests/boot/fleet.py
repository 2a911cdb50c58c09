"""A fleet of three: two agents on the host's loopback, and one in the guest, which alone takes releases."""

import json
import shutil
import socket
import subprocess

import systems
from common import ENVIRONMENT, HERE, copy, expect, run, wait_for, write
from disk import Disk
from machine import Machine

WEB = """run = ["./web"]
[ports]
http = { address = 8080, opened_by = "program" }
[ready]
tcp = true
"""
GUEST = """[[component]]
name = "os"
allow = { boot = true }
[[component]]
name = "web"
"""


def free_port():
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def kernel_tree(folder, kernel, options="", has_init=True, modules=None):
    """A release's files, with all of the kernel's modules unless some are named."""
    copy(kernel.image, folder / "vmlinuz")
    systems.initrd(kernel, folder / "initrd.img", has_init)
    kernel.copy_modules(folder / "modules", modules)
    write(
        folder / "component.toml",
        f'kind = "kernel"\n[boot]\nkernel = "vmlinuz"\ninitrd = "initrd.img"\nmodules = "modules/{kernel.release}"\n'
        f'options = "{options}"\ndrain = ["/usr/bin/event", "drain"]\nundrain = ["/usr/bin/event", "undrain"]\n',
    )
    return folder


class Fleet:
    def __init__(self, setting):
        self.setting, self.folder, self.machine, self.agents = setting, setting.folder, None, []
        self.swell("fleet", "init", "--name", "boot")
        ids = {data: self.json("identity", "--data", data) for data in ["a", "b", "data/agent"]}
        self.guest = ids["data/agent"]["node"]
        self.swell("fleet", "enrol", ids["a"]["node"], ids["b"]["node"])
        self.swell("fleet", "enrol", self.guest, "--class", "guest")
        ports = {"a": free_port(), "b": free_port()}

        def config(data, listen, host, peers):
            bootstrap = [f"/ip4/{host}/udp/{ports[peer]}/quic-v1/p2p/{ids[peer]['peer']}" for peer in peers]
            return f'data = "{data}"\nfleet = "fleet/fleet.bundle"\nlisten = ["{listen}"]\nbootstrap = {bootstrap}\n'

        setting.cleanup.callback(self.stop_agents)
        for name, other in ["ab", "ba"]:
            write(
                self.folder / f"{name}.toml",
                config(name, f"/ip4/127.0.0.1/udp/{ports[name]}/quic-v1", "127.0.0.1", [other]),
            )
            with (self.folder / f"{name}.log").open("w") as log:
                words = [setting.swell, "agent", "--config", f"{name}.toml"]
                self.agents.append(subprocess.Popen(words, cwd=self.folder, env=ENVIRONMENT, stdout=log, stderr=log))
        # QEMU shows the host's loopback at 10.0.2.2.
        of_guest = config("/var/lib/groundswell", "/ip4/0.0.0.0/udp/7946/quic-v1", "10.0.2.2", "ab")
        write(self.folder / "data/etc/agent.toml", of_guest + GUEST)
        copy(self.folder / "fleet/fleet.bundle", self.folder / "data/etc/fleet/fleet.bundle")
        shutil.copy(setting.swell, self.folder / "data/swell")
        wait_for("the first agent", (self.folder / "a/agent.sock").exists, 60)

    def stop_agents(self):
        for agent in self.agents:
            agent.kill()
            agent.wait()

    def swell(self, *words):
        return run(self.setting.swell, *words, cwd=self.folder)

    def json(self, *words):
        return json.loads(self.swell(*words, "--json"))

    def ask(self, *words):
        return self.swell(*words, "--socket", "a/agent.sock")

    def boot(self, boot, roots, secure_boot=False):
        """Starts the guest on a new disk, and gives it `web`."""
        partitions = {"boot": (128, boot), "data": (2048, self.folder / "data"), **roots}
        self.machine = Machine(self.setting, Disk(self.folder / "disk.img", partitions), secure_boot)
        self.machine.start()
        copy(HERE / "guest/web", self.folder / "web/web")
        write(self.folder / "web/index.html", "hello")
        write(self.folder / "web/component.toml", WEB)
        self.machine.wait_until_up()
        self.expect_ending(self.publish("web", "1", self.folder / "web", trial=2), "done")
        return self.machine

    def publish(self, component, version, tree, trial=None, bake=1):
        plan = f'waves = ["100%"]\ntrial_s = {trial or self.setting.trial}\nbake_s = {bake}\nrevert_spread_s = 1\n'
        write(self.folder / "plan.toml", plan)
        out = f"{component}-{version}.release"
        names = ["--component", component, "--release-version", version, "--class", "guest"]
        built = self.ask("release", "build", *names, "--tree", tree, "--plan", "plan.toml", "--out", out, "--json")
        self.swell("release", "sign", out, "--key", "fleet/keys/release.key")
        self.ask("release", "publish", out)
        return json.loads(built)["rollout"]

    def state(self, rollout):
        listed = json.loads(self.ask("rollout", "list", "--json"))["rollouts"]
        return next((one for one in listed if one["rollout"] == rollout), {})

    def vote(self, rollout):
        """The guest's, as the host's agents have it."""
        return next((vote for vote in self.state(rollout).get("votes", []) if vote["node"] == self.guest), {})

    def explain(self, rollout):
        # It does not exit with 0 for a stopped rollout.
        return run(
            self.setting.swell, "rollout", "explain", rollout, "--socket", self.folder / "a/agent.sock", check=False
        )

    def ending(self, rollout):
        return self.machine.wait_for("the rollout's end", lambda: self.state(rollout).get("ending"), 600)

    def expect_ending(self, rollout, wanted):
        expect(self.ending(rollout) == wanted, f"the rollout should be {wanted}: {self.explain(rollout)}")

    def expect_reason(self, rollout, words):
        """The rollout stops, and `swell rollout explain` says why."""
        self.expect_ending(rollout, "stopped")
        self.machine.wait_for(f"`swell rollout explain` to say: {words}", lambda: words in self.explain(rollout), 180)
        return self.vote(rollout).get("note")

    def expect_at_work(self, kernel):
        running = self.machine.run("uname -r")
        expect(running == kernel.release, f"{running} runs, and not {kernel.release}")
        page = lambda: self.machine.run("busybox wget -qO- http://127.0.0.1:8080/ || true")
        self.machine.wait_for("`web` to answer", lambda: page() == "hello", 90)
