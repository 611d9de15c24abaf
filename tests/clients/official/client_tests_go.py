"""Official tests of nats.go, for scripts/client-tests.

The tests ask a service for the servers and clusters that they need. tests/clients/tester starts them as processes.
"""

import argparse
import contextlib
import functools
import os
import pathlib
import re
import subprocess
from collections.abc import Iterator

MODULE = pathlib.Path(__file__).resolve().parents[3] / "tests/clients"
BUILT = MODULE.parent.parent / "target/clients"

# Packages with tests that need a server.
PACKAGES = {"core": "github.com/nats-io/nats.go/test", "services": "github.com/nats-io/nats.go/micro/test"}

# Features that this server does not have, with a regular expression for the names of their tests.
LEFT_OUT = {
    "JetStream": "JetStream|KeyValue|Object|TTL|DeleteMarker|^Test(AccountInfo|ConnectedDomain|ConsumersLister|"
                 "ListKeys|PublishAsync|Pull|PurgeStream|Stream(Config|Info|Lister|Name))",
    "accounts and JWT": "SystemAccount|RemoteAccount|AccountMaxConnections|AuthExpired|JWT|UserCredential|"
                        "^Test(ReconnectMissingCredentials|UserInfoHandler)$",
    "servers without headers": "^TestNoHeaderSupport$",
}

# Regular expression for the names of the tests that need a cluster, except those of JetStream.
CLUSTER = (
    "^Test(ConnectedClusterName|DiscoveredServersFromTLSInfo|GetClientID|IgnoreDiscoveredServers|"
    "MaxConnectionsReconnect|NewServers|RemoteAccountKeptAcrossAsyncInfo|RequestMsgRaceAsyncInfo|"
    "ServerPoolUpdatedWhenRouteGoesAway|UserCredentialsChainedFileNotFoundError|WSGossipAndReconnect)$"
)

# Tests that fail, with the reason.
KNOWN_FAILURES = {"TestOptions": "the server must start again within 0.1 s, which a busy machine exceeds"}

# Time for all tests of a package.
TIMEOUT = "20m"

# Port of the service, in the network of the tests.
PORT = 4222


def build() -> None:
    """Builds the service and the tests. Go downloads nats.go with its tests."""
    BUILT.mkdir(parents=True, exist_ok=True)
    go = ["go", "-C", str(MODULE)]
    subprocess.run([*go, "build", "-o", str(BUILT / "tester"), "./tester"], check=True)
    for name, package in PACKAGES.items():
        output = str(BUILT / f"{name}.test")
        subprocess.run([*go, "test", "-c", "-vet=off", "-tags=internal_testing", "-o", output, package], check=True)


@contextlib.contextmanager
def servers(options: argparse.Namespace) -> Iterator[None]:
    """Runs the service that starts the servers."""
    command = [str(BUILT / "tester"), str(PORT), str(options.server.resolve()), *options.arguments]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as tester:
        if not tester.stdout or not tester.stdout.readline():
            raise RuntimeError("the service has not started")
        yield
        tester.communicate()


def test_names() -> list[str]:
    """Returns the names of all tests."""
    return [name for package in PACKAGES for name in tests_of(package)]


def run(chosen: list[str], verbose: bool) -> dict[str, str]:
    """Runs tests. Returns the result of each: PASS, FAIL or SKIP."""
    results: dict[str, str] = {}
    for package in PACKAGES:
        results |= run_package(package, [name for name in tests_of(package) if name in chosen], verbose)
    return results


@functools.cache
def tests_of(package: str) -> list[str]:
    """Returns the names of the tests of a package."""
    return output_of([str(BUILT / f"{package}.test"), "-test.list", "^Test"]).split()


def output_of(command: list[str]) -> str:
    """Runs a command and returns its output."""
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def run_package(package: str, chosen: list[str], verbose: bool) -> dict[str, str]:
    """Runs tests of a package."""
    if not chosen:
        return {}
    # A test without a result has ended the process, or was still running at its end.
    results = dict.fromkeys(chosen, "FAIL")
    folder = output_of(["go", "-C", str(MODULE), "list", "-f", "{{.Dir}}", PACKAGES[package]]).strip()
    command = [str(BUILT / f"{package}.test"), "-test.v", f"-test.timeout={TIMEOUT}"]
    command += [f"-test.run=^({'|'.join(chosen)})$"]
    environment = {**os.environ, "TESTER_NATS_URL": f"nats://localhost:{PORT}"}
    with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, errors="replace") as tests:
        output: list[str] = []
        for line in tests.stdout or ():
            output.append(line)
            end = re.match(r"--- (PASS|FAIL|SKIP): (\w+) ", line)
            if end:
                results[end[2]] = end[1]
            if verbose or (end and end[1] == "FAIL"):
                print("".join(output), end="", flush=True)
            if verbose or end:
                output = []
        print("".join(output), end="", flush=True)
    return results
