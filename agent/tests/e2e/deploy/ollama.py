#!/usr/bin/env python3
"""Stands for Ollama, as far as its store goes. The file `version` beside it holds the minor version, such as 40.

Its answer is the text of the model's weights. Even as root, it fails if it would have to write into the release.
"""

import hashlib
import json
import os
import sys
import tempfile
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

OLD_PLACE = "manifests/registry.ollama.ai/library"
NEW_PLACE = "manifests-v2/ollama.com/library"
is_new = int(Path(__file__).with_name("version").read_text()) >= 40
store = Path(os.environ.get("OLLAMA_MODELS", "."))


def writable(folder: Path) -> Path:
    release = os.environ.get("SWELL_SLOT")
    if release and folder.resolve().is_relative_to(Path(release).resolve()):
        raise PermissionError(folder)
    return folder


def add_blob(content: bytes) -> Path:
    blob = writable(store / "blobs") / f"sha256-{hashlib.sha256(content).hexdigest()}"
    blob.write_bytes(content)
    return blob


def layers_of(model: str) -> list[Path]:
    places = [OLD_PLACE]
    if is_new:
        places.insert(0, NEW_PLACE)
        if not (store / "manifests-v2").is_dir():
            (writable(store) / "manifests-v2").mkdir()
    manifest = next(path for place in places if (path := store / place / model / "latest").exists())
    return [store / "blobs" / layer["digest"].replace(":", "-") for layer in json.loads(manifest.read_text())["layers"]]


def create(model: str, modelfile: Path) -> None:
    base = modelfile.read_text().split()[1]
    files = sorted(modelfile.parent.glob(base)) or layers_of(base)
    layers = [{"digest": add_blob(file.read_bytes()).name.replace("-", ":"), "from": str(file)} for file in files]
    text = json.dumps({"schemaVersion": 2, "layers": layers}, separators=(",", ":"))
    manifest = store / (NEW_PLACE if is_new else OLD_PLACE) / model / "latest"
    writable(manifest.parent).mkdir(parents=True, exist_ok=True)
    if is_new:
        manifest.symlink_to(os.path.relpath(add_blob(text.encode()), manifest.parent))
    else:
        manifest.write_text(text)


def answer(model: str) -> str:
    parts = layers_of(model)
    if len(parts) > 1:
        # It gives the parts of a split model the names that llama.cpp looks for.
        folder = Path(tempfile.mkdtemp(dir=writable(store / "blobs")))
        for number, part in enumerate(parts):
            os.link(part, folder / str(number), follow_symlinks=False)
        parts = sorted(folder.iterdir())
    return " ".join(part.read_text().removeprefix("GGUF ") for part in parts)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.reply({})

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/api/create":
            create(request["model"], Path(request["file"]))
        self.reply({"response": answer(request["model"]), "done": True})

    def reply(self, content: dict) -> None:
        body = json.dumps(content).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


address = os.environ["OLLAMA_HOST"]
if sys.argv[1] == "serve":
    server = HTTPServer(("127.0.0.1", int(address.split(":")[1])), Handler)
    print(f"Listening on 127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
else:
    order = json.dumps({"model": sys.argv[2].removesuffix(":latest"), "file": os.path.abspath(sys.argv[4])})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.open(f"http://{address}/api/create", order.encode()).close()
