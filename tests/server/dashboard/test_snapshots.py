"""Browsing and restoring a snapshot from its row in the dashboard."""

import pytest

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import axe_violations, log_in, log_out, submit, wait_for_dialog_to_close


def test_snapshot_is_restored_and_browsed_from_its_row(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for path in ("/deleted/file", "/edited/file", "/unchosen"):
        client.write(path, b"old", parents=True)
    client.snapshots.create("monday")
    client.remove("/deleted", recursive=True)
    for path in ("/edited/file", "/edited/added", "/unchosen", "/newer"):
        client.write(path, b"new")

    log_in(browser, cluster, "snapshots")
    browser.click('[aria-label="Restore monday"]')
    browser.click("dialog button.main", "Restore")
    browser.find("dialog .problem", "Choose what to restore")
    assert axe_violations(browser) == []
    browser.click("dialog label", "/deleted")
    browser.click("dialog label", "/edited")
    browser.click("dialog button.main", "Restore")
    browser.find("dialog li", "/edited/added")
    assert client.read("/edited/file") == b"new"
    browser.click("dialog button", "Replace")
    wait_for_dialog_to_close(browser)
    assert [client.read(path) for path in ("/deleted/file", "/edited/file", "/unchosen")] == [b"old", b"old", b"new"]

    browser.click('[aria-label="Browse monday"]')
    browser.find(".versions li", "unchosen")
    assert browser.texts(".view:not([hidden]) .versions li > div > :first-child") == ["deleted", "edited", "unchosen"]


@pytest.mark.deep
def test_scoped_tokens_get_their_own_folder(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/team/file", b"old", parents=True)
    client.snapshots.create("tuesday")
    client.remove("/team/file")
    log_in(browser, cluster)
    log_out(browser)
    log_in(browser, cluster, "snapshots", client.admin.tokens.create("reader", ["reader:/team"]))
    browser.find('[aria-label="Browse tuesday"]')
    assert browser.find_all('[aria-label="Restore tuesday"]') == []
    log_out(browser)
    log_in(browser, cluster, "snapshots", client.admin.tokens.create("writer", ["writer:/team"]))
    browser.click('[aria-label="Restore tuesday"]')
    browser.click("dialog label", "/team/file")
    submit(browser, "Restore")
    assert client.read("/team/file") == b"old"
    log_out(browser)
