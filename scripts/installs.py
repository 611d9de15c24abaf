"""Installs the programs and npm packages that a script needs, if they are missing."""

import fcntl
import os
import pathlib
import shutil
import subprocess
import sys

TARGET = pathlib.Path(__file__).resolve().parent.parent / "target"


def debian_program(program: str, package: str | None = None) -> str:
    """Returns the path of a program. Installs its Debian package if it is missing, or ends the script.

    The package has the name of the program by default.
    """
    package = package or program
    if not shutil.which(program) and shutil.which("apt-get"):
        as_root = [] if os.geteuid() == 0 else ["sudo", "-n"]
        apt = [*as_root, "env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "--quiet", "--yes"]
        if shutil.which(apt[0]):
            # apt-get fails if another script runs it at the same time.
            with open(__file__) as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                subprocess.run([*apt, "update"], check=False, stdout=sys.stderr)
                subprocess.run([*apt, "install", "--no-install-recommends", package], check=False, stdout=sys.stderr)
    if path := shutil.which(program):
        return path
    sys.exit(f"{program} is missing and could not be installed: apt-get install {package}")


def npm_packages(name: str, *requirements: str) -> pathlib.Path:
    """Installs packages such as `axe-core@4.14.1` in target/NAME-npm. Returns its folder node_modules.

    Nothing is downloaded if the same packages were installed before.
    """
    folder = TARGET / f"{name}-npm"
    record, wanted = folder / "requirements", "\n".join(requirements)
    if not record.exists() or record.read_text() != wanted:
        folder.mkdir(parents=True, exist_ok=True)
        options = ["--prefix", str(folder), "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]
        subprocess.run([debian_program("npm"), "install", *options, *requirements], check=True, stdout=sys.stderr)
        record.write_text(wanted)
    return folder / "node_modules"
