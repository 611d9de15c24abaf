"""Official tests of nats.py, for scripts/client-tests.

The source package of nats-py contains the tests, but not the module that starts their servers.
tests/clients/python/fixtures.py replaces that module.
"""

import argparse
import ast
import contextlib
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator

import old_jwts

# Last version of nats-py whose source package contains the tests.
VERSION = "2.14.1"

ROOT = pathlib.Path(__file__).resolve().parents[3]
FIXTURES = ROOT / "tests/clients/python"
BUILT = ROOT / "target/clients/python"
PYTHON = ROOT / "target/client-tests-venv/bin/python"

# Tests that cannot run, with a regular expression for their names.
LEFT_OUT: dict[str, str] = {}

# Regular expression for the names of the tests of JetStream.
JETSTREAM = "^test_js"

# Regular expression for the names of the tests that need a cluster.
CLUSTER = "::ClusterDiscovery"

# Tests that fail, with the reason.
KNOWN_FAILURES: dict[str, str] = {}

# Time limit for all tests.
TIMEOUT = "20m"


def build() -> None:
    """Installs nats-py, pytest, nkeys, aiohttp for WebSocket and aiofiles for objects, and unpacks the tests."""
    package = f"nats-py=={VERSION}"
    install = [str(ROOT / "scripts/venv"), "client-tests", package, "pytest==9.2.0", "aiohttp==3.14.5"]
    install += ["aiofiles==25.1.0", "nkeys==0.2.1"]
    subprocess.run(install, stdout=subprocess.DEVNULL, check=True)
    archive = BUILT / f"nats_py-{VERSION}.tar.gz"
    if not archive.exists():
        download = [str(PYTHON), "-m", "pip", "download", "--quiet", "--disable-pip-version-check", "--no-deps"]
        subprocess.run([*download, "--no-binary=nats-py", f"--dest={BUILT}", package], check=True)
    shutil.rmtree(BUILT / "tests", ignore_errors=True)
    subprocess.run(["tar", "-xf", archive, "--strip-components=1", f"nats_py-{VERSION}/tests"], cwd=BUILT, check=True)
    shutil.copy(FIXTURES / "fixtures.py", BUILT / "tests/utils.py")
    # Some tests store these files of their project as objects.
    for name in ["README.md", "pyproject.toml"]:
        (BUILT / "tests" / name).write_text("# Content of an object\n")
    write_credentials(BUILT / "tests")


def write_credentials(tests: pathlib.Path) -> None:
    """Writes the key files that the package lacks. One test contains the credentials of their user."""
    source = tests / "test_client_nkeys.py"
    config = old_jwts.convert(source)
    (credentials,) = re.findall(r"-----BEGIN NATS USER JWT.*END USER NKEY SEED-+\n", source.read_text(), re.DOTALL)
    token, seed = re.findall(r"BEGIN.*\n(.*)", credentials)
    files = {
        "operator.conf": config,
        "foo-user.creds": credentials,
        "foo-user.jwt": token,
        "foo-user.nk": seed,
        "bad-user.creds": credentials.partition(seed)[0],
        "bad-user2.creds": credentials.replace(seed, "X" * len(seed)),
    }
    (tests / "nkeys").mkdir(exist_ok=True)
    for name, text in files.items():
        (tests / "nkeys" / name).write_text(text)


@contextlib.contextmanager
def servers(options: argparse.Namespace) -> Iterator[None]:
    """Creates certificates, and tells the tests which server to start."""
    with tempfile.TemporaryDirectory() as certs:
        subprocess.run([ROOT / "scripts/certs", certs], stdout=subprocess.DEVNULL, check=True)
        os.environ["TEST_CERTS"] = certs
        os.environ["TEST_SERVER"] = shlex.join([str(options.server.resolve()), *options.arguments])
        # Without this variable, the tests of `handshake_first` are skipped.
        os.environ["NATS_SERVER_VERSION"] = "main"
        yield


def test_names() -> list[str]:
    """Returns the names of all tests that need a server, as `FILE::CLASS::METHOD`."""
    names = []
    for path in sorted(BUILT.glob("tests/test_*.py")):
        for case in ast.parse(path.read_text()).body:
            if isinstance(case, ast.ClassDef) and re.search("Server|Cluster", " ".join(map(ast.unparse, case.bases))):
                methods = [item.name for item in case.body if isinstance(item, ast.FunctionDef | ast.AsyncFunctionDef)]
                names += [f"{path.name}::{case.name}::{name}" for name in methods if name.startswith("test")]
    return names


def run(chosen: list[str], verbose: bool) -> dict[str, str]:
    """Runs tests. Returns the result of each: PASS, FAIL or SKIP."""
    results = dict.fromkeys(chosen, "FAIL")
    # A file that cannot be imported ends pytest, so each file has its own process.
    for file in dict.fromkeys(name.partition("::")[0] for name in chosen):
        command = ["timeout", TIMEOUT, str(PYTHON), "-B", "-m", "pytest", "--verbose", "--color=no", "--tb=short"]
        command += ["--disable-warnings", *(name for name in chosen if name.startswith(file))]
        environment = {**os.environ, "PYTHONPATH": f"{BUILT}:{ROOT / 'scripts'}"}
        done = subprocess.run(command, cwd=BUILT / "tests", env=environment, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, errors="replace", check=False)
        if verbose or done.returncode:
            print(done.stdout, flush=True)
        results.update(re.findall(r"^(\S+::\w+) (PASS|SKIP)", done.stdout, re.MULTILINE))
        # The summary also names tests in which only a subtest or the cleanup has failed.
        for name in re.findall(r"^(?:FAILED|ERROR|SUBFAIL).*? (\S+::\w+)", done.stdout, re.MULTILINE):
            results[name] = "FAIL"
    return results
