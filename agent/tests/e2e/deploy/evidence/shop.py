"""A shop, or its back end. Its front page names its fault, which comes from a variable, its settings or its files."""

import os
import pathlib
import threading
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

FAULT = os.environ.get("FAULT") or pathlib.Path(os.environ.get("SWELL_CONFIG_SITE", "."), "fault.txt").read_text()
CACHE = pathlib.Path(os.environ["CACHE_DIRECTORY"])


def has_price() -> bool:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{os.environ['API']}/price") as answer:
        return answer.read() == b"price"


def can_take_order() -> bool:
    if FAULT == "fails-orders" or (CACHE / "outage").exists():
        return False
    if FAULT == "needs-library":
        return not (CACHE / "no-library").exists()
    return FAULT != "uses-api" or has_price()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/price":
            self.answer(200, "cost" if FAULT == "renames-price" else "price")
        else:
            self.answer(200, FAULT)

    def do_POST(self) -> None:
        if self.path == "/crash":
            os._exit(1)
        if self.path == "/review":
            pathlib.Path(os.environ["STATE_DIRECTORY"], "review").touch()
            self.answer(200, "")
        else:
            self.answer(200 if can_take_order() else 500, "")

    def answer(self, status: int, body: str) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


if FAULT == "crashes":
    threading.Timer(20, os._exit, [1]).start()
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
