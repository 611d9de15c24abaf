"""Servers with a configuration file, for the checks of the monitoring."""

import contextlib
import pathlib
import re
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

from server_process import TIMEOUT, Server

Value = TypeVar("Value")


def wait_for(what: str, probe: Callable[[], Value | None], seconds: float = TIMEOUT) -> Value:
    """Calls `probe` until its result is true, and returns that. Raises TimeoutError."""
    deadline = time.monotonic() + seconds
    while not (result := probe()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited in vain for {what}")
        time.sleep(0.1)
    return result


class ConfiguredServer(Server):
    """Server with the configuration `text`, which it reads from `file`."""

    def __init__(self, program: str, file: pathlib.Path, text: str, shards: int) -> None:
        super().__init__([program, "-c", str(file), "--cores", str(shards)])
        self.file, self.text = file, text
        file.write_text(text, encoding="utf-8")

    def reload(self, more: str) -> None:
        """Makes the server load its first configuration with the lines `more`."""
        self.file.write_text(f"{self.text}\n{more}\n", encoding="utf-8")
        self.process.send_signal(signal.SIGHUP)

    def route_url(self) -> str:
        """Returns the URL with which other servers open a route to this one."""
        found = wait_for("the port for routes", lambda: re.search(r"route connections on (\S+:\d+)\s", self.log()))
        return f"nats://{found[1]}"

    def route_port(self) -> int:
        """Returns the port for routes."""
        return int(self.route_url().rpartition(":")[2])


@contextlib.contextmanager
def configured(program: str, text: str = "", shards: int = 2) -> Iterator[ConfiguredServer]:
    """Runs a server with the configuration `text`."""
    with (
        tempfile.TemporaryDirectory() as folder,
        ConfiguredServer(program, pathlib.Path(folder, "server.conf"), text, shards) as server,
    ):
        yield server


@contextlib.contextmanager
def cluster(
    program: str, size: int, text: str = "", in_cluster: str = "", shards: int = 2
) -> Iterator[list[ConfiguredServer]]:
    """Runs the servers east-1, east-2 and so on. Each has configured routes to those before it.

    All have the configuration `text`, and the lines `in_cluster` in their block `cluster`.
    """
    servers: list[ConfiguredServer] = []
    with contextlib.ExitStack() as stack:
        for number in range(1, size + 1):
            routes = ", ".join(f'"{server.route_url()}"' for server in servers)
            block = f'cluster {{\nname: east\nlisten: "127.0.0.1:-1"\nroutes: [{routes}]\n{in_cluster}\n}}'
            member = configured(program, f"server_name: east-{number}\n{block}\n{text}", shards)
            servers.append(stack.enter_context(member))
        yield servers
