"""Shared by the dashboard tests: helpers to sign in and use the page."""

import os
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import boto3
from selenium.webdriver.common.keys import Keys

from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser, chromium
from tests.server.dashboard.firefox import firefox
from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

AXE = ROOT / ".venv/node_modules/axe-core/axe.min.js"
ROW = "#rows [role=row]"

_BROWSERS = {"chromium": chromium, "firefox": firefox}


def start_browser(folder: Path) -> AbstractContextManager[Browser]:
    """Start the browser that RAFTFS_TEST_BROWSER names, by default Chromium. It keeps its files in ``folder``."""
    return _BROWSERS[os.environ.get("RAFTFS_TEST_BROWSER", "chromium")](folder)


def log_in(browser: Browser, cluster: LocalCluster, address: str = "/", token: str = "") -> None:
    """Open a view or a directory. If the page asks for a token, enter ``token`` or else the cluster's own."""
    browser.open("about:blank")  # the previous page may still be going back in its history, after a dialog
    browser.open(f"{cluster.url}/#{address}")
    assert cluster.token is not None
    browser.wait("the page or the question who we are", lambda: browser.find_all("dialog[open], #members li"))
    if browser.find_all("dialog[open]"):
        browser.find("#token").send_keys(token or cluster.token.read_text().strip(), Keys.ENTER)
    browser.find("#state", "Online")
    browser.wait("the view", lambda: browser.find_all(":is(#views, #admin-views) a[aria-current]"))


def open_admin_view(browser: Browser, label: str) -> None:
    """Open a page of the Administration section through the navigation of a wide screen."""
    browser.click("#views a", "Administration")
    browser.find("#admin-views a[aria-current]", "Cluster")
    browser.click("#admin-views a", label)
    browser.find("#admin-views a[aria-current]", label)


def wait_for_dialog_to_close(browser: Browser) -> None:
    """A closed dialog goes back in the browser's history, which would undo a navigation that starts meanwhile."""
    browser.wait_gone("dialog.form")
    browser.run("return import('./ui/common/dialogs.js').then(dialogs => dialogs.historySettled())")


def fill(browser: Browser, label: str, value: str) -> None:
    field = browser.find("dialog[open] label", label).find_element("css selector", "input, select")
    if field.tag_name == "input":
        field.clear()
    field.send_keys(value)


def submit(browser: Browser, button: str, warning: str = "") -> None:
    """Submit the open dialog. With ``warning``, wait until a confirmation with this text has replaced it."""
    browser.click("dialog[open] button.main", button)
    if warning:
        browser.wait(warning, lambda: [warning in text for text in browser.texts("dialog.form")] == [True])
    else:
        wait_for_dialog_to_close(browser)


def wait_for_events(browser: Browser) -> None:
    """Wait until the page receives change events. Until then, it reloads the listing after each change."""
    browser.wait("events", lambda: browser.run("return import('./ui/api/events.js').then(events => events.isLive())"))


def choose_folder(browser: Browser, path: Path) -> None:
    browser.choose_folder("#picked-folder", path)


def choose_files(browser: Browser, *paths: Path) -> None:
    """Choose files in the file picker of the upload button."""
    browser.chrome.find_element("id", "picked").send_keys("\n".join(map(str, paths)))


def row(name: str) -> str:
    """Return the CSS selector of a file's row, based on the label of its checkbox."""
    return f'{ROW}:has([aria-label="Select {name}"])'


def run_action(browser: Browser, name: str, action: str) -> None:
    """Select a file or directory, and click the button ``action``."""

    def select() -> bool:  # a click on the name cell could hit the link
        browser.find(f"{ROW} .name", name).find_element("xpath", "following-sibling::*[@class='changed']").click()
        return True

    browser.wait(f"the selection of {name}", select)
    browser.click("#selection button", action)


def show_details(browser: Browser, name: str) -> None:
    """Open the details panel for a file in the list."""
    browser.click(f"{row(name)} .size")
    if not browser.find_all("#panel:not([hidden])"):
        browser.click("#about")
    browser.find("#panel-title", name)


def count_requests(browser: Browser, target: str) -> int:
    """Return the number of requests whose URL contains ``target`` since the page was loaded."""
    found: list[str] = browser.run("return performance.getEntriesByType('resource').map(entry => entry.name)")
    return sum(target in name for name in found)


def axe_violations(browser: Browser) -> Any:
    """Return the accessibility violations that axe-core finds on the page."""
    if not AXE.exists():
        skip_unsupported("that axe-core finds nothing on the dashboard (npm was not there when .venv was made)")
    return browser.run(
        AXE.read_text(encoding="utf-8") + "; return axe.run().then(found => found.violations.map(each => "
        "[each.id, each.nodes.map(node => node.html).slice(0, 3)]))"
    )


def s3_client(endpoint: str, region: str, key_id: str, secret: str) -> Any:
    return boto3.client(
        "s3", endpoint_url=endpoint, region_name=region, aws_access_key_id=key_id, aws_secret_access_key=secret
    )


def log_out(browser: Browser) -> None:
    browser.click("#logout")
    browser.find("#token")
