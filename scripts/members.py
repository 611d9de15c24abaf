"""Three servers with JetStream in one cluster, for the measurements."""

import contextlib
import http.client
import json
import pathlib
import socket
import time
from collections.abc import Callable, Iterator
from typing import Any

from server_process import TIMEOUT, Server


def free_port() -> int:
    """Returns a port that the kernel gives to nobody else until this process ends."""
    holder = socket.socket()
    # A server can still listen there, because this socket does not.
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    port: int = holder.getsockname()[1]
    holder.detach()
    return port


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 2 * TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.02)


def page(server: Server, path: str) -> dict[str, Any]:
    """Returns a monitoring page, which is empty unless its status is 200."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.http_port, timeout=TIMEOUT)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return json.load(response) if response.status == 200 else {}


def wait_for_health(servers: list[Server]) -> None:
    wait_until("the members are not healthy", lambda: all(page(it, "/healthz") for it in servers))


@contextlib.contextmanager
def cluster(command: list[str], folder: str, settings: str = "") -> Iterator[list[Server]]:
    """Runs healthy members. Their names, tags and stores in `folder` are n0 to n2."""
    routes = [f"nats://127.0.0.1:{free_port()}" for _ in range(3)]
    with contextlib.ExitStack() as stack:
        servers = []
        for at, route in enumerate(routes):
            file = pathlib.Path(folder, f"n{at}.conf")
            file.write_text(f"server_name: n{at}, server_tags: n{at}\n{settings}")
            flags = ["-js", "-sd", f"{folder}/n{at}", "--cluster_name", "C", "--cluster", route]
            server = Server([*command, "-c", str(file), *flags, "--routes", ",".join(routes)])
            servers.append(stack.enter_context(server))
        wait_for_health(servers)
        yield servers


def cpu_ns(servers: list[Server]) -> int:
    """Returns the CPU time that all threads of the servers have used."""
    # This is the clock that `clock_getcpuclockid` returns for a process.
    return sum(time.clock_gettime_ns(~it.process.pid << 3 | 2) for it in servers)


def request(server: Server, subject: str, body: str = "", seconds: float = 2, fields: str = "") -> tuple[str, bytes]:
    """Returns the reply subject and the payload of the answer. Raises TimeoutError without one."""
    with socket.create_connection(("127.0.0.1", server.port), timeout=seconds) as connection:
        inbox = f"_INBOX.{time.time_ns()}"
        head = fields and f"NATS/1.0\r\n{fields}\r\n\r\n"
        line = f"HPUB {subject} {inbox} {len(head)}" if head else f"PUB {subject} {inbox}"
        start = f"CONNECT {json.dumps({'headers': bool(head)})}\r\nSUB {inbox} 1\r\n"
        connection.sendall(f"{start}{line} {len(head + body)}\r\n{head}{body}\r\n".encode())
        lines = connection.makefile("rb")
        words = next(it for it in lines if it.startswith(b"MSG")).decode().split()
        return words[3], lines.read(int(words[-1]))


def api(server: Server, call: str, body: object = None,
        until: Callable[[Any], bool] = lambda it: "error" not in it) -> dict[str, Any]:
    """Repeats a request to the API until its answer is the wanted one."""
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        with contextlib.suppress(TimeoutError):
            if until(answer := json.loads(request(server, f"$JS.API.{call}", json.dumps(body) if body else "")[1])):
                return dict(answer)
        time.sleep(0.1)
    raise TimeoutError(call)


def leader(server: Server, call: str) -> int:
    """Returns the number of the member that an info names as the leader."""
    return int(api(server, call, until=lambda it: "leader" in it.get("cluster", {}))["cluster"]["leader"][1:])
