#!/usr/bin/env python3
"""Usage: compare.py SERVER NATS_SERVER [--files N] [--first SEED] [--cores N]

Runs random configuration files on both servers, and compares who may log in, publish and subscribe on each port. The
only allowed differences are the rows of "Who is admitted" in differences.md. The files of a failed seed are kept.
"""

import argparse
import collections
import concurrent.futures
import functools
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from typing import NamedTuple

from files import CERTIFIED, Block, Generator, Writer
from peers import PORTS, RefusedError, observe

ROOT = pathlib.Path(__file__).resolve().parents[3]
# Number of files from which on each row must have been needed.
FILES_FOR_ALL_ROWS = 2000


class Row(NamedTuple):
    """How gnatsd differs in one row of the manual."""

    # Changes a file so that nats-server does what gnatsd does with the original. Returns whether that was needed.
    translate: Callable[[Block], bool] = lambda _: False
    # Pattern for the error with which gnatsd refuses a file.
    error: str = "(?!)"
    # Returns whether that error is right, given the file and what nats-server does with it.
    is_right: Callable[[Block, set[str], str], bool] = lambda *_: False


def blocks(file: Block, *keys: str) -> list[tuple[tuple[str, ...], Block]]:
    return [(path, block) for path, block in file.walk() if path and path[-1] in keys]


def deny_directions(file: Block, listed: list[str] | None) -> bool:
    """Denies each direction whose plain list is empty, or left out in `authorization` if `listed` is None."""
    has_changed = False
    for path, block in blocks(file, "permissions", "default_permissions"):
        lists = {key: block.get(key) for key in ("publish", "subscribe")}
        answers = block.get("allow_responses")
        if any(isinstance(it, Block) for it in lists.values()) or answers and set(map(str, lists.values())) == {"None"}:
            continue
        for key, value in lists.items():
            is_denied = value == listed and (value is not None or path[0] == "authorization")
            if is_denied and not (key == "publish" and answers):
                block.entries.append((key, ["nothing"]))
                has_changed = True
    return has_changed


def add_unknown_users(file: Block) -> bool:
    has_single = file.get("authorization", "user") or file.get("authorization", "token")
    empty = [it for path, it in file.walk() if it.get("users") == [] and not (has_single and path[0] == "accounts")]
    for number, block in enumerate(empty):
        block.entries.append(("users", [Block(user=f"unknown{number}", password="secret")]))
    return bool(empty)


def lock_out_single_users(file: Block) -> bool:
    """Gives an unknown password to each single user that needs a certificate, because none names such a user."""
    has_changed = False
    for path in [], ["websocket"], ["mqtt"], ["leafnodes"]:
        if not file.get(*path, "tls", "verify_and_map") or path and not file.get(*path, "listen"):
            continue
        has_own = any(file.get(*path, "authorization", key) for key in ("user", "token", "users"))
        login = file.get(*path, "authorization") if has_own else file.get("authorization")
        is_of_leaves = has_own and path == ["leafnodes"]
        if isinstance(login, Block) and login.get("user") and (is_of_leaves or not login.get("password")):
            login.entries.append(("password", "secret"))
            has_changed = True
    return has_changed


def ports_without_password(file: Block) -> set[str]:
    """Returns the ports on which the certificate alone identifies a user of the server."""
    if not any(it.get("user") == CERTIFIED and not it.get("password") for _, it in blocks(file, "users")):
        return set()
    paths = {kind: [key] * bool(key) for kind, key in PORTS.items() if kind not in ("route", "gateways")}
    return {kind for kind, path in paths.items() if file.get(*path, "tls", "verify_and_map")
            and not (kind == "leafnode" and (file.get(*path, "authorization", "users")))}


def remove_unset(file: Block) -> None:
    """Removes the keys that an empty string leaves unset, because nats-server would refuse the file."""
    unset = {key for key, value in dict(file.entries).items() if value == "" and key != "no_auth_user"}
    file.entries = [it for it in file.entries if it[0] not in unset]


def is_unprotected(_: Block, facts: set[str], error: str) -> bool:
    """Returns whether a port of nats-server really lacks what `error` names."""
    found = re.search(r"port for (\w+).* lose its (\w+)", error)
    assert found
    port = found[1].lower().rstrip("s")
    logins = [it for it in facts if it.lower().startswith(port) and "logs in" in it]
    proof = {"login": " stranger ", "TLS": " plain ", "check": " (plain|tls) "}[found[2]]
    # Another setting can close the port altogether.
    return not logins or any(re.search(proof, it) for it in logins)


def has_block(key: str, test: Callable[[Block], object]) -> Callable[[Block, set[str], str], bool]:
    return lambda file, *_: any(test(block) for _, block in blocks(file, key))


