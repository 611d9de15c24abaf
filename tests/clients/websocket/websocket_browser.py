"""Tests a server with WebSocket clients in headless Chromium, for scripts/websocket-browser."""

import contextlib
import functools
import http.server
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator

from browser import chromium, watch
from installs import npm_packages
from playwright.sync_api import Browser, Page, expect
from server_process import TIMEOUT, Server

ROOT = pathlib.Path(__file__).resolve().parents[3]
PACKAGES = ["@nats-io/nats-core@3.5.0", "@nats-io/kv@3.4.0", "esbuild@0.28.2"]

# Connects, subscribes to `to.page`, and answers the requests for `page.reverse`.
CONNECT = """async (url) => {
    const { wsconnect } = await import("./nats.js");
    window.nats = await wsconnect({ servers: url, token: "web", reconnectTimeWait: 100, maxReconnectAttempts: -1 });
    window.inbox = nats.subscribe("to.page")[Symbol.asyncIterator]();
    nats.subscribe("page.reverse", { callback: (_, message) => message.respond(message.data.slice().reverse()) });
    window.reconnected = (async () => {
        for await (const status of nats.status()) if (status.type === "reconnect") return nats.flush();
    })();
    await nats.flush();
}"""

# Creates the key-value store `rooms` with three values, and watches the keys `light.*`.
WATCH = """async () => {
    const { Kvm } = await import("./nats.js");
    window.store = await new Kvm(nats).create("rooms", { history: 5 });
    await store.put("light.hall", "off");
    await store.put("light.hall", "on");
    await store.put("door.hall", "open");
    window.changes = (await store.watch({ key: "light.*" }))[Symbol.asyncIterator]();
}"""

# Returns the next change that the watcher reports.
NEXT_CHANGE = """async (seconds) => {
    const late = new Promise(resolve => setTimeout(resolve, 1000 * seconds, {}));
    const { value } = await Promise.race([changes.next(), late]);
    return value && [value.revision, value.operation, value.key, value.string()];
}"""


class TcpClient:
    """Client of the TCP port that subscribes to `tcp.>`."""

    def __init__(self, port: int) -> None:
        with socket.create_connection(("127.0.0.1", port), TIMEOUT) as connection:
            self.file = connection.makefile("rwb")
        self.send(b'CONNECT {"verbose":false}\r\nSUB tcp.> 1\r\nPING\r\n')
        check(self.file.readline().startswith(b"INFO ") and self.file.readline() == b"PONG\r\n", "TCP connects")

    def send(self, data: bytes) -> None:
        """Sends protocol text."""
        self.file.write(data)
        self.file.flush()

    def publish(self, subjects: str, payload: bytes) -> None:
        """Publishes a message. `subjects` is its subject, and perhaps a reply subject."""
        self.send(f"PUB {subjects} {len(payload)}\r\n".encode() + payload + b"\r\n")

    def receive(self) -> tuple[str, bytes]:
        """Returns the reply subject and the payload of the next message."""
        _, _, _, *reply, length = self.file.readline().decode().split()
        return "".join(reply), self.file.read(int(length) + 2)[:-2]


def check(condition: object, claim: str) -> None:
    """Ends the script if a claim is false."""
    if not condition:
        sys.exit(f"websocket-browser: FAILED: {claim}")


@contextlib.contextmanager
def web_server(folder: pathlib.Path) -> Iterator[str]:
    """Serves the example page and nats.js as one file. Yields their origin."""
    modules = npm_packages("websocket", *PACKAGES)
    bundle = [f"{modules}/.bin/esbuild", "--bundle", "--format=esm", "--log-level=error"]
    bundle += [f"--outfile={folder}/nats.js"]
    exports = b'export { wsconnect } from "@nats-io/nats-core"; export { Kvm } from "@nats-io/kv"'
    subprocess.run(bundle, input=exports, cwd=modules.parent, check=True)
    shutil.copy(ROOT / "configs/websocket.html", folder)

    class Handler(http.server.SimpleHTTPRequestHandler):
        def log_message(self, *_: object, **__: object) -> None:
            """Logs nothing."""

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Handler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def url_of(server: Server) -> str:
    """Returns the URL of the WebSocket port."""
    while not (found := re.search(r"websocket clients on (\S+)\s", server.log())):
        server.check_running()
    return found[1]


def exchange(page: Page, server: Server) -> None:
    """Sends messages and requests in both directions between nats.js and a TCP client."""
    tcp = TcpClient(server.port)
    for text in ["", "grüße", "".join(map(str, range(150_000)))]:
        page.evaluate("text => nats.publish('tcp.news', text)", text)
        check(tcp.receive() == ("", text.encode()), "a message from the page arrives")
        tcp.publish("to.page", text.encode())
        check(page.evaluate("async () => (await inbox.next()).value.string()") == text, "the page gets a message")
        page.evaluate("text => { window.answer = nats.request('tcp.upper', text, { timeout: 60000 }); }", text)
        reply, request = tcp.receive()
        tcp.publish(reply, request.decode().upper().encode())
        check(page.evaluate("async () => (await answer).string()") == text.upper(), "the page gets its answer")
        tcp.publish("page.reverse tcp.answer", text.encode())
        check(tcp.receive()[1] == text.encode()[::-1], "the page answers")
    error = page.evaluate("nats.request('nobody').catch(error => error.message)")
    check("no responders" in error, "a request without a responder fails at once")


