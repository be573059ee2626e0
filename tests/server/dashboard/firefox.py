"""Headless Firefox behind the interface of ``Browser``.

Firefox lacks the Chrome DevTools Protocol. What WebDriver cannot do is done through WebDriver BiDi, or by a script in
the browser's own window, with the interfaces that Firefox's developer tools and tests use.
"""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from selenium.common.exceptions import JavascriptException
from selenium.webdriver import Firefox, FirefoxOptions
from selenium.webdriver.common.actions.action_builder import ActionBuilder
from selenium.webdriver.common.actions.interaction import POINTER_TOUCH
from selenium.webdriver.common.actions.pointer_input import PointerInput
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.firefox.service import Service
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.expected_conditions import alert_is_present

from tests.server.dashboard.browser import Browser
from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

_PROGRAMS = ROOT / os.environ.get("RAFTFS_VENV", ".venv") / "clients/firefox/bin"
_DESKTOP = {"width": 1360, "height": 900}
_PHONE = {"width": 390, "height": 844}
_MOUSE = 6  # a fine pointer that can hover

# Firefox turns off further services by itself while a driver controls it.
_NO_BACKGROUND_TRAFFIC = {
    "app.normandy.enabled": False,
    "app.update.disabledForTesting": True,
    "browser.newtabpage.enabled": False,
    "browser.region.update.enabled": False,
    "browser.safebrowsing.update.enabled": False,
    "datareporting.healthreport.uploadEnabled": False,
    "datareporting.policy.dataSubmissionEnabled": False,
    "datareporting.usage.uploadEnabled": False,
    "extensions.systemAddon.update.enabled": False,
    "extensions.update.enabled": False,
    "media.gmp-manager.updateEnabled": False,
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
    "network.dns.disabled": True,  # the tests use only addresses on loopback
    "network.proxy.type": 0,
    "network.trr.mode": 5,  # no DNS over HTTPS
    "toolkit.telemetry.unified": False,
}
_ENVIRONMENT = {
    "MOZ_CRASHREPORTER_DISABLE": "1",
    "MOZ_DISABLE_NONLOCAL_CONNECTIONS": "1",  # Firefox aborts rather than connect to another machine
}
_PREFERENCES = {
    "browser.download.folderList": 2,  # the one in browser.download.dir
    "dom.filesystem.pathcheck.disabled": True,  # pages may read the folders that the driver hands them
    "dom.w3c_touch_events.enabled": 1,
    "intl.accept_languages": "en-GB",
    "remote.events.async.touch.enabled": True,  # so that a tap becomes a click
    "security.dialog_enable_delay": 0,
    "ui.allPointerCapabilities": _MOUSE,
    "ui.primaryPointerCapabilities": _MOUSE,
}


class _Geckodriver(Service):
    def send_remote_shutdown_command(self) -> None:
        """geckodriver rejects it, and Selenium would leave that response open. SIGTERM follows in any case."""


class _Element(WebElement):
    def send_keys(self, *value: str) -> None:
        """Firefox releases modifier keys only at the end of a command, and not at ``Keys.NULL``."""
        for keys in "".join(value).split(Keys.NULL):
            super().send_keys(keys)


class _Driver(Firefox):
    _web_element_cls = _Element


@contextmanager
def firefox(folder: Path) -> Iterator[Browser]:
    """Start a browser with an empty profile, which downloads to ``folder / "downloads"``."""
    if not (_PROGRAMS / "geckodriver").exists():
        skip_unsupported("Firefox is not installed: run scripts/clients.sh --firefox, which needs micromamba")
    downloads = folder / "downloads"
    downloads.mkdir(parents=True)
    options = FirefoxOptions()
    options.binary_location = str(_PROGRAMS / "FirefoxApp/firefox")
    options.add_argument("--headless")
    options.accept_insecure_certs = True  # each test with HTTPS has a CA of its own
    options.enable_bidi = True
    options.set_capability("unhandledPromptBehavior", {"default": "ignore", "beforeUnload": "accept"})
    options.preferences.update(_NO_BACKGROUND_TRAFFIC | _PREFERENCES | {"browser.download.dir": str(downloads)})
    service = _Geckodriver(
        str(_PROGRAMS / "geckodriver"),
        service_args=["--allow-system-access", "--profile-root", str(folder)],
        log_output=str(folder / "geckodriver.log"),
        env=os.environ | _ENVIRONMENT | {"HOME": str(folder)},
    )
    with _Driver(options=options, service=service) as driver:
        yield FirefoxBrowser(driver, downloads)


