"""Runs a model's server behind a relay that waits after each token.

Arguments: the seconds to wait, and the server's command.
"""

import asyncio
import os
import socket
import sys

PAUSE_S = float(sys.argv[1])
OUTER_PORT = os.environ["SWELL_PORT_HTTP"]
with socket.create_server(("127.0.0.1", 0)) as unused:
    INNER_PORT = str(unused.getsockname()[1])


async def pass_requests(client: asyncio.StreamReader, server: asyncio.StreamWriter) -> None:
    while data := await client.read(65536):
        server.write(data)
    server.close()


async def relay(from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
    try:
        from_server, to_server = await asyncio.open_connection("127.0.0.1", INNER_PORT)
        requests = asyncio.create_task(pass_requests(from_client, to_server))
        while data := await from_server.read(65536):
            for line in data.splitlines(keepends=True):
                to_client.write(line)
                await to_client.drain()
                if b'"model":' in line:
                    await asyncio.sleep(PAUSE_S)
        requests.cancel()
    except OSError:
        # The server does not listen yet, or the client has given up.
        pass
    to_client.close()


async def main() -> None:
    command = [INNER_PORT if word == OUTER_PORT else word for word in sys.argv[2:]]
    os.environ["OLLAMA_HOST"] = f"127.0.0.1:{INNER_PORT}"
    server = await asyncio.create_subprocess_exec(*command)
    await asyncio.start_server(relay, "127.0.0.1", OUTER_PORT)
    await server.wait()


asyncio.run(main())