def test_library(browser: Browser, command: list[str], conf: pathlib.Path, origin: str, keys: str) -> None:
    """Tests nats.js before and after a restart of the server. `keys` are part of the websocket block."""
    block = f'{keys}, origins: "{origin}", authorization {{ token: web, timeout: 60 }}'
    conf.write_text(f'websocket {{ listen: "127.0.0.1:-1", {block} }}')
    with Server([*command, "-c", str(conf)]) as server, browser.new_page(ignore_https_errors=True) as page:
        url = url_of(server)
        page.goto(f"{origin}/websocket.html")
        page.evaluate(CONNECT, url)
        exchange(page, server)
        server.terminate()
        conf.write_text(f'websocket {{ listen: "{url.partition("//")[2]}", {block} }}')
        server.start()
        page.evaluate("() => reconnected")
        exchange(page, server)
        check(page.evaluate("async () => { await nats.drain(); return await nats.closed() }") is None, "it closes")
        # Chromium refuses the certificate once before it ignores the unknown authority.
        errors = [line for line in server.log().splitlines() if "[ERR]" in line and "unknown certificate" not in line]
        check(not errors, f"the log has no errors: {errors}")
    print(f"websocket-browser: nats.js passes with {url.partition(':')[0]}, {keys.rpartition(', ')[2]}")


def test_key_value(browser: Browser, command: list[str], conf: pathlib.Path, origin: str) -> None:
    """Tests that nats.js watches a key-value store, and finds its values after the server was killed."""
    text = f'jetstream {{ store_dir: "{conf.parent}/store" }}\nwebsocket {{ listen: "127.0.0.1:-1", no_tls: true }}'
    conf.write_text(text)
    with Server([*command, "-c", str(conf)]) as server, browser.new_page() as page:
        def expect_change(*change: object) -> None:
            found = page.evaluate(NEXT_CHANGE, TIMEOUT)
            check(found == list(change), f"the watcher reports {change}, not {found}")

        url = url_of(server)
        page.goto(f"{origin}/websocket.html")
        page.evaluate(CONNECT, url)
        page.evaluate(WATCH)
        expect_change(2, "PUT", "light.hall", "on")
        tcp = TcpClient(server.port)
        tcp.publish("$KV.rooms.door.hall", b"closed")
        tcp.publish("$KV.rooms.light.attic", "grün".encode())
        expect_change(5, "PUT", "light.attic", "grün")
        page.evaluate("store.delete('light.hall')")
        expect_change(6, "DEL", "light.hall", "")
        page.evaluate("store.purge('light.hall')")
        expect_change(7, "PURGE", "light.hall", "")
        conf.write_text(text.replace("127.0.0.1:-1", url.partition("//")[2]))
        server.start()
        page.evaluate("() => reconnected")
        keys = page.evaluate("async () => Array.fromAsync(await store.keys())")
        check(keys == ["door.hall", "light.attic"], f"the keys survive a kill: {keys}")
        check(page.evaluate("async () => (await store.get('door.hall')).string()") == "closed", "a value survives")
    print("websocket-browser: nats.js watches a key-value store")


def test_example(browser: Browser, command: list[str], conf: pathlib.Path, origin: str) -> None:
    """Tests the example page with the example configuration, and that a page of another origin is refused."""
    text = (ROOT / "configs/websocket.conf").read_text()
    conf.write_text(text.replace(":8080", ":-1").replace("http://127.0.0.1:8000", origin))
    with Server([*command, "-c", str(conf)]) as server, browser.new_page() as page:
        def connect(page_origin: str) -> None:
            page.goto(f"{page_origin}/websocket.html")
            page.get_by_label("Server").fill(url_of(server))
            page.get_by_role("button", name="Connect").click()

        connect(origin.replace("127.0.0.1", "localhost"))
        expect(page.get_by_role("status")).to_contain_text("see the log of the server")
        errors = watch(page)
        connect(origin)
        page.get_by_role("button", name="Publish").click()
        expect(page.get_by_role("listitem")).to_have_text(["chat.hello: Hello from the browser"])
        large = "<b>ä" * 50_000
        TcpClient(server.port).publish("chat.large", large.encode())
        expect(page.get_by_role("listitem").first).to_have_text(f"chat.large: {large}")
        server.terminate()
        expect(page.get_by_role("status")).to_have_text("Not connected: Server Shutdown.")
        check(not errors, f"the page has no errors: {errors}")
    print("websocket-browser: the example page passes")


def main() -> None:
    """Runs all tests with the server command in the arguments."""
    command = sys.argv[1:]
    expect.set_options(timeout=TIMEOUT * 1000)
    with tempfile.TemporaryDirectory() as name, chromium() as browser:
        folder = pathlib.Path(name)
        conf, certs, pages = folder / "server.conf", folder / "certs", folder / "pages"
        pages.mkdir()
        subprocess.run([ROOT / "scripts/certs", certs], check=True, stdout=subprocess.DEVNULL)
        tls = f'tls {{ cert_file: "{certs}/ecserver-cert.pem", key_file: "{certs}/ecserver-key.pem" }}'
        with web_server(pages) as origin:
            for security in ["no_tls: true", tls]:
                for compression in ["false", "true"]:
                    test_library(browser, command, conf, origin, f"{security}, compression: {compression}")
            test_key_value(browser, command, conf, origin)
            test_example(browser, command, conf, origin)


if __name__ == "__main__":
    main()
