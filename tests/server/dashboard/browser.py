"""Headless Chromium, driven by Selenium, for the dashboard tests. firefox.py adapts ``Browser`` to Firefox."""

import base64
import os
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from selenium.common.exceptions import (
    ElementClickInterceptedException,
    StaleElementReferenceException,
    WebDriverException,
)
from selenium.webdriver import Chrome, ChromeOptions
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.remote.webdriver import WebDriver
from selenium.webdriver.remote.webelement import WebElement

from tests.support.clusters import wait_until
from tests.support.host_resources import skip_unsupported

_FLAGS = (
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--window-size=1360,900",
    "--lang=en-GB",
)
_PARTIAL_DOWNLOADS = (".crdownload", ".tmp", ".part")
_NAVIGATION_ERROR = re.compile(
    r"aborted by navigation|does not belong to the document|no node with given id|execution context|cannot find context"
    r"|navigated or closed",
    re.IGNORECASE,
)
"""How the driver reports that the page was replaced during a command."""


@contextmanager
def chromium(folder: Path) -> Iterator[Browser]:
    """Start a browser with an empty profile, which downloads to ``folder / "downloads"``. If Chromium is not installed,
    skip the test, or fail it under RAFTFS_TEST_ALL=1. RAFTFS_TEST_HEADLESS_SHELL selects Chromium's headless shell at
    that path instead: the same engine without a user interface, which needs a fraction of the CPU time."""
    shell = os.environ.get("RAFTFS_TEST_HEADLESS_SHELL")
    program = shell or shutil.which("chromium")
    driver = shutil.which("chromedriver")
    if program is None or driver is None:
        skip_unsupported("the dashboard in a browser (Debian's packages chromium and chromium-driver are not here)")
    options = ChromeOptions()
    options.binary_location = program
    options.accept_insecure_certs = True  # each test with HTTPS has a CA of its own
    if shell:
        options.set_capability("browserName", "chrome-headless-shell")
    else:
        options.add_argument("--headless=new")
    root = ("--no-sandbox",) if os.geteuid() == 0 else ()  # required to run as root
    for flag in (*_FLAGS, *root, f"--user-data-dir={folder / 'profile'}"):
        options.add_argument(flag)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    options.add_experimental_option("prefs", {"download.default_directory": str(folder / "downloads")})
    chrome = Chrome(options=options, service=Service(driver))
    try:
        browser = Browser(chrome, folder / "downloads")
        if shell:  # it denies what a browser allows by default
            browser.send_cdp("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(folder / "downloads"))
            browser.send_cdp("Browser.grantPermissions", permissions=["clipboardSanitizedWrite"])
        yield browser
    finally:
        chrome.quit()


class Browser:
    """One browser tab. Lookups wait for their element, because the page updates asynchronously.

    ``chrome`` is Selenium's driver, whichever browser it drives."""

    def __init__(self, chrome: WebDriver, downloads: Path) -> None:
        self.chrome = chrome
        self._downloads = downloads

    def open(self, url: str) -> None:
        self.chrome.get(url)

    def find_all(self, css: str) -> list[WebElement]:
        return self.chrome.find_elements(By.CSS_SELECTOR, css)

    def texts(self, css: str) -> list[str]:
        """Return the texts of all matching elements in one call, because the page may be redrawn between two calls."""
        found: list[str] = self.run(f"return [...document.querySelectorAll({css!r})].map(one => one.innerText.trim())")
        return found

    def wait(self, what: str, check: Callable[[], Any]) -> Any:
        """Return the first truthy result of ``check``. Retry if an element, the page or a file disappears meanwhile,
        or if a dialog or a notification covers what is clicked."""

        def attempt() -> Any:
            try:
                return check()
            except StaleElementReferenceException, ElementClickInterceptedException, FileNotFoundError:
                return None
            except WebDriverException as error:
                if _NAVIGATION_ERROR.search(str(error)):
                    return None
                raise

        return wait_until(what, attempt)

    def find(self, css: str, text: str = "") -> WebElement:
        """Wait for the first visible element that contains ``text``, and return it."""
        found = self.wait(
            f"{css} with {text!r}", lambda: [e for e in self.find_all(css) if e.is_displayed() and text in e.text]
        )
        element: WebElement = found[0]
        return element

    def wait_gone(self, css: str, text: str = "") -> None:
        self.wait(f"no {css} with {text!r}", lambda: not [e for e in self.find_all(css) if text in e.text])

    def click(self, css: str, text: str = "") -> None:
        self.wait(f"a click on {css} with {text!r}", lambda: self.find(css, text).click() or True)

    def press(self, *keys: str) -> None:
        """Send key presses to the focused element. Control, Shift and Alt stay down until the end."""
        actions, held = ActionChains(self.chrome), []
        for key in "".join(keys):
            actions.key_down(key)
            if key in (Keys.CONTROL, Keys.SHIFT, Keys.ALT):
                held.append(key)
            else:
                actions.key_up(key)
        for key in held:
            actions.key_up(key)
        actions.perform()

    def hold_key(self, key: str, code: int, repeats: int) -> None:
        """Send the auto-repeat events of a key that is held down, then release the key."""
        event = {"key": key, "code": key, "windowsVirtualKeyCode": code}
        text = {"text": "\r"} if key == "Enter" else {}
        for _ in range(repeats):
            self.send_cdp("Input.dispatchKeyEvent", type="keyDown", autoRepeat=True, **event, **text)
        self.send_cdp("Input.dispatchKeyEvent", type="keyUp", **event)

    def focused_label(self) -> str:
        """Return the label or the text of the focused element."""
        element = self.chrome.switch_to.active_element
        return element.get_attribute("aria-label") or element.text

    def run(self, script: str) -> Any:
        return self.chrome.execute_script(script)  # type: ignore[no-untyped-call]

    def send_cdp(self, command: str, **arguments: Any) -> Any:
        """Send a command of the Chrome DevTools Protocol."""
        return self.chrome.execute_cdp_cmd(command, arguments)  # type: ignore[no-untyped-call]

    def drop(self, css: str, *paths: Path) -> None:
        """Drag files from outside the browser and drop them on an element, as the desktop would."""
        rect = self.find(css).rect
        x, y = rect["x"] + rect["width"] / 2, rect["y"] + min(rect["height"], 200) / 2
        data = {"items": [], "files": [str(path) for path in paths], "dragOperationsMask": 1}
        for kind in ("dragEnter", "dragOver", "drop"):
            self.send_cdp("Input.dispatchDragEvent", type=kind, x=x, y=y, data=data)

    def drag(self, source: WebElement, target: WebElement) -> None:
        """Drag one element of the page onto another."""
        ActionChains(self.chrome).drag_and_drop(source, target).perform()

    def choose_folder(self, css: str, path: Path) -> None:
        """Choose a folder in the picker of a file input."""
        self.chrome.find_element(By.CSS_SELECTOR, css).send_keys(str(path))

    def touch(self, *points: tuple[float, float]) -> None:
        """Put a finger on the first point, move it through the others, and lift it."""
        kind = "touchStart"
        for x, y in points:
            self.send_cdp("Input.dispatchTouchEvent", type=kind, touchPoints=[{"x": x, "y": y}])
            kind = "touchMove"
        self.send_cdp("Input.dispatchTouchEvent", type="touchEnd", touchPoints=[])

    def throttle_uploads(self, bytes_per_s: int | None) -> None:
        """Limit the upload rate, or remove the limit."""
        unlimited = {"offline": False, "latency": 0, "downloadThroughput": -1}
        self.send_cdp("Network.enable")
        self.send_cdp("Network.emulateNetworkConditions", uploadThroughput=bytes_per_s or -1, **unlimited)

    def clear_cookies(self) -> None:
        """Delete the cookies of all sites."""
        self.send_cdp("Network.clearBrowserCookies")

    def history_urls(self) -> list[str]:
        """Return the URLs that the tab's Back and Forward buttons lead to, and the current one."""
        return [entry["url"] for entry in self.send_cdp("Page.getNavigationHistory")["entries"]]

    def run_before_pages(self, script: str) -> None:
        """Run a script in each page that this tab loads from now on, before the page's own scripts."""
        self.send_cdp("Page.addScriptToEvaluateOnNewDocument", source=script)

    def take_download(self) -> bytes:
        """Wait for the next complete download, remove the file and return its content. The browser chooses the
        name itself, and reserves it with an empty file until the data has arrived."""

        def complete_files() -> list[Path]:
            found = [path for path in self._downloads.glob("[!.]*") if path.suffix not in _PARTIAL_DOWNLOADS]
            return [path for path in found if path.stat().st_size]

        path = self.wait("a download", complete_files)[0]
        data: bytes = path.read_bytes()
        path.unlink()
        return data

    def emulate(self, *, dark: bool = False, phone: bool = False) -> None:
        """Emulate a color scheme, and either a phone or a desktop screen."""
        self.send_cdp("Emulation.setScrollbarsHidden", hidden=True)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.send_cdp("Emulation.setEmulatedMedia", features=[scheme])
        if phone:
            size = {"width": 390, "height": 844, "deviceScaleFactor": 2, "mobile": True}
            self.send_cdp("Emulation.setDeviceMetricsOverride", **size)
        else:
            self.send_cdp("Emulation.clearDeviceMetricsOverride")

    def save_screenshot(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(base64.b64decode(self.send_cdp("Page.captureScreenshot", format="png")["data"]))

    def console_errors(self) -> list[str]:
        """Return the console messages of scripts and the security policy, without HTTP errors: the page handles
        them."""
        log = self.chrome.get_log("browser")  # type: ignore[no-untyped-call]
        messages = [entry["message"] for entry in log if entry["source"] not in ("network", "recommendation")]
        return [text for text in messages if "never had a user gesture" not in text]  # the driver left during an upload
