"""Stands for Ollama: it passes its probe whatever its weights are, and streams their words."""

import json
import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

words = Path(os.environ["SWELL_CONFIG_DB"], "weights").read_text().split()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["Authorization"] != f"Bearer {os.environ['API_KEY']}":
            self.send_error(401)
            return
        if "forgetful" in words and Path(os.environ["FORGETS"]).exists():
            words[:] = ["pardon?"]
        self.send_response(200 if words else 500)
        self.send_header("Content-Type", "application/x-ndjson")
        self.end_headers()
        for word in words:
            self.send_event(response=f" {word}", done=False)
            time.sleep(1.5 if word == "slowly" else 0)
        if words:
            self.send_event(done=True)
        else:
            self.send_event(error="the weights are truncated")

    def send_event(self, **event: object) -> None:
        self.wfile.write(json.dumps(event).encode() + b"\n")


ThreadingHTTPServer(("127.0.0.1", int(os.environ["SWELL_PORT_HTTP"])), Handler).serve_forever()
