"""Answers with the status that the system's libgreeting gives it."""

import ctypes
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

greeting = ctypes.CDLL("/usr/lib/libgreeting.so")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(greeting.status(self.path == "/"))
        self.send_header("Content-Length", "0")
        self.end_headers()


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
