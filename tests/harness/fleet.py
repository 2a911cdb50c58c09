"""What an operator does: founding a fleet in ./fleet, enrolling machines, and releasing to them."""
import json
from pathlib import Path

from harness.agents import Machine
from harness.checks import Json, Word, run


class Fleet:
    def __init__(self, program: str = "swell") -> None:
        self.program = program
        # Commands go to this machine's agent. Without one, the program finds an agent as it would for a user.
        self.desk: Machine | None = None

    def command(self, *words: Word, via: Machine | None = None) -> list[str]:
        texts = [str(word) for word in words]
        machine = via or self.desk
        if not machine or "--agent" in texts:
            return [self.program, *texts]
        end = texts.index("--") if "--" in texts else len(texts)
        return [self.program, *texts[:end], "--agent", machine.socket, *texts[end:]]

    def swell(self, *words: Word, via: Machine | None = None) -> str:
        """The command must succeed. Returns its output."""
        return run(*self.command(*words, via=via))

    def json(self, *words: Word, via: Machine | None = None) -> Json:
        return json.loads(self.swell(*words, "--json", via=via))

    def found(self, *options: Word) -> str:
        """Returns a token."""
        return str(self.json("fleet", "init", "--name", "shop", *options)["token"])

    def new_token(self, *options: Word) -> str:
        return str(self.json("fleet", "token", *options)["token"])

    def enrol(self, machines: list[Machine], *options: Word) -> None:
        self.swell("fleet", "enrol", *(machine.node for machine in machines), *options)

    def deploy(self, folder: Word, *options: Word) -> None:
        """Follows plan.toml."""
        self.swell("deploy", folder, "--yes", "--plan", "plan.toml", *options)

    def publish(self, component: str, version: str, tree: Path, *options: Word) -> str:
        """Builds, signs and publishes a release, by plan.toml. Returns its rollout."""
        out = f"{component}-{version}.release"
        names = ["--component", component, "--release-version", version]
        built = self.json("release", "build", *names, "--tree", tree, "--plan", "plan.toml", "--out", out, *options)
        self.swell("release", "sign", out, "--key", "fleet/keys/release.key")
        self.swell("release", "publish", out)
        return str(built["rollout"])

    def rollouts(self) -> list[Json]:
        return list(self.json("rollout", "list")["rollouts"])