_HOLD_KEY = """
const [key, keyCode, repeats] = arguments;
const keyboard = Cc["@mozilla.org/text-input-processor;1"].createInstance(Ci.nsITextInputProcessor);
keyboard.beginInputTransactionForTests(window);
for (let i = 0; i < repeats; i++) keyboard.keydown(new KeyboardEvent("", {key, code: key, keyCode, repeat: true}));
keyboard.keyup(new KeyboardEvent("", {key, code: key, keyCode}));
"""
_PICK_FOR_DROP = """
window.dropPicker = Object.assign(document.createElement("input"), {type: "file"});
dropPicker.click();
"""
_DROP = """
const [target] = arguments;
const dataTransfer = new DataTransfer();
for (const file of window.filesToDrop) dataTransfer.items.add(file);
for (const type of ["dragenter", "dragover", "drop"]) {
  target.dispatchEvent(new DragEvent(type, {dataTransfer, bubbles: true, cancelable: true}));
}
"""
_DRAG = """
const [source, target] = arguments;
const options = {dataTransfer: new DataTransfer(), bubbles: true, cancelable: true};
const send = (element, type) => element.dispatchEvent(new DragEvent(type, options));
send(source.closest("[draggable=true]"), "dragstart");
const isAccepted = !send(target, "dragover");
if (isAccepted) send(target, "drop");
"""
_ANSWER_FILE_PICKER = """
const file = Cc["@mozilla.org/file/local;1"].createInstance(Ci.nsIFile);
file.initWithPath(arguments[0]);
const picker = {
  file,
  init() {},
  open: callback => callback.done(Ci.nsIFilePicker.returnOK),
  QueryInterface: ChromeUtils.generateQI(["nsIFilePicker"]),
};
const factory = {createInstance: iid => picker.QueryInterface(iid)};
const registrar = Components.manager.QueryInterface(Ci.nsIComponentRegistrar);
registrar.registerFactory(Services.uuid.generateUUID(), "", "@mozilla.org/filepicker;1", factory);
"""
_THROTTLE_UPLOADS = """
const [rate] = arguments;
if (!window.uploadQueue) {
  window.uploadQueue = Cc["@mozilla.org/network/throttlequeue;1"].createInstance(Ci.nsIInputChannelThrottleQueue);
  const throttle = channel => channel.QueryInterface(Ci.nsIThrottledInputChannel).throttleQueue = window.uploadQueue;
  Services.obs.addObserver(throttle, "http-on-modify-request");
}
window.uploadQueue.init(rate, rate);
"""
_UNLIMITED_RATE = 2**30
_HISTORY_URLS = """
const history = gBrowser.selectedBrowser.browsingContext.sessionHistory;
return Array.from({length: history.count}, (_, index) => history.getEntryAtIndex(index).URI.spec);
"""
_TAKE_ERRORS = """
const errors = Services.console.getMessageArray().filter(each =>
  each instanceof Ci.nsIScriptError && each.logLevel === each.error && !each.isFromChromeContext);
Services.console.reset();
return errors.map(each => `${each.sourceName} ${each.category}: ${each.errorMessage}`);
"""
_INVALID_PDF = " content javascript: uncaught exception: Object { name, message }"  # from Firefox's own viewer


