"""Ends one of two servers by lame duck mode while clients of nats-py use it.

scripts/lame-duck starts this program. ../lameduck/main.go is the same test with nats.go.

The clients know only the first server, and learn of the second one from it. Each client publishes
numbered messages and waits for a PONG after each. A collector on the second server must receive
every message that was confirmed in this way. The exit code is 1 if a message is missing, if the
connections are not closed evenly, or if the first server does not end with exit code 0.
"""

import argparse
import asyncio
import contextlib
import itertools
import math
import re
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable

import nats.errors
from nats.aio.client import Client as Connection
from nats.aio.msg import Msg
from server_process import Server, cluster_flags

# Client port of the server that ends.
FIRST_PORT = 4222
# Client port of the server that remains.
SECOND_PORT = 4223
# Time in seconds between two messages of a client. One thread runs all clients.
PAUSE = 0.5
# Time limit in seconds for each response of a server.
TIMEOUT = 10
# How far the closed share of the connections may be from a constant rate.
MAX_DEVIATION = 0.1


class Client:
    """Client that publishes numbered messages and answers requests."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.connection = Connection()
        self.published = 0
        # Numbers of the messages that a PONG has confirmed.
        self.confirmed: list[int] = []
        # Whether the first server has announced lame duck mode.
        self.is_told = False
        # Monotonic time in seconds when the first server closed the connection.
        self.closed = math.inf

    async def connect(self) -> None:
        """Connects to the first server."""

        async def on_lame_duck() -> None:
            self.is_told = True

        async def on_disconnect() -> None:
            self.closed = min(self.closed, time.monotonic())

        async def on_error(error: Exception) -> None:
            # The first server closes the connection and refuses new ones.
            if not isinstance(error, ConnectionError | nats.errors.UnexpectedEOF):
                print(f"client {self.number}: {error!r}", file=sys.stderr)

        async def on_request(message: Msg) -> None:
            await message.respond(b"")

        await self.connection.connect(
            f"nats://127.0.0.1:{FIRST_PORT}",
            name=f"client {self.number}",
            connect_timeout=TIMEOUT,
            lame_duck_mode_cb=on_lame_duck,
            disconnected_cb=on_disconnect,
            error_cb=on_error,
        )
        await self.connection.subscribe(f"here.{self.number}", cb=on_request)

    def port(self) -> int | None:
        """Returns the port of the current server, or None while the client reconnects."""
        url = self.connection.connected_url
        return url.port if url else None

    async def publish(self, delay: float, is_over: asyncio.Event) -> None:
        """Waits for `delay` seconds, and then publishes messages until `is_over` is set."""
        await asyncio.sleep(delay)
        while not is_over.is_set():
            port = self.port()
            self.published += 1
            await self.connection.publish(f"count.{self.number}", b"%d" % self.published)
            # nats-py writes a PING before the messages in its buffer. Therefore only the second
            # PONG confirms the message.
            if port and await self.ping(port) and await self.ping(port):
                self.confirmed.append(self.published)
            await asyncio.sleep(PAUSE)

    async def ping(self, port: int) -> bool:
        """Sends a PING. Returns whether the server with this port has answered it."""
        try:
            await self.connection.flush(TIMEOUT)
        except nats.errors.FlushTimeoutError:
            return False
        return self.port() == port


class Collector:
    """Subscriber on the second server that receives the messages of all clients."""

    def __init__(self) -> None:
        self.connection = Connection()
        # Number of copies of each message, by the numbers of the client and of the message.
        self.received: Counter[tuple[int, int]] = Counter()

    async def connect(self) -> None:
        """Connects and subscribes."""

        async def on_message(message: Msg) -> None:
            self.received[int(message.subject.removeprefix("count.")), int(message.data)] += 1

        await self.connection.connect(f"nats://127.0.0.1:{SECOND_PORT}", connect_timeout=TIMEOUT)
        self.subscription = await self.connection.subscribe("count.*", cb=on_message)

    async def request_all(self, clients: list[Client]) -> None:
        """Sends a request to each client. Raises an error if one does not answer."""
        for client in clients:
            try:
                await self.connection.request(f"here.{client.number}", timeout=TIMEOUT)
            except nats.errors.Error as error:
                raise RuntimeError(f"client {client.number} does not answer: {error}") from error

    async def check(self, clients: list[Client]) -> list[str]:
        """Checks that each confirmed message has arrived once. Returns the faults."""
        await self.request_all(clients)
        # The replies have arrived after all messages, which may still wait in the subscription.
        await self.subscription.drain()
        published = sum(client.published for client in clients)
        confirmed = {(client.number, number) for client in clients for number in client.confirmed}
        lost = len(confirmed - self.received.keys())
        repeated = self.received.total() - len(self.received)
        print(f"{published} messages, {len(confirmed)} of them confirmed: {lost} lost, {repeated} repeated")
        if not confirmed:
            return ["no message was confirmed"]
        return ["messages were lost or repeated"] if lost or repeated else []


def check_times(clients: list[Client], begin: float, duration: float, grace: float) -> list[str]:
    """Checks that all clients were told of the end and closed evenly. Returns the faults."""
    times = sorted(client.closed - begin for client in clients)
    told = sum(client.is_told for client in clients)
    longest = max((later - earlier for earlier, later in itertools.pairwise(times)), default=0)
    shares = [(closed - grace) / (duration - grace) for closed in times]
    deviation = max(abs(share - (index + 0.5) / len(shares)) for index, share in enumerate(shares))
    print(
        f"{told} of them were told, and closed from {times[0]:.2f} s to {times[-1]:.2f} s, "
        f"at most {1000 * longest:.0f} ms apart, {100 * deviation:.1f} % from a constant rate"
    )
    if told < len(clients):
        return ["not all clients were told"]
    return ["the connections were not closed evenly"] if deviation > MAX_DEVIATION else []


async def wait_for(what: str, is_reached: Callable[[], bool], timeout: float = TIMEOUT) -> None:
    """Waits until a condition is true. Raises an error after `timeout` seconds."""
    deadline = time.monotonic() + timeout
    while not is_reached():
        if time.monotonic() > deadline:
            raise RuntimeError(f"waited {timeout} s for {what}")
        await asyncio.sleep(0.02)


async def run(first: Server, count: int, duration: float, grace: float) -> list[str]:
    """Connects the clients, and ends the first server. Returns the faults."""
    collector = Collector()
    await collector.connect()
    clients = [Client(number) for number in range(count)]
    for client in clients:
        await client.connect()
    await wait_for(
        "all clients to know the second server", lambda: all(client.connection.discovered_servers for client in clients)
    )
    # The subscription of the collector needs time to reach the first server.
    await asyncio.sleep(1)
    is_over = asyncio.Event()
    publishers = [asyncio.create_task(client.publish(PAUSE * client.number / count, is_over)) for client in clients]
    # Some messages pass before the signal, and some after the last client has moved.
    await asyncio.sleep(1)
    begin = time.monotonic()
    first.process.send_signal(signal.SIGUSR2)
    await wait_for("the first server to end", lambda: first.process.poll() is not None, duration + grace + TIMEOUT)
    code = first.process.returncode
    print(f"{count} clients: the first server has ended after {time.monotonic() - begin:.1f} s with exit code {code}")
    await wait_for(
        "all clients to use the second server", lambda: all(client.port() == SECOND_PORT for client in clients)
    )
    await asyncio.sleep(1)
    is_over.set()
    await asyncio.gather(*publishers)
    faults = [f"the first server has ended with exit code {code}"] if code else []
    faults += check_times(clients, begin, duration, grace) + await collector.check(clients)
    await asyncio.gather(collector.connection.close(), *(client.connection.close() for client in clients))
    return faults


def seconds(text: str) -> float:
    """Converts a duration such as `500ms` or `1m30s` to seconds."""
    part = r"([\d.]+)(ms|s|m|h)"
    if not re.fullmatch(f"({part})+", text):
        raise ValueError(text)
    units = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
    return sum(float(number) * units[unit] for number, unit in re.findall(part, text))


def main() -> int:
    """Starts both servers and runs the test. Returns the exit code."""
    parser = argparse.ArgumentParser(prog="scripts/lame-duck --client python")
    parser.add_argument("-clients", "--clients", type=int, default=1000, help="number of clients")
    parser.add_argument("-duration", "--duration", type=seconds, default="20s", help="lame_duck_duration")
    parser.add_argument("-grace", "--grace", type=seconds, default="2s", help="lame_duck_grace_period")
    parser.add_argument("server")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if options.clients < 1 or options.grace >= options.duration:
        parser.error("the test needs at least one client, and a duration above the grace period")
    with tempfile.NamedTemporaryFile("w") as config, tempfile.TemporaryFile() as log, contextlib.ExitStack() as stack:
        config.write(f'lame_duck_duration: "{options.duration:g}s"\nlame_duck_grace_period: "{options.grace:g}s"\n')
        config.flush()
        command = [options.server, "-c", config.name, *options.arguments]
        first = Server(command + cluster_flags(FIRST_PORT, SECOND_PORT), FIRST_PORT, log)
        second = Server(command + cluster_flags(SECOND_PORT, FIRST_PORT), SECOND_PORT, log)
        try:
            for server in first, second:
                server.start()
                stack.callback(server.stop)
            faults = asyncio.run(run(first, options.clients, options.duration, options.grace))
        except (OSError, RuntimeError, nats.errors.Error) as error:
            log.seek(0)
            faults = [f"{error}\n{log.read().decode(errors='replace')}"]
    for fault in faults:
        print("lame-duck:", fault, file=sys.stderr)
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
