"""Usage: interop_lame_duck.py SERVER [ARGUMENT...] -- tests lame duck mode with nats-py; see scripts/interop.

The clients know only the first of two servers. They must learn of the second one, be told when the first one ends,
and move. Each client publishes numbered messages. Those that a PONG has confirmed must arrive exactly once.
"""

import asyncio
import re
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Callable

import nats.errors
from nats.aio.client import Client as Connection
from nats.aio.msg import Msg
from server_process import Server

CLIENTS = 20
CONFIG = """
lame_duck_duration: "2s"
lame_duck_grace_period: "500ms"
cluster { name: interop, listen: "127.0.0.1:-1" }
"""
# Time in seconds between two messages of a client, and between two checks of a condition.
PAUSE = 0.02
# Time limit in seconds for the whole test.
TIMEOUT = 60


class Client:
    """Client that publishes numbered messages."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.connection = Connection()
        self.confirmed: list[bytes] = []
        # Whether a server has announced lame duck mode.
        self.is_told = False

    async def connect(self, url: str) -> None:
        async def on_lame_duck() -> None:
            self.is_told = True

        async def on_error(error: Exception) -> None:
            # The first server closes the connection and refuses new ones.
            if not isinstance(error, ConnectionError | nats.errors.UnexpectedEOF):
                print(f"client {self.number}: {error!r}", file=sys.stderr)

        await self.connection.connect(url, lame_duck_mode_cb=on_lame_duck, error_cb=on_error, reconnect_time_wait=0)

    def port(self) -> int | None:
        """Returns the port of the current server, or None while the client reconnects."""
        url = self.connection.connected_url
        return url.port if url else None

    async def ping(self, port: int | None) -> bool:
        """Sends a PING. Returns whether the server with this port has answered it."""
        try:
            await self.connection.flush(2)
        except nats.errors.FlushTimeoutError:
            return False
        return port is not None and self.port() == port

    async def publish_until_moved(self, last_port: int) -> None:
        """Publishes messages until the server with this port has confirmed one."""
        for sequence in range(sys.maxsize):
            port, payload = self.port(), b"%d %d" % (self.number, sequence)
            await self.connection.publish("count", payload)
            # nats-py writes a PING before the messages in its buffer, so only the second PONG confirms them.
            if await self.ping(port) and await self.ping(port):
                self.confirmed.append(payload)
                if port == last_port:
                    return
            await asyncio.sleep(PAUSE)


async def wait_until(is_reached: Callable[[], object]) -> None:
    while not is_reached():
        await asyncio.sleep(PAUSE)


async def move_clients(first: Server, second: Server) -> None:
    received: Counter[bytes] = Counter()

    async def on_message(message: Msg) -> None:
        received[message.data] += 1

    collector = await nats.connect(second.url)
    await collector.subscribe("count", cb=on_message)
    clients = [Client(number) for number in range(CLIENTS)]
    for client in clients:
        await client.connect(first.url)
    await wait_until(lambda: all(client.connection.discovered_servers for client in clients))
    # The subscription needs time to reach the first server.
    while not received:
        await clients[0].connection.publish("count")
        await asyncio.sleep(PAUSE)
    publishers = asyncio.gather(*(client.publish_until_moved(second.port) for client in clients))
    await wait_until(lambda: all(client.confirmed for client in clients))
    first.process.send_signal(signal.SIGUSR2)
    await publishers
    await wait_until(lambda: first.process.poll() is not None)
    assert first.process.returncode == 0, first.log()
    assert all(client.is_told for client in clients), "not all clients were told"
    confirmed = {payload for client in clients for payload in client.confirmed}
    # A lost message ends the test here, with a timeout.
    await wait_until(lambda: confirmed <= received.keys())
    await collector.drain()
    assert all(received[payload] == 1 for payload in confirmed), "messages were repeated"
    await asyncio.gather(*(client.connection.close() for client in clients))


async def run(command: list[str]) -> None:
    with Server(command) as first:
        route = re.compile(r"route connections on (\S+)\s")
        await wait_until(lambda: route.search(first.log()))
        with Server([*command, "--routes", f"nats://{route.findall(first.log())[0]}"]) as second:
            await move_clients(first, second)


def main() -> None:
    with tempfile.NamedTemporaryFile("w") as config:
        config.write(CONFIG)
        config.flush()
        asyncio.run(asyncio.wait_for(run([*sys.argv[1:], "-c", config.name]), TIMEOUT))
    print("interop: nats-py", *sys.argv[2:], CLIENTS, "clients moved in lame duck mode")


if __name__ == "__main__":
    main()