class FirefoxBrowser(Browser):
    chrome: Firefox

    def __init__(self, driver: Firefox, downloads: Path) -> None:
        super().__init__(driver, downloads)
        self.emulate()

    def _run_privileged(self, script: str, *arguments: Any) -> Any:
        with self.chrome.context(Firefox.CONTEXT_CHROME):
            return self.chrome.execute_script(script, *arguments)

    def _pick(self, path: Path, open_picker: str) -> None:
        """Run a script that opens a file picker, and choose ``path`` in place of the desktop's dialog. The driver
        itself cannot choose folders."""
        self._run_privileged(_ANSWER_FILE_PICKER, str(path))
        self._run_in_page(open_picker, user_activation=True)

    def _run_in_page(self, script: str, *, user_activation: bool = False) -> Any:
        """Run a script as the page's own code. Its result must be representable in JSON."""
        outcome = self.chrome.script.evaluate(
            expression=f"(async () => {{ {script}\n}})().then(value => JSON.stringify(value ?? null))",
            target={"context": self.chrome.current_window_handle},
            await_promise=True,
            user_activation=user_activation,
        )
        if outcome["type"] == "exception":
            raise JavascriptException(outcome["exceptionDetails"]["text"])
        return json.loads(outcome["result"]["value"])

    def run(self, script: str) -> Any:
        if "import(" in script:  # the driver's sandbox would load a second copy of the module, without the page's state
            return self._run_in_page(script)
        return super().run(script)

    def send_cdp(self, command: str, **arguments: Any) -> Any:
        pytest.skip(f"Firefox has no {command}, a command of the Chrome DevTools Protocol")

    def hold_key(self, key: str, code: int, repeats: int) -> None:
        self._run_privileged(_HOLD_KEY, key, code, repeats)

    def drop(self, css: str, *paths: Path) -> None:
        """Headless Firefox has no drag service, so the events are synthetic. Their files and folders are real."""
        self.run("window.filesToDrop = []")
        for path in paths:
            self._pick(path, _PICK_FOR_DROP)
            self.wait(f"the choice of {path}", lambda: self.run("return window.dropPicker.files.length"))
            self.run("window.filesToDrop.push(window.dropPicker.files[0])")
        self.chrome.execute_script(_DROP, self.find(css))

    def drag(self, source: WebElement, target: WebElement) -> None:
        self.chrome.execute_script(_DRAG, source, target)

    def choose_folder(self, css: str, path: Path) -> None:
        self._pick(path, f"document.querySelector({css!r}).click()")
        self.wait("the question about the folder", lambda: alert_is_present()(self.chrome)).accept()

    def touch(self, *points: tuple[float, float]) -> None:
        actions = ActionBuilder(self.chrome, mouse=PointerInput(POINTER_TOUCH, "finger"), duration=0)
        finger = actions.pointer_action
        finger.move_to_location(*points[0]).pointer_down()
        for point in points[1:]:
            finger.move_to_location(*point)
        finger.pointer_up()
        actions.perform()

    def throttle_uploads(self, bytes_per_s: int | None) -> None:
        self._run_privileged(_THROTTLE_UPLOADS, bytes_per_s or _UNLIMITED_RATE)

    def clear_cookies(self) -> None:
        self._run_privileged("Services.cookies.removeAll()")

    def history_urls(self) -> list[str]:
        urls: list[str] = self._run_privileged(_HISTORY_URLS)
        return urls

    def run_before_pages(self, script: str) -> None:
        self.chrome.script.add_preload_script(f"() => {{ {script} }}", contexts=[self.chrome.current_window_handle])

    def emulate(self, *, dark: bool = False, phone: bool = False) -> None:
        scheme = "dark" if dark else "light"
        self._run_privileged(f"gBrowser.selectedBrowser.browsingContext.prefersColorSchemeOverride = {scheme!r}")
        viewport = _PHONE if phone else _DESKTOP
        self.chrome.browsing_context.set_viewport(context=self.chrome.current_window_handle, viewport=viewport)

    def console_errors(self) -> list[str]:
        errors: list[str] = self._run_privileged(_TAKE_ERRORS)
        return [error for error in errors if error != _INVALID_PDF]
