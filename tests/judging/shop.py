"""A shop whose version behaves as `release.json` beside it says. It answers `/` well in every mode that starts."""

import itertools
import json
import os
import signal
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

RELEASE = json.loads(Path(__file__).with_name("release.json").read_text())
MODE = RELEASE["mode"]
OUTAGE = Path(RELEASE["outage"])
USUAL_S = 0.07
NUMBERS = itertools.count(1)

time.sleep(RELEASE["start_s"])
STARTED = time.monotonic()


class Shop(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        time.sleep(0 if self.path == "/" else self.wait_s())
        status = 200 if self.path == "/" else self.status(next(NUMBERS))
        is_cut = MODE == "cut bodies" and self.path != "/"
        self.send_response(status)
        self.send_header("Content-Length", "100" if is_cut else "2")
        self.send_header("Location", self.path)
        self.end_headers()
        self.wfile.write(b"ok")
        self.close_connection |= is_cut

    do_POST = do_GET

    def wait_s(self) -> float:
        if MODE == "hangs":
            return 600
        if self.path == "/poll":
            return 20
        is_cold = MODE == "cold start" and time.monotonic() - STARTED < 20
        return USUAL_S * (10 if MODE == "ten times slower" or is_cold else 1)

    def status(self, number: int) -> int:
        if OUTAGE.exists() or self.path.endswith(".php"):
            return 500
        fails = {
            "500 for all": True,
            "500 for all after 30 s": time.monotonic() - STARTED > 30,
            "500 for a third": number % 3 == 0 and self.command == "GET",
            "500 for a tenth": number % 10 == 0,
            "500 for 3 %": number % 33 == 0,
            "500 for one path": self.path == "/cart",
            "500 for POST": self.command == "POST",
        }
        if fails.get(MODE):
            return 500
        return {"404": 404, "401": 401, "redirect loop": 302}.get(MODE, 200)

    def log_message(self, format: str, *args: object) -> None:
        pass


if MODE == "crashes":
    sys.exit("this version cannot start")
if MODE == "crashes every 45 s":
    crash = threading.Timer(45, os._exit, [1])
    crash.daemon = True
    crash.start()
ThreadingHTTPServer.request_queue_size = 128
# As the first process of a container it would otherwise ignore this signal.
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
ThreadingHTTPServer((os.environ.get("HOST", "127.0.0.1"), int(os.environ["PORT"])), Shop).serve_forever()
