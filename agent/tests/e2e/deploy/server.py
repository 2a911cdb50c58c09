"""A web server that knows nothing of the fleet: it opens $PORT, and ends at once on SIGTERM."""

import os
import pathlib
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

TEXT = pathlib.Path("text").read_text()
OUTAGE = os.environ.get("OUTAGE", "")

if os.path.exists(f"{OUTAGE}.at-the-next-start"):
    os.rename(f"{OUTAGE}.at-the-next-start", OUTAGE)
if TEXT == "writes":
    pathlib.Path(os.environ["STATE_DIRECTORY"], "rows").touch()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    count = 0

    def do_GET(self) -> None:
        Handler.count += 1
        settings = os.environ.get("SWELL_CONFIG_SETTINGS")
        more = pathlib.Path(settings, "more.txt").read_text() if settings else ""
        body = (TEXT + more + os.environ.get("SECRET", "")).encode()
        self.send_response(self.status())
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def status(self) -> int:
        if self.path != "/work":
            return 200
        if TEXT == "bad" and Handler.count % 3 == 0:
            print("the basket is None", flush=True)
            return 500
        if os.path.exists(OUTAGE):
            return 500
        return 404 if TEXT == "refuses" or "REFUSES" in os.environ else 200

    def log_message(self, format: str, *args: object) -> None:
        pass


server = ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler)
# Like gunicorn, it listens before it finds that the application cannot be loaded.
if os.path.exists(f"{OUTAGE}.of-starts"):
    time.sleep(3)
    sys.exit("the database does not answer")
server.serve_forever()
