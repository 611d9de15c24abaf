"""Official tests of nats.go, for scripts/client-tests.

The tests ask a service for the servers and clusters that they need. tests/clients/tester starts them as processes.
"""

import argparse
import contextlib
import functools
import os
import pathlib
import re
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import old_jwts

MODULE = pathlib.Path(__file__).resolve().parents[3] / "tests/clients"
BUILT = MODULE.parent.parent / "target/clients"

# Packages with tests that need a server. `core` includes the older interface to JetStream.
PACKAGES = {
    "core": "github.com/nats-io/nats.go/test",
    "jetstream": "github.com/nats-io/nats.go/jetstream/test",
    "services": "github.com/nats-io/nats.go/micro/test",
}

# Features that this server does not have, with a regular expression for the names of their tests.
LEFT_OUT = {
    "JetStream in a cluster": "_WithCluster$|StreamInfoAlternates$|TestJetStream(ConsumerConfigReplicasAndMemStorage|"
                              "ConsumerReplicasOption|PullSubscribeOptions|PullSubscribeFetchContext)$",
    "leaf nodes": "CrossDomains$",
    "sources with their own consumer": "TestStreamSourceWithConsumer$",
    "schedules with a source or a time zone": "Schedule(Source|TimeZone)",
    "servers without headers": "TestNoHeaderSupport$",
}

# Subtests that need JetStream in a cluster, by the name of their test. The other subtests run.
CLUSTER_SUBTESTS = {
    "core.TestJetStreamManagement_GetMsg": "3-node",
    "core.TestJetStream_ClusterMultipleSubscribe": "n=[2-9]",
}

# Regular expression for the names of the tests of JetStream.
JETSTREAM = (
    r"^jetstream\.|JetStream|KeyValue|Object|TTL|DeleteMarker|Test(AccountInfo|ConnectedDomain|ConsumersLister|"
    "ListKeys|PublishAsync|Pull|PurgeStream|Stream(Config|Info|Lister|Name))"
)

# Regular expression for the names of the tests that need a cluster, except those of JetStream.
CLUSTER = (
    "Test(ConnectedClusterName|DiscoveredServersFromTLSInfo|GetClientID|IgnoreDiscoveredServers|"
    "MaxConnectionsReconnect|NewServers|RemoteAccountKeptAcrossAsyncInfo|RequestMsgRaceAsyncInfo|"
    "ServerPoolUpdatedWhenRouteGoesAway|UserCredentialsChainedFileNotFoundError|WSGossipAndReconnect)$"
)

# Tests that fail, with the reason.
KNOWN_FAILURES = {
    "core.TestOptions": "the server must start again within 0.1 s, which a busy machine exceeds",
    "core.TestRemoteAccount": "a server without accounts does not name the account $G in INFO",
}

# Time limit for one test.
TIMEOUT = "5m"

# Number of JetStream tests that run at once. They mostly wait, and use no fixed ports.
PARALLEL = 6

# Port of the service, in the network of the tests.
PORT = 4222

# Changes of reconnect_test.go that replace `trusted_keys`, which gnatsd refuses, with an operator.
OPERATOR_EDITS = {
    "trusted_keys: [%q]": "operator: %q",
    "`, opub, apub,": "`, func() string { s, _ := jwt.NewOperatorClaims(opub).Encode(okp); return s }(), apub,",
}


def copy_library() -> pathlib.Path:
    """Copies nats.go and converts the credentials of its tests. Returns a go.mod that uses the copy."""
    library, copy = "github.com/nats-io/nats.go", BUILT / "nats.go"
    source = output_of(["go", "-C", str(MODULE), "list", "-f", "{{.Dir}}", library]).strip()
    shutil.rmtree(copy, ignore_errors=True)
    # The files in Go's cache are read-only.
    subprocess.run(["cp", "-r", "--no-preserve=mode", source, copy], check=True)
    path = copy / "test/reconnect_test.go"
    old_jwts.convert(path, copy / "test/nats_test.go")
    for old, new in OPERATOR_EDITS.items():
        path.write_text(path.read_text().replace(old, new))
    shutil.copy(MODULE / "go.sum", BUILT / "copy.sum")
    (BUILT / "copy.mod").write_text((MODULE / "go.mod").read_text() + f'replace {library} => "{copy}"\n')
    return BUILT / "copy.mod"


def build() -> None:
    """Builds the service and the tests. Go downloads nats.go with its tests."""
    BUILT.mkdir(parents=True, exist_ok=True)
    go = ["go", "-C", str(MODULE)]
    subprocess.run([*go, "build", "-o", str(BUILT / "tester"), "./tester"], check=True)
    flags = ["-vet=off", "-tags=internal_testing", f"-modfile={copy_library()}"]
    for name, package in PACKAGES.items():
        output = str(BUILT / f"{name}.test")
        subprocess.run([*go, "test", "-c", *flags, "-o", output, package], check=True)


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
    """Returns the names of all tests, as `PACKAGE.TEST`."""
    return [f"{package}.{name}" for package in PACKAGES
            for name in output_of([str(BUILT / f"{package}.test"), "-test.list", "^Test"]).split()]


def run(chosen: list[str], verbose: bool) -> dict[str, str]:
    """Runs tests. Returns the result of each: PASS, FAIL or SKIP."""
    results = {test: run_test(test, verbose) for test in chosen if not re.search(JETSTREAM, test)}
    rest = [test for test in chosen if test not in results]
    with ThreadPoolExecutor(PARALLEL) as pool:
        return results | dict(zip(rest, pool.map(lambda test: run_test(test, verbose), rest), strict=True))


@functools.cache
def folder_of(package: str) -> str:
    """Returns the folder with the source of a package."""
    return output_of(["go", "-C", str(MODULE), "list", "-f", "{{.Dir}}", PACKAGES[package]]).strip()


def output_of(command: list[str]) -> str:
    """Runs a command and returns its output."""
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def run_test(test: str, verbose: bool) -> str:
    """Runs a test in a process of its own, so that a panic ends no other test."""
    package, _, name = test.partition(".")
    command = [str(BUILT / f"{package}.test"), "-test.v", f"-test.timeout={TIMEOUT}", f"-test.run=^{name}$"]
    if test in CLUSTER_SUBTESTS:
        command += [f"-test.skip={name}/{CLUSTER_SUBTESTS[test]}"]
    environment = {**os.environ, "TESTER_NATS_URL": f"nats://localhost:{PORT}"}
    done = subprocess.run(command, cwd=folder_of(package), env=environment, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, errors="replace", check=False)
    end = re.search(r"^--- (PASS|SKIP): ", done.stdout, re.MULTILINE)
    result = end[1] if end and not done.returncode else "FAIL"
    if verbose or result == "FAIL":
        print(f"{test}:\n{done.stdout}", end="", flush=True)
    return result
