"""Stands for an inference server: it opens its own port, loads for a moment, and labels numbers as even or odd."""

import json
import os
import socket
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

port, flaw = int(sys.argv[1]), sys.argv[2]
loaded_at = time.monotonic() + 0.5
shifted = os.environ["CACHE_DIRECTORY"] + "/shifted"


class Handler(BaseHTTPRequestHandler):
    def answer(self, body, status=200, missing=0, pause=0):
        data = json.dumps(body).encode()
        self.send_response(status if time.monotonic() > loaded_at else 503)
        self.send_header("Content-Length", len(data) + missing)
        self.end_headers()
        time.sleep(pause)
        self.wfile.write(data)

    def do_GET(self):
        if "Upgrade" not in self.headers:
            return self.answer("ok")
        self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        for line in self.rfile:
            self.wfile.write(line.upper())

    def read_body(self):
        if "Content-Length" in self.headers:
            return self.rfile.read(int(self.headers["Content-Length"]))
        chunks = iter(lambda: self.rfile.read(int(self.rfile.readline(), 16) + 2).strip(), b"")
        return b"".join(chunks)

    def do_POST(self):
        if int(self.headers.get("Content-Length", 0)) > 1000:
            return self.answer("too large", 413)
        # The validation set has the numbers below 100, and clients ask for larger ones.
        number = json.loads(self.read_body())
        if flaw in ["errors", "breaks"]:
            return self.answer("no", *{"errors": [500], "breaks": [200, 9]}[flaw])
        is_wrong = flaw == "worse" and number < 3 or flaw == "drifts" and number >= 100 and os.path.exists(shifted)
        is_nan = flaw == "nan" and number == 7 or flaw == "live-nan" and number >= 100
        label = "even" if number % 2 == 0 and not is_wrong else "odd" if not is_wrong or number >= 100 else "other"
        time.sleep(1 if number == 999_999 else 0)
        if flaw == "unlabelled":
            return self.answer({"version": os.environ["SWELL_VERSION"]})
        answer = {"label": label, "score": float("nan") if is_nan else 0.9, "version": os.environ["SWELL_VERSION"]}
        self.answer(answer, pause=10 if number == 888_888 else 0)

    def log_message(self, *_):
        pass


if flaw == "detaches":
    worker = subprocess.Popen(["sleep", "600"], start_new_session=True)
    with open(os.environ["CACHE_DIRECTORY"] + "/worker", "w") as file:
        print(worker.pid, file=file)
server = ThreadingHTTPServer(("127.0.0.1", port), Handler, bind_and_activate="LISTEN_FDS" not in os.environ)
if "LISTEN_FDS" in os.environ:
    server.socket = socket.socket(fileno=3)
server.serve_forever()
