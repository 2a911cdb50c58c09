"""The files of the component model, whose weights are just large enough for its versions to share them."""
import json
import shutil
import sys
import zlib
from pathlib import Path

from harness.checks import REPOSITORY, run

WEIGHTS = Path("model/model.gguf")
WEIGHTS_BYTES = 33 << 20
PROMPT = {"request": {"prompt": "The capital of France is"}, "contains": "Paris"}


def generate(seed: int, *options: str) -> None:
    run(sys.executable, REPOSITORY / "delta/benches/tensors.py", WEIGHTS, WEIGHTS_BYTES, "--seed", seed, *options)


class ModelFiles:
    def __init__(self) -> None:
        self._seed = 0

    def write(self, version: str, mode: str) -> None:
        """New weights travel whole, and tuned ones as a delta. Other modes keep the weights."""
        if mode == "new" or not WEIGHTS.exists():
            self._seed += 1
            generate(self._seed)
        if mode in ("tuned", "garbage"):
            generate(self._seed, "--tuned")
        shutil.copy(Path(__file__).with_name("model_app.py"), "model/app.py")
        release = {"version": version, "mode": mode, "checksum": zlib.crc32(WEIGHTS.read_bytes())}
        Path("model/release.json").write_text(json.dumps(release))
        Path("model/validation.jsonl").write_text(f"{json.dumps(PROMPT)}\n")