# The rows of the manual, by their first words.
ROWS = {
    "A [plain list": Row(functools.partial(deny_directions, listed=None), "leave out",
                         lambda file, *_: file.get("mqtt") is not None),
    "An empty plain list": Row(functools.partial(deny_directions, listed=[])),
    "With `users: []`": Row(add_unknown_users),
    "A file is refused if a repeated": Row(error="would lose its", is_right=is_unprotected),
    "An entry of `users`": Row(error="requires a user and a password", is_right=lambda file, *_: any(
        it.get("user") and not it.get("password") for _, it in file.walk())),
    "A variable for": Row(error="variable for this secret is empty", is_right=has_block(
        "authorization", lambda it: "" in (it.get("password"), it.get("token")))),
    "With `verify_and_map`": Row(error="verify_and_map needs the user", is_right=lambda file, *_: any(
        file.get(it, "tls", "verify_and_map") and not file.get(it, "authorization", "user")
        for it in ("cluster", "gateway"))),
    "A password needs": Row(error="a password needs a user|would restrict nobody", is_right=has_block(
        "authorization", lambda it: it.get("password") and not it.get("user") or it.get("users") is None)),
    "`verify_and_map` also": Row(lock_out_single_users),
    "A certificate that": Row(lambda file: bool(ports_without_password(file))),
    "If clients need a certificate": Row(error="Clients need a certificate", is_right=lambda _, facts, __: any(
        re.match(r"\S+ (plain|tls) stranger logs in", it) for it in facts) or not facts),
    "A `tls` block needs": Row(error="tls needs cert_file", is_right=has_block("tls", lambda it: not it.entries)),
    "A negative": Row(error="must be 0 for no clients", is_right=lambda file, *_: file.get("max_connections") == -1),
}


def row_of(error: str, file: Block, facts: set[str]) -> str:
    """Returns the row that explains an error of gnatsd, or an empty string."""
    rows = (name for name, row in ROWS.items() if re.search(row.error, error) and row.is_right(file, facts, error))
    return next(rows, "")


def run(command: list[str], folder: pathlib.Path, file: Block, seed: int,
        without_password: set[str]) -> set[str] | str:
    """Returns what a server does with a file, or the reason why it refuses that."""
    folder.mkdir()
    Writer(seed, folder).write(file.entries)
    try:
        return observe(command, folder, file, without_password)
    except RefusedError as error:
        return str(error)


def compare(ours: list[str], theirs: list[str], work: pathlib.Path, seed: int) -> list[str]:
    """Returns the result for one file, and the rows that it has needed."""
    file, translated = Generator(seed).file(), Generator(seed).file()
    remove_unset(translated)
    rows = [name for name, row in ROWS.items() if row.translate(translated)]
    folders = [work / f"{seed}-{name}" for name in ("gnatsd", "nats-server")]
    wanted = run(theirs, folders[1], translated, seed, ports_without_password(translated))
    if isinstance(wanted, str):
        result = ["refused by nats-server"]
    elif (got := run(ours, folders[0], file, seed, set())) == wanted:
        result = ["equal", *rows]
    elif isinstance(got, str):
        causes = [row_of(line, file, wanted) for line in got.splitlines()]
        result = ["refused for a row", *set(causes)] if causes and all(causes) else []
        difference = f"only gnatsd refuses it: {got.strip()}"
    else:
        result = []
        more, fewer = (sorted(it, key=len)[:4] for it in (got - wanted, wanted - got))
        difference = f"only with gnatsd: {more}; only with nats-server: {fewer}"
    if not result:
        print(f"seed {seed}, in {folders[0]}: {difference}", flush=True)
        return ["different"]
    for folder in folders:
        shutil.rmtree(folder, ignore_errors=True)
    return result


def check_manual() -> None:
    page = (ROOT / "configs/manual/reference/differences.md").read_text()
    section = page.split("\n## Who is admitted\n")[1].split("\n## ")[0]
    rows = re.findall(r"(?m)^\| (.*)", section)[2:]
    if len(rows) != len(ROWS) or not all(map(str.startswith, rows, ROWS)):
        sys.exit(f"The rows of differences.md must begin with these words: {list(ROWS)}")


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("programs", nargs=2, type=lambda it: pathlib.Path(shutil.which(it) or it).resolve())
    parser.add_argument("--files", type=int, default=2000)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--cores", default="2")
    arguments = parser.parse_args()
    check_manual()
    work = pathlib.Path(tempfile.mkdtemp(prefix="compare-files-"))
    subprocess.run([ROOT / "scripts/certs", work], check=True, stdout=subprocess.DEVNULL)
    ours, theirs = map(str, arguments.programs)
    one = functools.partial(compare, [ours, "--cores", arguments.cores], [theirs], work)
    with concurrent.futures.ProcessPoolExecutor(2) as pool:
        results = pool.map(one, range(arguments.first, arguments.first + arguments.files))
        counts = collections.Counter(word for result in results for word in result)
    print(*(f"{count:6} {name}" for name, count in counts.most_common()), sep="\n")
    if counts["different"]:
        sys.exit(1)
    shutil.rmtree(work)
    if arguments.files >= FILES_FOR_ALL_ROWS:
        if unused := [name for name in ROWS if not counts[name]]:
            sys.exit(f"No file has needed these rows: {unused}")
        if counts["equal"] < arguments.files / 2:
            sys.exit("Fewer than half of the files have run on both servers")


if __name__ == "__main__":
    main()
