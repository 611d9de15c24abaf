"""Starts a server, and finds out who may log in, publish and subscribe on each of its ports."""

import contextlib
import json
import pathlib
import re
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator

from files import SUBJECTS, USERS, Block

# Time limit in seconds for a start, and for each answer.
TIMEOUT = 60
# The block of each port, by the word for it in the log.
PORTS = {"client": "", "websocket": "websocket", "MQTT": "mqtt", "leafnode": "leafnodes", "route": "cluster",
         "gateways": "gateway"}
LOGINS: dict[str, dict[str, str]] = {
    "stranger": {}, "token": {"auth_token": "pw"}, "name alone": {"user": "bob"},
    "wrong password": {"user": "bob", "pass": "no"}, **{it: {"user": it, "pass": "pw"} for it in USERS}}
UPGRADE = (b"GET / HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
           b"Sec-WebSocket-Key: MDEyMzQ1Njc4OWFiY2RlZg==\r\nSec-WebSocket-Version: 13\r\n\r\n")


class RefusedError(Exception):
    """The server does not start. The text is its output."""


class Peer:
    """Connection that speaks the text protocol of one port. Each method raises OSError if the server closes it."""

    def __init__(self, kind: str, port: int, tls: ssl.SSLContext | None) -> None:
        self.kind = kind
        self.info: dict[str, object] = {}
        self.messages: set[str] = set()
        self.input = b""
        self.has_frames = False
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if kind in ("client", "leafnode"):
            self.info = json.loads(self.line()[5:])
            if tls and not (self.info.get("tls_required") or self.info.get("tls_available")):
                raise ConnectionError
        if tls:
            self.socket = tls.wrap_socket(self.socket)
        if kind == "websocket":
            self.send(UPGRADE)
            head = b""
            while not head.endswith(b"\r\n\r\n"):
                head += self.take(1)
            if not head.startswith(b"HTTP/1.1 101"):
                raise ConnectionError
            self.has_frames = True
            self.info = json.loads(self.line()[5:])

    def take(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            if not (more := self.socket.recv(count - len(data))):
                raise ConnectionError
            data += more
        return data

    def line(self) -> str:
        while b"\r\n" not in self.input:
            if self.has_frames:
                length = self.take(2)[1]
                self.input += self.take(length if length < 126 else int.from_bytes(self.take(2)))
            elif more := self.socket.recv(65536):
                self.input += more
            else:
                raise ConnectionError
        line, self.input = self.input.split(b"\r\n", 1)
        return line.decode(errors="replace")

    def send(self, data: bytes) -> None:
        self.socket.sendall(b"\x82\xfe" + len(data).to_bytes(2) + bytes(4) + data if self.has_frames else data)

    def flush(self, data: bytes = b"") -> None:
        """Sends `data`, and takes the messages that arrive before the server has confirmed it."""
        self.send(data + b"PING\r\n")
        while (line := self.line()) != "PONG":
            if line.startswith(("MSG ", "LMSG ")) and line.split()[1] in SUBJECTS:
                self.messages.add(f"{line.split()[1]} from {self.line()}")
            elif line.startswith("-ERR") and "Permissions" not in line:
                raise ConnectionError

    def log_in(self, name: str, login: dict[str, str]) -> None:
        gateway = {"gateway": "WEST"} if self.kind == "gateways" else {}
        cluster = {"cluster": "EAST"} if self.kind == "route" else {}
        fields = {"verbose": False, "name": name.replace(" ", "_"), "headers": True, **gateway, **cluster, **login}
        self.flush(f"CONNECT {json.dumps(fields)}\r\n".encode())

    def subscribe(self) -> None:
        lines = [f"LS+ {it}" if self.kind == "leafnode" else f"SUB {it} {it}" for it in SUBJECTS]
        self.flush("\r\n".join([*lines, ""]).encode())

    def publish(self, text: str) -> None:
        operation = "LMSG" if self.kind == "leafnode" else "PUB"
        for subject in SUBJECTS:
            self.flush(f"{operation} {subject} {len(text)}\r\n{text}\r\n".encode())


def string(text: str) -> bytes:
    return len(text).to_bytes(2) + text.encode()


def packet(first: int, body: bytes) -> bytes:
    return bytes([first, len(body)]) + body


class Device(Peer):
    """Connection that speaks MQTT 3.1.1. All its packets are shorter than 128 bytes."""

    def flush(self, data: bytes = b"") -> None:
        self.send(data + packet(0xC0, b""))
        while (head := self.take(2))[0] != 0xD0:
            body = self.take(head[1])
            if head[0] == 0x30:
                end = 2 + body[1]
                self.messages.add(f"{body[2:end].decode().replace('/', '.')} from {body[end:].decode()}")

    def log_in(self, name: str, login: dict[str, str]) -> None:
        fields = ["any", login["auth_token"]] if "auth_token" in login else list(login.values())
        flags = bytes([4, (0x02, 0x82, 0xC2)[len(fields)], 0, 0])
        self.send(packet(0x10, string("MQTT") + flags + b"".join(map(string, [re.sub(r"\W", "", name), *fields]))))
        if self.take(4) != b"\x20\x02\x00\x00":
            raise ConnectionError

    def subscribe(self) -> None:
        self.flush(packet(0x82, b"\x00\x01" + b"".join(string(it.replace(".", "/")) + b"\x00" for it in SUBJECTS)))

    def publish(self, text: str) -> None:
        self.flush(b"".join(packet(0x30, string(it.replace(".", "/")) + text.encode()) for it in SUBJECTS))


@contextlib.contextmanager
def running(command: list[str], folder: pathlib.Path, file: Block) -> Iterator[dict[str, int]]:
    """Starts a server with the files in `folder`, and yields its ports. Raises RefusedError."""
    expected = {word for word, key in PORTS.items() if not key or file.get(key, "listen")}
    with subprocess.Popen([*command, "-c", "main.conf"], cwd=folder, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr
        timer = threading.Timer(TIMEOUT, process.kill)
        timer.start()
        try:
            log, ports = "", dict[str, int]()
            while "Server is ready" not in log or not expected <= set(ports):
                if not (line := process.stderr.readline()):
                    raise RefusedError(log)
                log += line
                ports |= {word: int(port) for word, port in re.findall(r"Listening for (\w+) .*:(\d+)$", line)}
            timer.cancel()
            # A full pipe would stop the server.
            threading.Thread(target=process.stderr.read).start()
            yield ports
        finally:
            timer.cancel()
            process.kill()


def observe(command: list[str], folder: pathlib.Path, file: Block, without_password: set[str]) -> set[str]:
    """Returns a sentence for each login that succeeds, and for each message that reaches a peer.

    Peers with a certificate send no credentials to the ports in `without_password`.
    """
    facts, peers = set[str](), dict[str, Peer]()
    with running(command, folder, file) as ports:
        for kind, port in sorted(ports.items()):
            for way, tls in transports(folder.parent, file.get(*filter(None, [PORTS[kind], "tls"])) is not None):
                for who, login in LOGINS.items():
                    name = f"{kind} {way} {who}"
                    with contextlib.suppress(ConnectionError, ssl.SSLError):
                        peer = (Device if kind == "MQTT" else Peer)(kind, port, tls)
                        peer.log_in(name, {} if way == "certificate" and kind in without_password else login)
                        facts.add(f"{name} logs in" + " and has a nonce" * ("nonce" in peer.info))
                        if kind not in ("route", "gateways"):
                            peer.subscribe()
                            peers[name] = peer
        # A hub closes a leaf for a denied message, so leaves receive first and publish last.
        leaves = {name: peer for name, peer in peers.items() if peer.kind == "leafnode"}
        others = {name: peer for name, peer in peers.items() if name not in leaves}
        for publishers, receivers in (others, peers), (leaves, others):
            for name, peer in publishers.items():
                with contextlib.suppress(ConnectionError, ssl.SSLError):
                    peer.publish(name)
            for name, peer in receivers.items():
                with contextlib.suppress(ConnectionError, ssl.SSLError):
                    peer.flush()
                facts.update(f"{name} gets {it}" for it in peer.messages)
        for peer in peers.values():
            peer.socket.close()
    return facts


def transports(certificates: pathlib.Path, has_tls: bool) -> Iterator[tuple[str, ssl.SSLContext | None]]:
    """Yields the ways to connect. If a port has no `tls` block, a plain login shows that it works without."""
    yield "plain", None
    for way in ("tls", "certificate") if has_tls else ():
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(certificates / "ca.pem")
        if way == "certificate":
            context.load_cert_chain(certificates / "client-cert.pem", certificates / "client-key.pem")
        yield way, context
