"""Conversion of the JWTs in the official tests. Nearly all have version 1, which gnatsd refuses."""

import pathlib
import subprocess

MODULE = pathlib.Path(__file__).resolve().parents[1]


def convert(*files: pathlib.Path) -> str:
    """Signs the JWTs in the files again as version 2. Returns a configuration that admits their users."""
    command = ["go", "-C", str(MODULE), "run", "./resign", *map(str, files)]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
