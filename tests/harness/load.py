"""Sends requests until SIGTERM, for `load_start` of clients.sh. Exits with 3 if one has failed, or if none was sent.

None is sent twice. Two clients in a row share a URL, and the second keeps its connection for as long as the server
does. Prints each failure, each new certificate, and at last the sum.
"""
import argparse
import re
import signal
import ssl
import sys
import threading
import time
import urllib.parse
from collections import Counter

from harness.clients import Connection, load

printing = threading.Lock()
serials: set[str] = set()


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Client:
    def __init__(self, url: str, keeps_connection: bool, options: argparse.Namespace) -> None:
        parts = urllib.parse.urlsplit(url)
        trust = ssl.create_default_context(cafile=options.root) if parts.scheme == "https" else None
        address = (parts.hostname or "", parts.port or (443 if trust else 80))
        self.connection = Connection(address, options.timeout, options.host, trust)
        self.url = url
        self.path = parts.path
        self.keeps_connection = keeps_connection
        self.options = options

    def ask(self) -> str | None:
        """Returns the failure, if there is one."""
        sent_ms = now_ms()
        path = f"{self.path}?{sent_ms}" if self.options.answers else self.path
        status, body = self.connection.ask(path, self.options.post)
        answered_ms = now_ms()
        is_good = status == 200 and re.search(self.options.expect, body)
        if not is_good or not self.keeps_connection:
            self.connection.close()

        failure = None if is_good else f"{self.url}: {status} {body[:100]!r}"
        with printing:
            self.print_new_certificate()
            if failure:
                print(f"failed at {time.strftime('%T')}, keeps_connection={self.keeps_connection}: {failure}")
            elif self.options.answers:
                print(sent_ms, answered_ms, file=self.options.answers, flush=True)
        return failure

    def print_new_certificate(self) -> None:
        serial = self.connection.serial
        if serial and serial not in serials:
            serials.add(serial)
            print("certificate", serial, "at", time.strftime("%T"))


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("clients", type=int)
    add("urls", nargs="+")
    add("--pause", type=float, default=0.05, help="seconds between a client's requests")
    add("--timeout", type=float, default=60)
    add("--host", default="", help="the name to ask for, whichever machine the URL names")
    add("--root", help="the file with the certificate to trust")
    add("--post", metavar="BODY")
    add("--expect", default="", help="a regular expression that each answer must have")
    add(
        "--answers",
        type=argparse.FileType("a"),
        help="asks for URL?TIME, and adds that time and each good answer's to this file, in Unix ms",
    )
    return parser.parse_intermixed_args()


def main() -> int:
    # No thread is interrupted, since only this one waits for the signal.
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    options = parse_options()
    urls = options.urls
    clients = [Client(urls[index // 2 % len(urls)], index % 2 == 1, options) for index in range(options.clients)]
    with load([client.ask for client in clients], options.pause) as outcomes:
        signal.sigwait([signal.SIGTERM])

    failures = Counter(failure for failure, _ in outcomes if failure)
    renewals = f", through {len(serials) - 1} renewals" if serials else ""
    kinds = (f"{count} {failure}" for failure, count in failures.most_common(10))
    print(f"{failures.total()} of {len(outcomes)} requests failed{renewals}", *kinds, sep="; ")
    return 0 if outcomes and not failures else 3


if __name__ == "__main__":
    sys.exit(main())
