"""Headless Chromium for the scripts, driven by Playwright. scripts/browser runs a program that imports this module."""

import contextlib
from collections.abc import Iterator

from installs import debian_program
from playwright.sync_api import Browser, ConsoleMessage, Page, sync_playwright

# Chromium needs no graphics card, and can resolve only the names of the loopback interface.
FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
]
# Time limit in milliseconds for each action and each wait in a page.
TIMEOUT_MS = 60_000


@contextlib.contextmanager
def chromium() -> Iterator[Browser]:
    """Starts Chromium with an empty profile, and ends it after the block. Installs it if it is missing."""
    program = debian_program("chromium")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=FLAGS)
        with contextlib.closing(browser):
            yield browser


def watch(page: Page) -> list[str]:
    """Sets the time limit of a page. Returns a list that receives its console errors and uncaught exceptions."""
    errors: list[str] = []

    def record(message: ConsoleMessage) -> None:
        if message.type == "error":
            errors.append(f"{message.text} ({message.location['url']})")

    page.set_default_timeout(TIMEOUT_MS)
    page.on("console", record)
    page.on("pageerror", lambda error: errors.append(error.stack or error.message))
    return errors
