"""Clients that give the monitoring something to show: steady traffic, a slow consumer, and hostile names."""

import contextlib
import json
import math
import selectors
import socket
import threading
import time
from collections.abc import Iterable
from typing import NamedTuple, Self

from server_process import TIMEOUT, Server

# Password of all users.
PASSWORD = "secret"
# Seconds between two rounds of the publishers.
ROUND_TIME = 0.05

# Fifty texts that mean something in HTML, JavaScript, a URL, JSON or a scrape, or that disturb a layout.
HOSTILE_NAMES = [
    *["<script>alert(1)</script>", "<img src=x onerror=alert(1)>", "<svg/onload=alert(1)>", "<b>bold</b>", "<!--"],
    *["</td></tr></table><h1>out", "<style>*{display:none}</style>", "<iframe src=varz>", "<plaintext>", "]]>"],
    *['"><input autofocus onfocus=alert(1)>', "' onmouseover='alert(1)", '<a href="varz">link</a>', "&lt;&amp;&#60;"],
    *["<meta http-equiv=refresh content=0>", "<base href=/other/>", '<form id="search">', "javascript:alert(1)"],
    *["${alert(1)}", "{{7*7}}", "`;alert(1)//", "$&$1$'", "%s%n%00", "a&search=b#c+d", "../../varz", "(.*[+"],
    *["__proto__", "constructor", "null", "NaN", '{"cid":1}', "back\\slash\\", '"} 1\nfake_series{a="', "\\u0041\\n"],
    *["line\r\nbreak", "tab\there", "nul\0byte", "\x1b[31mred\x7f", "line\u2028separator", "   ", " padded "],
    *["\u202egnp.exe", "\u2066open isolate", "שלום עולם", "名前テスト", "👩‍👩‍👧🔥", "Z" + "\u0301\u0316" * 50],
    *["W" * 3000, "é" * 500, "<i>long</i> " * 200],
]


def authorization(users: Iterable[str]) -> str:
    """Returns the block of a configuration with these users. They must not publish to `forbidden`."""

    def escaped(text: str) -> str:
        return "".join(c if c.isalnum() or not c.isascii() else f"\\x{ord(c):02x}" for c in text)

    rest = f'password: {PASSWORD}, permissions: {{ publish: {{ deny: "forbidden" }} }}'
    lines = "".join(f'{{ user: "{escaped(user)}", {rest} }}\n' for user in users)
    return f"authorization {{ timeout: {TIMEOUT}, users: [\n{lines}] }}\n"


class Client(contextlib.AbstractContextManager["Client"]):
    """Connection that reads only when it is told to. Raises ConnectionError if the login is refused."""

    def __init__(self, server: Server, name: str, user: str | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", server.port), TIMEOUT)
        login = {"user": user, "pass": PASSWORD} if user else {}
        options = {"verbose": False, "name": name, "lang": "python", "version": "3", **login}
        self.socket.sendall(f"CONNECT {json.dumps(options, ensure_ascii=False)}\r\n".encode())
        self.flush()

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def subscribe(self, subject: str) -> Self:
        """Subscribes, and waits until the subscription is in effect."""
        self.socket.sendall(f"SUB {subject} {subject}\r\n".encode())
        self.flush()
        return self

    def publish(self, subject: str, size: int, count: int = 1) -> None:
        """Sends `count` messages of `size` bytes."""
        self.socket.sendall(f"PUB {subject} {size}\r\n{'x' * size}\r\n".encode() * count)

    def read(self) -> bytes:
        """Returns the next data, which is empty at the end of the connection. Answers a PING in it."""
        data = self.socket.recv(1 << 18)
        if b"PING\r\n" in data:
            self.socket.sendall(b"PONG\r\n")
        return data

    def flush(self) -> None:
        """Waits until the server has handled all that was sent. Drops the messages that arrive meanwhile."""
        self.socket.sendall(b"PING\r\n")
        received = b""
        while b"PONG\r\n" not in received:
            if not (data := self.read()):
                self.socket.close()
                raise ConnectionError(received[-200:])
            received = received[-200:] + data


def flood(server: Server, subject: str, megabytes: int, user: str | None = None) -> None:
    """Publishes this much data. It piles up in the server for a subscriber that does not read."""
    with Client(server, "flood", user) as publisher:
        for _ in range(megabytes):
            publisher.publish(subject, 1 << 16, 16)
        publisher.flush()


class Stream(NamedTuple):
    """Messages of `size` bytes that a client publishes. Their number per second swings around `rate`."""

    client: Client
    subject: str
    rate: int
    size: int = 100


class Traffic(contextlib.AbstractContextManager["Traffic"]):
    """Thread that publishes `streams`, and reads for their clients and for `readers`. It closes them at its end."""

    def __init__(self, streams: list[Stream], readers: list[Client]) -> None:
        self.streams = streams
        self.clients = {*readers, *(stream.client for stream in streams)}
        self.has_ended = threading.Event()
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def __exit__(self, *_: object) -> None:
        self.has_ended.set()
        self.thread.join()
        for client in self.clients:
            client.socket.close()

    def run(self) -> None:
        """Publishes and reads in rounds. Leaves out the clients whose server has gone."""
        with selectors.DefaultSelector() as selector:
            for client in self.clients:
                selector.register(client.socket, selectors.EVENT_READ, client)
            while not self.has_ended.is_set():
                now = time.monotonic()
                for number, (client, subject, rate, size) in enumerate(self.streams):
                    swing = 1 + 0.3 * math.sin(now / (31 + 9 * number)) + 0.15 * math.sin(now / (7 + number))
                    with contextlib.suppress(ConnectionError):
                        client.publish(subject, size, math.ceil(rate * swing * ROUND_TIME))
                while (rest := now + ROUND_TIME - time.monotonic()) > 0:
                    for key, _ in selector.select(rest):
                        with contextlib.suppress(ConnectionError):
                            if key.data.read():
                                continue
                        selector.unregister(key.fileobj)


def call(server: Server, requests: Iterable[tuple[str, object]], user: str | None = None) -> None:
    """Sends requests to JetStream, one after the other. A body that is no text is sent as JSON."""
    with Client(server, "setup", user).subscribe("answers") as client, client.socket.makefile("rb") as lines:
        for subject, body in requests:
            text = body if isinstance(body, str) else json.dumps(body)
            client.socket.sendall(f"PUB {subject} answers {len(text.encode())}\r\n{text}\r\n".encode())
            answer = json.loads(next(line for line in lines if line.startswith(b"{")))
            assert "error" not in answer, answer


def new_stream(name: str, **settings: object) -> tuple[str, object]:
    """Returns the request that creates a stream. Its subject is its name by default."""
    return f"$JS.API.STREAM.CREATE.{name}", {"name": name, **settings}


def new_consumer(stream: str, name: str, **settings: object) -> tuple[str, object]:
    """Returns the request that creates a durable consumer."""
    config = {"durable_name": name, "ack_policy": "explicit", **settings}
    return f"$JS.API.CONSUMER.CREATE.{stream}.{name}", {"stream_name": stream, "config": config}


def add_stream(server: Server, name: str, payloads: list[str]) -> None:
    """Creates a JetStream stream on the subject `name` with the consumer `worker`, and stores messages in it."""
    call(server, [new_stream(name), new_consumer(name, "worker"), *((name, payload) for payload in payloads)])
