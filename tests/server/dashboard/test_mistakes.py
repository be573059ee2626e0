"""Slips that the dashboard catches: files dropped on the wrong screen, a mistyped token, and locking oneself out."""

from pathlib import Path

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import log_in, log_out, row, wait_for_dialog_to_close


def test_files_are_dropped_only_into_a_folder_that_is_shown(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    client.write("/last/note.txt", b"a note", parents=True)
    for name in ("stray", "wanted"):
        (tmp_path / name).write_bytes(b"x")
    log_in(browser, cluster, "/last/note.txt")
    browser.drop("#viewer", tmp_path / "stray")
    browser.click(".notice.bad button")
    browser.press(Keys.ESCAPE)
    browser.run("location.hash = '#deleted'")
    browser.drop(".view:has(#deleted-title)", tmp_path / "stray")
    browser.find(".notice.bad", "Nothing was uploaded")
    browser.run("location.hash = '#/last'")
    browser.drop("#files", tmp_path / "wanted")
    browser.find(row("wanted"))
    assert [entry.name for entry in client.list("/last")] == ["note.txt", "wanted"]


@pytest.mark.deep
def test_own_token_is_mistyped_and_revoked(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    token = client.admin.tokens.create("mine", ["admin:/"])
    client.admin.tokens.create("other", ["reader:/"])
    log_in(browser, cluster)
    log_out(browser)
    for wrong in (token[:-1], f"“{token}”", "raftfs_" + 43 * "x"):
        browser.open("about:blank")
        browser.open(cluster.url)
        browser.find("#token").send_keys(wrong, Keys.ENTER)
        browser.find("#login-problem", "This access token is not valid")
    browser.press(Keys.ESCAPE, Keys.ESCAPE)
    browser.find("#login[open]")

    log_in(browser, cluster, "tokens", token)
    browser.click('[aria-label="Revoke other"]')
    assert "signed out" not in browser.find("dialog.form", "Revoke other?").text
    browser.click("dialog button", "Cancel")
    wait_for_dialog_to_close(browser)
    browser.click('[aria-label="Revoke mine"]')
    browser.find("dialog .warn", "You are signed in with this token")
    browser.click("dialog button", "Revoke")
    browser.find("#login-expired")
