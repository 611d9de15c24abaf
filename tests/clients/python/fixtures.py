"""Servers for the official tests of nats.py, which import this module as `tests.utils`.

The source package of nats-py contains the tests without that module. The tests determine the names,
ports and credentials here. ../official/client_tests_python.py sets the environment variables.
"""

import asyncio
import os
import pathlib
import shlex
import ssl
import tempfile
import unittest.mock  # A test uses this module without importing it.
from collections.abc import Awaitable, Callable
from typing import ClassVar

from server_process import Server

# Server binary with its arguments.
COMMAND = shlex.split(os.environ["TEST_SERVER"])
# Folder with the certificates of scripts/certs.
CERTS = os.environ["TEST_CERTS"]
# Time limit in seconds for one test.
TIMEOUT = 60

FIRST_USER = 'authorization { user: "foo", password: "bar" }\n'
SECOND_USER = 'authorization { user: "hoge", password: "fuga" }\n'
DEFAULT_USER = """
no_auth_user: guest
authorization {
    users: [
        { user: guest, password: guest }
        { user: bar, password: bar, permissions: { subscribe: { deny: [foo] } } }
    ]
}
"""
# The key is that of nkeys/foo-user.nk.
NKEY_USER = """
authorization {
    users: [{
        nkey: UCK5N7N66OBOINFXAYC2ACJQYFSOD4VYNU6APEJTAVFZB2SVHLKGEW7L
        permissions: { subscribe: { deny: [bar] } }
    }]
}
"""
# @STORE@ stands for a new folder.
JETSTREAM = 'jetstream { store_dir: "@STORE@" }\n'
JETSTREAM_WITH_LIMITS = """
jetstream { store_dir: "@STORE@", domain: test-domain }
no_auth_user: limited
accounts {
    LIMITED {
        users: [{ user: limited, password: limited }]
        jetstream {
            max_memory: 64MB, max_store: 32MB, max_streams: 10, max_consumers: 20, max_ack_pending: 100
            memory_max_stream_bytes: 2048, store_max_stream_bytes: 4096, max_bytes_required: true
        }
    }
}
"""


def get_config_file(name: str) -> str:
    """Returns the path of a file in the folder of the tests."""
    return str(pathlib.Path(__file__).parent / name)


def tls(option: str = "") -> str:
    """Returns the configuration of a server that requires client certificates."""
    files = f'cert_file: "{CERTS}/server-cert.pem", key_file: "{CERTS}/server-key.pem", ca_file: "{CERTS}/ca.pem"'
    return f"tls {{ {files}, verify: true\n{option}\n}}\n"


def token(value: str) -> str:
    """Returns the configuration of a server that requires a token."""
    return f'authorization {{ token: "{value}" }}\n'


def cluster_flags(port: int, other_port: int) -> list[str]:
    """Returns the flags for a server with a route to another one. Both ports are client ports."""
    own, other = (f"nats://127.0.0.1:{number + 2000}" for number in (port, other_port))
    return ["--cluster_name", "tests", "--cluster", own, "--routes", other]


def stop(server: Server) -> None:
    """Kills a server and prints its log, which pytest shows if the test has failed."""
    server.stop()
    print(server.log())


def async_test(test: Callable[[unittest.TestCase], Awaitable[None]]) -> Callable[[unittest.TestCase], None]:
    """Converts a coroutine function into a test method with a time limit."""
    return lambda case: asyncio.run(asyncio.wait_for(test(case), TIMEOUT))


async_long_test = async_test


class Fixture(unittest.TestCase):
    """Test case that has new servers for each test."""

    # Configuration of each server, by its client port.
    configs: ClassVar[dict[int, str]]
    # Whether all servers have a route to the first one.
    is_cluster = False
    # Number of servers that run when a test begins. None means all.
    running: int | None = None

    def setUp(self) -> None:
        folder = self.enterContext(tempfile.TemporaryDirectory())
        self.server_pool: list[Server] = []
        for port, text in self.configs.items():
            config = pathlib.Path(folder, f"{port}.conf")
            config.write_text(f"port: {port}\n{text}".replace("@STORE@", f"{folder}/{port}"))
            flags = cluster_flags(port, min(self.configs)) if self.is_cluster else []
            server = Server([*COMMAND, "-c", str(config), *flags], port)
            self.addCleanup(stop, server)
            self.server_pool.append(server)
        for server in self.server_pool[: self.running]:
            server.start()

    @property
    def ssl_ctx(self) -> ssl.SSLContext:
        """TLS settings of a client with a certificate."""
        context = ssl.create_default_context(cafile=f"{CERTS}/ca.pem")
        context.load_cert_chain(f"{CERTS}/client-cert.pem", f"{CERTS}/client-key.pem")
        return context


def fixture(configs: dict[int, str], is_cluster: bool = False, running: int | None = None) -> type[Fixture]:
    """Returns a subclass of `Fixture` with these attributes."""
    return type("Servers", (Fixture,), {"configs": configs, "is_cluster": is_cluster, "running": running})


SingleServerTestCase = fixture({4222: ""})
SingleJetStreamServerTestCase = fixture({4222: JETSTREAM})
SingleJetStreamServerLimitsTestCase = fixture({4222: JETSTREAM_WITH_LIMITS})
NoAuthUserServerTestCase = fixture({4555: DEFAULT_USER})
NkeysServerTestCase = fixture({4222: NKEY_USER})
TrustedServerTestCase = fixture({4222: pathlib.Path(get_config_file("nkeys/operator.conf")).read_text()})
MultiServerAuthTestCase = fixture({4223: FIRST_USER, 4224: SECOND_USER})
MultiServerAuthTokenTestCase = fixture({4223: token("token"), 4224: token("token"), 4225: token("secret")})
TLSServerTestCase = fixture({4224: tls()})
TLSServerHandshakeFirstTestCase = fixture({4224: tls("handshake_first: true")})
MultiTLSServerAuthTestCase = fixture({4223: FIRST_USER + tls(), 4224: SECOND_USER + tls()})
SingleWebSocketServerTestCase = fixture({4222: "websocket { port: 8080, no_tls: true }\n"})
SingleWebSocketTLSServerTestCase = fixture({4222: f"websocket {{ port: 8081, {tls()} }}\n"})
ClusteringTestCase = fixture(dict.fromkeys([4223, 4224, 4225], ""), is_cluster=True, running=1)
ClusteringDiscoveryAuthTestCase = fixture(dict.fromkeys([4223, 4224, 4225], FIRST_USER), is_cluster=True)
