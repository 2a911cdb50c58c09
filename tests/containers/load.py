"""Usage: load.py CLIENTS URL...

Sends requests until SIGTERM, and exits with 1 if one has failed. None is sent twice. Every other client keeps its
connection for as long as the server does.
"""

import collections
import http.client
import signal
import sys
import threading
import urllib.parse

PAUSE_S = 0.05

ending = threading.Event()


def client(url: str, keeps_connection: bool, outcomes: collections.Counter[str]) -> None:
    parts = urllib.parse.urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=60)
    while not ending.wait(PAUSE_S):
        try:
            connection.request("GET", parts.path)
            response = connection.getresponse()
            response.read()
            outcome = "ok" if response.status == 200 else f"{url}: {response.status}"
        except (OSError, http.client.HTTPException) as error:
            outcome = f"{url}: {error!r}"
        outcomes[outcome] += 1
        if outcome != "ok" or not keeps_connection:
            connection.close()


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: ending.set())
    urls = sys.argv[2:]
    counts: list[collections.Counter[str]] = [collections.Counter() for _ in range(int(sys.argv[1]))]
    threads = [
        threading.Thread(target=client, args=(urls[index // 2 % len(urls)], index % 2 == 0, own))
        for index, own in enumerate(counts)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    outcomes = sum(counts, collections.Counter())
    total, good = outcomes.total(), outcomes.pop("ok", 0)
    failures = (f"{count} {what}" for what, count in outcomes.items())
    print(f"{total - good} of {total} requests failed", *failures, sep="; ")
    return 0 if 0 < good == total else 1


sys.exit(main())
