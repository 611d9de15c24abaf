"""Server process for the scripts and for the tests with nats-py."""

import os
import re
import socket
import subprocess
import tempfile
import time
from typing import Self

# Time limit in seconds for the start and for the end of a server.
TIMEOUT = 60
# Port number with which the server selects a free port.
FREE_PORT = -1


class ServerEndedError(RuntimeError):
    """The server has ended by itself. The text is the end of its log."""


class Server:
    """Server on the loopback interface. `with` starts and kills it. It can be started again after it has ended.

    With a fixed `port`, the monitoring port is 4000 higher. Otherwise both are free ports, which are known after
    the start.
    """

    process: subprocess.Popen[bytes]

    def __init__(self, command: list[str], port: int = FREE_PORT) -> None:
        self.port = port
        self.http_port = FREE_PORT if port == FREE_PORT else port + 4000
        self.has_free_ports = port == FREE_PORT
        self.command = [*command, "-a", "127.0.0.1", "-p", str(port), "-m", str(self.http_port)]
        self.is_started = False
        self.last_log = ""

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def url(self) -> str:
        """URL for clients."""
        return f"nats://127.0.0.1:{self.port}"

    def start(self) -> None:
        """Starts the server, and waits until it accepts clients. Raises ServerEndedError or TimeoutError."""
        self.stop()
        self.log_file = tempfile.TemporaryFile()  # noqa: SIM115 (`stop` closes it)
        self.process = subprocess.Popen(self.command, stdout=self.log_file, stderr=self.log_file)
        self.is_started = True
        deadline = time.monotonic() + TIMEOUT
        try:
            while not self.is_ready():
                self.check_running()
                if time.monotonic() > deadline:
                    raise TimeoutError(f"the server has not started: {' '.join(self.command)}")
                time.sleep(0.005)
        except BaseException:
            self.stop()
            raise

    def keep_ports(self) -> None:
        """Makes the next starts use the free ports that the server has now."""
        self.command[-4:] = ["-p", str(self.port), "-m", str(self.http_port)]

    def is_ready(self) -> bool:
        """Returns whether both ports are open. Reads free ports from the log."""
        if not self.has_free_ports:
            return is_listening(self.http_port) and is_listening(self.port)
        ports = dict(re.findall(r"(client connections|http monitor) on \S+:(\d+)\s", self.log()))
        if len(ports) < 2:
            return False
        self.port, self.http_port = int(ports["client connections"]), int(ports["http monitor"])
        return True

    def log(self) -> str:
        """Returns the output of the server since its last start."""
        if not self.is_started:
            return self.last_log
        # The server shares the position in the file, and `pread` does not move it.
        file = self.log_file.fileno()
        return os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")

    def check_running(self) -> None:
        """Raises ServerEndedError if the server has ended."""
        if self.process.poll() is not None:
            raise ServerEndedError(self.log()[-2000:])

    def terminate(self) -> None:
        """Sends SIGTERM. Raises an error unless the server ends with exit code 0."""
        self.process.terminate()
        if code := self.process.wait(TIMEOUT):
            raise RuntimeError(f"the server has ended with exit code {code}:\n{self.log()}")

    def stop(self) -> None:
        """Kills the server if it is running."""
        if self.is_started:
            self.process.kill()
            self.process.wait()
            self.last_log = self.log()
            self.log_file.close()
            self.is_started = False


def is_listening(port: int) -> bool:
    """Returns whether a port of the loopback interface accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
