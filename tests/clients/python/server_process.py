"""Server process for the tests with nats-py."""

import socket
import subprocess
import time
from typing import IO

# Time limit in seconds for the start of a server.
START_TIMEOUT = 10


class Server:
    """Server on the loopback interface. It can be started again after it has ended."""

    process: subprocess.Popen[bytes]

    def __init__(self, command: list[str], port: int, log: IO[bytes] | None = None) -> None:
        self.port = port
        self.http_port = port + 4000
        self.command = [*command, "-a", "127.0.0.1", "-p", str(port), "-m", str(self.http_port)]
        self.log = log
        self.is_started = False

    def start(self) -> None:
        """Starts the server, and waits until it accepts clients."""
        self.process = subprocess.Popen(self.command, stdout=self.log, stderr=self.log)
        self.is_started = True
        deadline = time.monotonic() + START_TIMEOUT
        while not (is_listening(self.http_port) and is_listening(self.port)):
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.stop()
                raise RuntimeError(f"the server has not started: {' '.join(self.command)}")
            time.sleep(0.01)

    def stop(self) -> None:
        """Kills the server if it is running."""
        if self.is_started:
            self.process.kill()
            self.process.wait()


def is_listening(port: int) -> bool:
    """Returns whether a port of the loopback interface accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def cluster_flags(port: int, other_port: int) -> list[str]:
    """Returns the flags for a server with a route to another one. Both ports are client ports."""
    own, other = (f"nats://127.0.0.1:{number + 2000}" for number in (port, other_port))
    return ["--cluster_name", "tests", "--cluster", own, "--routes", other]
