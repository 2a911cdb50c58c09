"""Usage: client.py URL PAUSE_S

Asks for URL?TIME until SIGTERM. For each answer with status 200 it prints that time and the answer's, in Unix ms.
"""

import http.client
import signal
import sys
import threading
import time
import urllib.parse
from contextlib import closing, suppress


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def ask(url: urllib.parse.SplitResult) -> None:
    sent_ms = now_ms()
    with closing(http.client.HTTPConnection(url.netloc, timeout=10)) as connection:
        connection.request("GET", f"{url.path}?{sent_ms}")
        response = connection.getresponse()
        response.read()
        if response.status == 200:
            print(sent_ms, now_ms(), flush=True)


def main() -> None:
    ending = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: ending.set())
    while not ending.wait(float(sys.argv[2])):
        with suppress(OSError, http.client.HTTPException):
            ask(urllib.parse.urlsplit(sys.argv[1]))


main()
