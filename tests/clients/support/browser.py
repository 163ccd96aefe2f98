"""A real browser for the console's tests."""

import os
import shutil
from collections.abc import Callable
from typing import Any, Self

import pytest
from selenium.common.exceptions import ElementNotInteractableException, StaleElementReferenceException
from selenium.webdriver import Chrome, ChromeOptions
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.ui import Select

from support.node import until

CHROMIUM, DRIVER = shutil.which("chromium"), shutil.which("chromedriver")
needs_chromium = pytest.mark.skipif(not (CHROMIUM and DRIVER), reason="there is no Chromium")

# The driver gives one of these when the page redraws an element between the driver's own steps: the element is gone,
# or the focus has moved to the new one.
REDRAWN = (StaleElementReferenceException, ElementNotInteractableException)

# The width and the height of a window, in pixels.
LAPTOP, PHONE = (1366, 768), (390, 844)
SIDEWAYS_SCROLLERS = """
    return [document.documentElement, ...document.querySelectorAll('.scroll')]
        .filter((box) => box.scrollWidth > box.clientWidth + 1)
        .map((box) => box.firstElementChild.ariaLabel ?? box.tagName)"""
IS_SETTLED = "return document.querySelector('h1') !== null && !document.querySelector('[aria-busy]')"
GO = """
    const [hash, done] = arguments;
    if (location.hash === hash) return done();
    window.addEventListener('hashchange', () => done(), { once: true });
    location.hash = hash"""


class Element:
    """An element of a page, found again if the page has redrawn it."""

    def __init__(self, find: Callable[[], WebElement]) -> None:
        self.find = find

    def __getattr__(self, name: str) -> Any:
        if callable(self.fresh(lambda element: getattr(element, name))):
            return lambda *values: self.fresh(lambda element: getattr(element, name)(*values))
        return self.fresh(lambda element: getattr(element, name))

    def fresh(self, use: Callable[[WebElement], Any]) -> Any:
        for _ in range(50):
            try:
                return use(self.find())
            except REDRAWN:
                pass
        return use(self.find())


class Browser:
    """A browser that reaches nothing but this machine. Like people's browsers, it keeps pages for its button Back."""

    def __init__(self) -> None:
        # Selenium would look for other drivers, and count its uses.
        os.environ.update(SE_OFFLINE="true", SE_AVOID_STATS="true")
        options = ChromeOptions()
        options.binary_location = CHROMIUM or ""
        for switch in (
            "headless=new",
            "no-sandbox",
            "disable-gpu",
            "disable-quic",
            "disable-dev-shm-usage",
            "disable-background-networking",
            "disable-component-update",
            "disable-sync",
            "no-first-run",
            "no-proxy-server",
            "host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE 127.0.0.2",
            "window-size=1280,900",
            # The tests load hundreds of pages, and a new process for each would nearly double their time.
            "disable-site-isolation-trials",
            "disable-features=SpareRendererForSitePerProcess",
        ):
            options.add_argument(f"--{switch}")
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = Chrome(options=options, service=Service(DRIVER))
        self.url = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.driver.quit()

    def open(self, path: str, seconds: float = 60) -> None:
        """Shows a page, and waits for its data."""
        self.driver.get("about:blank")
        self.driver.get(f"{self.url}/#/{path}")
        self.settled(seconds)

    def go(self, path: str) -> None:
        """Goes to a page as a link does, without loading the console anew. It does not wait for the page's data."""
        self.driver.execute_async_script(GO, f"#/{path}")

    def is_settled(self) -> bool:
        return bool(self.driver.execute_script(IS_SETTLED))

    def settled(self, seconds: float = 60) -> None:
        until(f"{self.driver.current_url} is there", self.is_settled, seconds)

    def log_in(self, user: str, password: str) -> None:
        for name, text in (("user", user), ("password", password)):
            self.find(f"[name={name}]").clear()
            self.find(f"[name={name}]").send_keys(text)
        self.button("Log in").click()

    def text(self, selector: str = "main") -> str:
        return str(self.driver.execute_script("return document.querySelector(arguments[0])?.innerText ?? ''", selector))

    def shows(self, text: str, selector: str = "main") -> None:
        try:
            until(f"the page shows {text!r}", lambda: text in self.text(selector))
        except AssertionError as failure:
            failure.add_note(f"It shows: {self.text('body')[:3000]}")
            raise

    def find(self, selector: str, by: str = By.CSS_SELECTOR) -> Any:
        return Element(lambda: self.driver.find_element(by, selector))

    def button(self, text: str, within: str = "main") -> Any:
        """A button, once it is there: some dialogs open only after a call to the node."""
        path = f"//{within}//button[normalize-space()='{text}']"
        until(f"the page has the button {text!r}", lambda: self.driver.find_elements(By.XPATH, path))
        return self.find(path, By.XPATH)

    def fill(self, **fields: str) -> None:
        """Fills in the open dialog."""
        until("a dialog is open", lambda: self.driver.find_elements(By.CSS_SELECTOR, "dialog"))
        for name, text in fields.items():
            field = self.find(f"dialog [name={name}]")
            if field.tag_name == "select":
                Select(field).select_by_visible_text(text)
            else:
                field.clear()
                field.send_keys(text)

    def submit(self, button: str, **fields: str) -> None:
        """Fills in the open dialog, clicks its button, and waits until the change is made."""
        self.fill(**fields)
        self.button(button, "dialog").click()
        until("the dialog is closed, or says why not", lambda: not self.text("dialog") or self.text("dialog .fault"))
        assert not self.text("dialog"), self.text("dialog")

    def preview(self, button: str, **fields: str) -> str:
        """Fills in the open dialog and clicks its button. Returns what it says before it asks for a second click."""
        self.fill(**fields)
        self.button(button, "dialog").click()
        self.shows("Press the button again to confirm", "dialog")
        return self.text("dialog [role=status]")

    def press(self, *keys: str) -> None:
        for key in keys:
            Element(lambda: self.driver.switch_to.active_element).send_keys(key)

    def resize(self, size: tuple[int, int]) -> None:
        """Gives the page this width and height. A window itself cannot be as narrow as a phone."""
        metrics = {"width": size[0], "height": size[1], "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def sideways_scrollers(self) -> list[str]:
        """Names the page and its tables, as far as they are wider than their room."""
        return list(self.driver.execute_script(SIDEWAYS_SCROLLERS))

    def screenshot(self, name: str) -> None:
        """Saves a picture of the page, if SCREENSHOTS names a folder."""
        if folder := os.environ.get("SCREENSHOTS"):
            self.driver.save_screenshot(os.path.join(folder, f"{name}.png"))

    def complaints(self) -> list[str]:
        """Errors of scripts, and what the page's own policy has stopped."""
        return [line["message"] for line in self.driver.get_log("browser") if line["level"] == "SEVERE"]
