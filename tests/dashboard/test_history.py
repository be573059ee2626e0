"""The dashboard's Trash and History views, and undo."""

from __future__ import annotations

import time

from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.dashboard.browser import Browser
from tests.dashboard.helpers import ROW, axe_violations, log_in, run_action, show_details, wait_for_events
from tests.support.clusters import wait_until

DELETED = ".deleted li"


def deleted_names(browser: Browser) -> list[str]:
    return browser.texts(f"{DELETED} div > :first-child")


def test_trash_lists_deleted_entries_and_restores_them(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for path in ("/desk/plan <b>.txt", "/desk/letters/a.txt", "/desk/letters/old/b.txt", "/elsewhere.txt"):
        client.write(path, path.encode(), parents=True)
    client.remove("/desk/letters/old/b.txt")
    client.remove("/desk/plan <b>.txt")
    client.remove("/desk/letters", recursive=True)
    client.remove("/elsewhere.txt")
    log_in(browser, cluster, "/desk")
    browser.click("#about")
    browser.click("#panel a", "Deleted items")
    browser.find(DELETED, "from /desk/letters/old")
    assert deleted_names(browser) == ["letters", "plan <b>.txt", "b.txt"]
    for dark, phone in ((True, True), (False, False)):
        browser.emulate(dark=dark, phone=phone)
        assert axe_violations(browser) == []
    browser.click('[aria-label="Download plan <b>.txt"]')
    assert browser.take_download() == b"/desk/plan <b>.txt"

    browser.click('[aria-label="Select all"]')
    browser.click("main .main", "Restore 3 items")
    browser.find(".notice", "Restored 3 items")
    browser.find(".invite h3", "Trash is empty")
    assert client.read("/desk/letters/a.txt") == b"/desk/letters/a.txt"
    assert client.read("/desk/letters/old/b.txt") == b"/desk/letters/old/b.txt"
    browser.click(".notice button", "Undo")
    browser.find(DELETED, "plan <b>.txt")
    assert not client.exists("/desk/letters")
    browser.click('[aria-label="Restore plan <b>.txt"]')
    browser.wait_gone(DELETED, "plan <b>.txt")
    assert client.read("/desk/plan <b>.txt") == b"/desk/plan <b>.txt"

    wait_for_events(browser)
    client.write("/desk/deep/by others.txt", b"x", parents=True)
    client.remove("/desk/deep/by others.txt")
    browser.find(DELETED, "by others.txt")
    browser.click(".place a", "Files")
    browser.find(DELETED, "elsewhere.txt")


def test_undo_reverts_one_step_at_a_time(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """The second Ctrl+Z undoes the preceding step, not the first undo."""
    for name in ("a", "b"):
        client.write(f"/steps/{name}", b"x", parents=True)
    log_in(browser, cluster, "/steps")
    for name in ("a", "b"):
        run_action(browser, name, "Rename")
        browser.press(f"{name}{name}", Keys.ENTER)
        browser.wait_gone("dialog[open]")
    run_action(browser, "bb", "Delete")
    browser.find(".notice", "Deleted bb")
    browser.press(Keys.CONTROL + "z")
    wait_until("the file", lambda: client.exists("/steps/bb"))
    browser.find(".notice", "Restored")
    browser.press(Keys.CONTROL + "z")
    wait_until("the old names", lambda: [entry.name for entry in client.list("/steps")] == ["a", "b"])


def test_directory_is_browsed_and_restored_as_of_an_earlier_time(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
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
    browser.find(".invite button", "Yesterday")
    assert axe_violations(browser) == []
    browser.run(f"document.querySelector('[type=datetime-local]').value = '{then}'")
    browser.click("main button", "Show")
    browser.click(".versions a", "letters")
    browser.click('[aria-label="Download a.txt"]')
    assert browser.take_download() == b"a letter"
    browser.chrome.back()
    browser.click('[aria-label="Download plan.txt"]')
    assert browser.take_download() == b"first"
    assert axe_violations(browser) == []
    browser.click('[aria-label="Restore plan.txt"]')
    browser.find(".notice", "Replaced /was/plan.txt")
    assert client.read("/was/plan.txt") == b"first"
    browser.click(".notice button", "Undo")
    wait_until("the newer one", lambda: client.read("/was/plan.txt") == b"second")


def test_object_lock_is_shown_and_its_rejections_are_explained(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.mkdir("/records/vault", parents=True)
    client.set_object_lock_config("/records/vault", "governance", days=30)
    client.set_legal_hold(client.write("/records/vault/ledger", b"1").path, True)
    log_in(browser, cluster, "/records/vault")
    show_details(browser, "ledger")
    assert ", legal hold" in browser.find("#panel .versions li", "Locked: governance mode until").text
    log_in(browser, cluster, "/records")
    browser.find(f"{ROW} .name a", "vault").send_keys(Keys.DELETE)
    browser.find(".notice", "/records/vault cannot be deleted while it has locked versions")
    browser.find(f"{ROW} .name a", "vault").send_keys(Keys.F2)
    browser.press("other", Keys.ENTER)
    browser.find("body", "/records/vault cannot be moved, because it is or contains a directory with object lock")
