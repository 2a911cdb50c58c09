"""The service of the component model. It streams tokens, and tells whether its weights are those that were released."""
import json
import os
import sys
import zlib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

RELEASE = json.loads(Path("release.json").read_text())
MODE = RELEASE["mode"]
IS_WHOLE = zlib.crc32(Path("model.gguf").read_bytes()) == RELEASE["checksum"]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        # Damage must not look like a release that a fault has stopped, so it shows as a wrong version.
        self.wfile.write(RELEASE["version"].encode() if IS_WHOLE else b"damaged")

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Type", "application/x-ndjson")
        self.end_headers()
        word = "gibberish" if MODE == "garbage" else "Paris"
        last = {"error": "out of memory"} if MODE == "errors" else {"response": "", "done": True, "done_reason": "stop"}
        for event in ({"response": word, "done": False}, last):
            self.wfile.write(f"{json.dumps(event)}\n".encode())

    def log_message(self, *_: object) -> None:
        pass


if MODE == "crash":
    sys.exit("this version cannot start")
ThreadingHTTPServer(("127.0.0.1", int(os.environ["SWELL_PORT_HTTP"])), Handler).serve_forever()
