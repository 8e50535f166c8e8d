"""A real headless browser: the system's Chromium, driven by Playwright."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from re import Pattern
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from playwright.sync_api import Page

CHROMIUM = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), None)
TIMEOUT_MS = 60_000
#: The names in the manual's examples lead to this machine.
ARGUMENTS = ["--disable-gpu", "--host-resolver-rules=MAP *.example.com 127.0.0.1"]
FAILED_REQUEST = "Failed to load resource"


@contextmanager
def browser_page(
    width: int = 1280, height: int = 900, *, may_be_refused: bool = False, **options: Any
) -> Iterator[Page]:
    """An empty page. An exception in it, or an error on its console, fails the test.

    So does a request that fails, unless it ``may_be_refused``.
    """
    from playwright.sync_api import sync_playwright  # imported late: only one pytest worker needs it

    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=CHROMIUM, args=ARGUMENTS) as browser,
    ):
        page = browser.new_page(viewport={"width": width, "height": height}, **options)
        page.set_default_timeout(TIMEOUT_MS)
        errors: list[object] = []
        page.on("pageerror", lambda error: errors.append(error))
        page.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
        yield page
        if may_be_refused:
            errors = [error for error in errors if not str(error).startswith(FAILED_REQUEST)]
        assert not errors, errors


def see(page: Page, selector: str, text: str | Pattern[str] = "") -> None:
    """Wait until an element with this text is visible."""
    page.locator(selector, has_text=text).first.wait_for()
