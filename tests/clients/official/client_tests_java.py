"""Official tests of nats.java, for scripts/client-tests.

The tests start their servers themselves. tests/clients/java/pom.xml names the libraries, one of
which contains the tests as source code.
"""

import argparse
import contextlib
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import tempfile
import xml.etree.ElementTree
import zipfile
from collections.abc import Iterator

import old_jwts

PROJECT = pathlib.Path(__file__).resolve().parents[3] / "tests/clients/java/pom.xml"
BUILT = PROJECT.parents[3] / "target/clients/java"
LIBRARIES = BUILT / "libraries"
CLASSES = BUILT / "classes"
# Some tests expect to run in the folder of their project.
FOLDER = BUILT / "project"
SOURCES = FOLDER / "src/test/java"
RESOURCES = FOLDER / "src/test/resources"

# Features that this server does not have, with a regular expression for the names of their tests.
LEFT_OUT = {
    "JetStream in a cluster": "JsCluster",
    "leaf nodes": "#test(ObjectStoreDomains|KeyValueMirrorCrossDomains)$",
}

# Regular expression for the names of the tests of JetStream.
JETSTREAM = r"JetStream|JsCluster|KeyValue|ObjectStore|Simplification|^api\.|PublishTests#testUtf8Subjects"

# Regular expression for the names of the tests that need a cluster.
CLUSTER = "#test(ReconnectNoIPTLSConnection|ForceReconnect(WithAccount|QueueBehaviorCheck)?|RunInJsCluster)$"

# Tests that fail, with the reason. testConsumeWithHandler is not among them, but often needs several
# attempts, also with nats-server: the client's stop() drops queued messages if all have arrived.
KNOWN_FAILURES = {
    "client.ConnectTests#testConnectWithHappyEyeballsShortCircuitCoverage": "the test needs the internet",
    "client.PublishTests#testThrowsIfTooBig": "the test expects a reset, but the server closes the connection in order",
    "impl.ReconnectTests#testSocketDataPortTimeout": "the test needs fewer PINGs than a server sends with DEFAULTS",
}

# Time limit for one test, and for all tests of a class in seconds.
TEST_TIMEOUT = "1m"
CLASS_TIMEOUT = 600


def build() -> None:
    """Compiles the tests. Maven downloads them and their libraries."""
    compiled_from = BUILT / "inputs"
    inputs = PROJECT.read_text() + (old_jwts.MODULE / "resign/main.go").read_text()
    if compiled_from.exists() and compiled_from.read_text() == inputs:
        return
    shutil.rmtree(BUILT, ignore_errors=True)
    command = ["mvn", "--quiet", "--file", str(PROJECT), "dependency:copy-dependencies"]
    subprocess.run([*command, f"-DoutputDirectory={LIBRARIES}"], check=True)
    (sources,) = LIBRARIES.glob("jnats-*-tests.jar")
    with zipfile.ZipFile(sources) as archive:
        for name in archive.namelist():
            archive.extract(name, SOURCES if name.endswith(".java") else RESOURCES)
    old_jwts.convert(SOURCES / "io/nats/client/AuthTests.java", *RESOURCES.glob("*operator*.conf"),
                     RESOURCES / "jwt_nkey/op.jwt", RESOURCES / "jwt_nkey/user.creds")
    files = [str(path) for path in SOURCES.rglob("*.java")]
    options = ["-nowarn", "-proc:none", "-encoding", "UTF-8", "-d", str(CLASSES), "-cp", class_path()]
    subprocess.run(["javac", *options, *files], check=True)
    compiled_from.write_text(inputs)


def class_path() -> str:
    """Returns where Java finds the tests and the libraries."""
    return f"{CLASSES}:{RESOURCES}:{LIBRARIES}/*"


# Options for all servers. The tests wait for a PING after each start. nats-server 2.x sends it
# after 2 seconds, and gnatsd only after the interval.
DEFAULTS = """
ping_interval: "500ms"
ping_max: 1000
"""

