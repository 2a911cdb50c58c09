"""The clients of the shop. They never try twice."""

import asyncio
import re
import time
from collections import Counter
from random import Random

CLIENT_PATIENCE_S = 10
OF_VISITORS = ["GET /shop"] * 8 + ["GET /cart", "POST /order"]


class Visitors:
    def __init__(self) -> None:
        self.failures: list[float] = []
        # By port.
        self.requests: Counter[int] = Counter()
        self.tasks: set[asyncio.Task[None]] = set()
        # They come this many times as often as `begin` was told.
        self.haste = 1.0

    def begin(self, port: int, gap_s: float, requests: list[str], counts: bool) -> None:
        self.tasks.add(asyncio.create_task(self.keep_asking(port, gap_s, requests, counts)))

    def failed_since(self, moment: float) -> int:
        return sum(at >= moment for at in self.failures)

    async def keep_asking(self, port: int, gap_s: float, requests: list[str], counts: bool) -> None:
        dice = Random(port)
        while True:
            task = asyncio.create_task(self.ask(port, dice.choice(requests), counts))
            self.tasks.add(task)
            task.add_done_callback(self.tasks.discard)
            await asyncio.sleep(gap_s / self.haste)

    async def ask(self, port: int, request: str, counts: bool) -> None:
        began = time.time()
        try:
            answer = await asyncio.wait_for(exchange(port, request), CLIENT_PATIENCE_S if counts else 60)
        except (OSError, asyncio.TimeoutError):
            answer = b""
        self.requests[port] += counts
        if counts and not re.fullmatch(rb"HTTP/1.1 200 .*content-length: 2\r.*ok", answer, re.S | re.I):
            self.failures.append(began)


async def exchange(port: int, request: str) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(f"{request} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n".encode())
        return await reader.read()
    finally:
        writer.close()
