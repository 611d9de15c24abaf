"""Tests a server behind HAProxy, for scripts/check-proxy."""

import contextlib
import json
import pathlib
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator

from installs import debian_program
from server_process import TIMEOUT, Server

ROOT = pathlib.Path(__file__).resolve().parents[3]
# Address of the clients. HAProxy connects to the server from 127.0.0.1.
CLIENT_IP = "127.0.0.77"
UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)


def check(condition: object, claim: str) -> None:
    """Ends the script if a claim is false."""
    if not condition:
        sys.exit(f"check-proxy: FAILED: {claim}")


@contextlib.contextmanager
def haproxy(folder: pathlib.Path, keyword: str, target: int) -> Iterator[int]:
    """Runs HAProxy in front of the port `target`. `keyword` selects its header. Yields its own port."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        configuration = folder / "haproxy.cfg"
        timeouts = "".join(f"  timeout {name} {TIMEOUT}s\n" for name in ["connect", "client", "server"])
        configuration.write_text(
            f"global\n  maxconn 100\nlisten nats\n  mode tcp\n{timeouts}  bind fd@{listener.fileno()}\n"
            f"  server one 127.0.0.1:{target} {keyword}\n"
        )
        command = [debian_program("haproxy"), "-db", "-f", str(configuration)]
        with subprocess.Popen(command, pass_fds=[listener.fileno()]) as process:
            try:
                yield listener.getsockname()[1]
            finally:
                process.kill()


def read_until(connection: socket.socket, end: bytes) -> bytes:
    """Returns the input up to and including `end`."""
    data = b""
    while not data.endswith(end):
        byte = connection.recv(1)
        check(byte, f"the server sends {end!r} after {data!r}")
        data += byte
    return data


def check_client(server: Server, port: int, is_websocket: bool, tls: ssl.SSLContext | None, is_first: bool) -> None:
    """Exchanges a message through a port of HAProxy, and looks for the client's address in the server."""
    with contextlib.ExitStack() as stack:
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", port), TIMEOUT, (CLIENT_IP, 0)))
        own_port = connection.getsockname()[1]
        if not is_first:
            check(b"client_ip" not in read_until(connection, b"\r\n"), "INFO hides the address of the balancer")
        if tls:
            connection = stack.enter_context(tls.wrap_socket(connection, server_hostname="localhost"))
        data = b'CONNECT {"verbose":false}\r\nSUB a 1\r\nPUB a 5\r\nhello\r\nPING\r\n'
        if is_websocket:
            connection.sendall(UPGRADE)
            check(read_until(connection, b"\r\n\r\n").startswith(b"HTTP/1.1 101 "), "the request is accepted")
            # The frame has a mask of zeros.
            data = bytes([0x82, 0x80 | len(data), 0, 0, 0, 0]) + data
        if is_first:
            check(f'"client_ip":"{CLIENT_IP}"'.encode() in read_until(connection, b" \r\n"), "INFO has the address")
        connection.sendall(data)
        check(b"MSG a 1 5\r\nhello\r\n" in read_until(connection, b"PONG\r\n"), "a message arrives")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{server.http_port}/connz", timeout=TIMEOUT) as page:
            addresses = [(entry["ip"], entry["port"]) for entry in json.load(page)["connections"]]
        check((CLIENT_IP, own_port) in addresses, f"/connz has the address, and not only {addresses}")
        check(re.search(rf"{CLIENT_IP}:{own_port} - [cw]id:", server.log()), "the log has the address")


def check_server(command: list[str], folder: pathlib.Path, mode: str) -> None:
    """Tests both ports with both versions of the header. `mode` is `no TLS`, `TLS` or `TLS first`."""
    files = f'cert_file: "{folder}/ecserver-cert.pem", key_file: "{folder}/ecserver-key.pem"'
    tls, client_tls, websocket_tls = None, "", "no_tls: true"
    if mode != "no TLS":
        tls = ssl.create_default_context(cafile=folder / "ca.pem")
        client_tls = f"tls {{ {files}, timeout: {TIMEOUT}, handshake_first: {json.dumps(mode == 'TLS first')} }}"
        websocket_tls = f"tls {{ {files} }}"
    configuration = folder / "server.conf"
    configuration.write_text(
        f'proxy_protocol: true\ndebug: true\n{client_tls}\n'
        f'websocket {{ listen: "127.0.0.1:-1", proxy_protocol: true, {websocket_tls} }}\n'
    )
    with Server([*command, "-c", str(configuration)]) as server:
        while not (found := re.search(r"websocket clients on \S+:(\d+)\s", server.log())):
            server.check_running()
        for keyword in ["send-proxy", "send-proxy-v2", "send-proxy-v2 proxy-v2-options crc32c"]:
            for name, target in [("client", server.port), ("WebSocket", int(found[1]))]:
                is_websocket = name == "WebSocket"
                with haproxy(folder, keyword, target) as port:
                    check_client(server, port, is_websocket, tls, is_first=is_websocket or mode == "TLS first")
                print(f"check-proxy: {name} port, {mode}, {keyword}: ok")
        check("[ERR]" not in server.log(), f"the log has no error:\n{server.log()}")


def main() -> None:
    """Runs all cases against the command in the arguments."""
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        subprocess.run([ROOT / "scripts/certs", folder], check=True, stdout=subprocess.DEVNULL)
        for mode in ["no TLS", "TLS", "TLS first"]:
            check_server(sys.argv[1:], folder, mode)


if __name__ == "__main__":
    main()