# Program that the tests start as nats-server.
# No test uses the user `serviceuonly`, whom gnatsd refuses for having no password.
# Servers without store_dir run at the same time, so each takes the first state directory that is free.
PROGRAM = """#!/bin/sh
case "$1" in
    --config) sed -i /serviceuonly/d "$2"; cat {defaults} >>"$2" ;;
    *) set -- --config {defaults} "$@" ;;
esac
for n in $(seq 100); do
    export XDG_STATE_HOME="$TMPDIR/state-$n"
    exec 9>"$XDG_STATE_HOME.lock"
    flock --nonblock 9 && exec {server} "$@"
done
"""


@contextlib.contextmanager
def servers(options: argparse.Namespace) -> Iterator[None]:
    """Tells the tests which server to start."""
    # Servers name only addresses to clients that other machines can reach.
    subprocess.run(["ip", "address", "add", "10.0.0.1/32", "dev", "lo"], check=True)
    with tempfile.TemporaryDirectory() as folder:
        program, defaults = pathlib.Path(folder, "nats-server"), pathlib.Path(folder, "defaults.conf")
        defaults.write_text(DEFAULTS)
        server = shlex.join([str(options.server.resolve()), *options.arguments])
        program.write_text(PROGRAM.format(defaults=defaults, server=server))
        program.chmod(0o755)
        os.environ["nats_server_path"] = str(program)
        # The tests leave their streams in the temporary folder.
        os.environ["TMPDIR"] = folder
        yield


def test_names() -> list[str]:
    """Returns the names of all tests that need a server, for example `client.PublishTests#testFlush`."""
    names = []
    for path in sorted(SOURCES.rglob("*.java")):
        text = path.read_text()
        if re.search(r"TestServer\(|runIn\w*Server|jsServer\.run", text):
            test = r"@(?:Parameterized)?Test\b.*?\bvoid (\w+)\("
            names += [f"{path.parent.name}.{path.stem}#{name}" for name in re.findall(test, text, re.DOTALL)]
    return names


def run(chosen: list[str], verbose: bool) -> dict[str, str]:
    """Runs tests. Returns the result of each: PASS, FAIL or SKIP."""
    results = dict.fromkeys(chosen, "FAIL")
    for class_name in dict.fromkeys(name.partition("#")[0] for name in chosen):
        methods = [name.partition("#")[2] for name in chosen if name.startswith(class_name + "#")]
        results |= run_class(class_name, methods, verbose)
    return results


def run_class(name: str, methods: list[str], verbose: bool) -> dict[str, str]:
    """Runs tests of a class."""
    (source,) = SOURCES.rglob(name.replace(".", "/") + ".java")
    full_name = str(source.relative_to(SOURCES).with_suffix("")).replace("/", ".")
    with tempfile.TemporaryDirectory() as reports:
        command = ["java", f"-Djunit.jupiter.execution.timeout.default={TEST_TIMEOUT}", "-cp", class_path()]
        command += ["-XX:TieredStopAtLevel=1", f"-Djava.io.tmpdir={os.environ['TMPDIR']}"]
        command += ["org.junit.platform.console.ConsoleLauncher", "execute", "--disable-banner", "--details=tree"]
        command += [f"--select-class={full_name}", f"--reports-dir={reports}"]
        command += [f"--include-methodname=.*[.#]({'|'.join(methods)})"]
        with contextlib.suppress(subprocess.TimeoutExpired):
            done = subprocess.run(command, cwd=FOLDER, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                                  errors="replace", timeout=CLASS_TIMEOUT, check=False)
            if verbose or done.returncode:
                print(done.stdout, flush=True)
        results: dict[str, str] = {}
        for report in pathlib.Path(reports).glob("*.xml"):
            for case in xml.etree.ElementTree.parse(report).iter("testcase"):
                test = f"{name}#{re.split(r'[({]', case.get('name', ''))[0]}"
                # A test with parameters has one case for each value.
                if results.get(test) != "FAIL":
                    results[test] = result_of(case)
        return results


def result_of(case: xml.etree.ElementTree.Element) -> str:
    """Returns the result of one test case."""
    if case.find("failure") is not None or case.find("error") is not None:
        return "FAIL"
    return "PASS" if case.find("skipped") is None else "SKIP"
