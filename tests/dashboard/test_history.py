"""The dashboard's Trash and History views, and undo."""

from __future__ import annotations

import time

from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.dashboard.browser import Browser
from tests.dashboard.helpers import act, browser, client, cluster, log_in, violations, wait_for_events
from tests.support.clusters import wait_until

__all__ = ["browser", "client", "cluster"]  # fixtures

DELETED = ".deleted li"


def names(browser: Browser) -> list[str]:
    return browser.texts(f"{DELETED} div > :first-child")


def test_all_that_was_deleted_is_there_and_comes_back(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for path in ("/desk/plan <b>.txt", "/desk/letters/a.txt", "/desk/letters/old/b.txt", "/elsewhere.txt"):
        client.write(path, path.encode(), parents=True)
    client.remove("/desk/letters/old/b.txt")
    client.remove("/desk/plan <b>.txt")
    client.remove("/desk/letters", recursive=True)
    client.remove("/elsewhere.txt")
    log_in(browser, cluster, "/desk")
    browser.click("#about")
    browser.click("#panel a", "Deleted items")
    browser.one(DELETED, "from /desk/letters/old")
    assert names(browser) == ["letters", "plan <b>.txt", "b.txt"]
    for dark, phone in ((True, True), (False, False)):
        browser.look(dark=dark, phone=phone)
        assert violations(browser) == []
    browser.click('[aria-label="Download plan <b>.txt"]')
    assert browser.downloaded() == b"/desk/plan <b>.txt"

    browser.click('[aria-label="Select all"]')
    browser.click("main .main", "Restore 3 items")
    browser.one(".notice", "Restored 3 items")
    browser.one(".invite h3", "Trash is empty")
    assert client.read("/desk/letters/a.txt") == b"/desk/letters/a.txt"
    assert client.read("/desk/letters/old/b.txt") == b"/desk/letters/old/b.txt"
    browser.click(".notice button", "Undo")
    browser.one(DELETED, "plan <b>.txt")
    assert not client.exists("/desk/letters")
    browser.click('[aria-label="Restore plan <b>.txt"]')
    browser.gone(DELETED, "plan <b>.txt")
    assert client.read("/desk/plan <b>.txt") == b"/desk/plan <b>.txt"

    wait_for_events(browser)
    client.write("/desk/deep/by others.txt", b"x", parents=True)
    client.remove("/desk/deep/by others.txt")
    browser.one(DELETED, "by others.txt")
    browser.click(".place a", "Files")
    browser.one(DELETED, "elsewhere.txt")


def test_undo_goes_back_step_by_step(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """The second Ctrl+Z undoes the preceding step, not the first undo."""
    for name in ("a", "b"):
        client.write(f"/steps/{name}", b"x", parents=True)
    log_in(browser, cluster, "/steps")
    for name in ("a", "b"):
        act(browser, name, "Rename")
        browser.press(f"{name}{name}", Keys.ENTER)
        browser.gone("dialog[open]")
    act(browser, "bb", "Delete")
    browser.one(".notice", "Deleted bb")
    browser.press(Keys.CONTROL + "z")
    wait_until("the file", lambda: client.exists("/steps/bb"))
    browser.one(".notice", "Restored")
    browser.press(Keys.CONTROL + "z")
    wait_until("the old names", lambda: [entry.name for entry in client.list("/steps")] == ["a", "b"])


def test_a_directory_as_it_was(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/was/plan.txt", b"first", parents=True)
    client.write("/was/letters/a.txt", b"a letter", parents=True)
    time.sleep(1.1)  # the page's time field has a resolution of one second
    then = time.strftime("%Y-%m-%dT%H:%M:%S")
    time.sleep(1.1)
    client.write("/was/plan.txt", b"second")
    client.remove("/was/letters", recursive=True)
    log_in(browser, cluster, "/was")
    browser.click("#about")
    browser.click("#panel a", "Folder history")
    browser.one(".invite button", "Yesterday")
    assert violations(browser) == []
    browser.run(f"document.querySelector('[type=datetime-local]').value = '{then}'")
    browser.click("main button", "Show")
    browser.click(".versions a", "letters")
    browser.click('[aria-label="Download a.txt"]')
    assert browser.downloaded() == b"a letter"
    browser.chrome.back()
    browser.click('[aria-label="Download plan.txt"]')
    assert browser.downloaded() == b"first"
    assert violations(browser) == []
    browser.click('[aria-label="Restore plan.txt"]')
    browser.one(".notice", "Replaced /was/plan.txt")
    assert client.read("/was/plan.txt") == b"first"
    browser.click(".notice button", "Undo")
    wait_until("the newer one", lambda: client.read("/was/plan.txt") == b"second")


def test_nothing_complained(browser: Browser) -> None:
    assert browser.complaints() == []
