"""Listing and undoing one token's changes in the dashboard."""

from collections.abc import Iterator

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import axe_violations, log_in


@pytest.fixture(scope="module")
def cluster(shared_browser: Browser) -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, auth=True) as cluster:
        yield cluster


def test_a_tokens_changes_are_listed_undone_and_redone(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/report", b"good")
    with Client(cluster.url, token=client.admin.tokens.create("thief", ["writer:/"])) as thief:
        for path in ("/report", "/<b>note", "/shared"):
            thief.write(path, b"bad")
    client.write("/shared", b"mine")

    log_in(browser, cluster, "changes/nobody")
    browser.find(".view:not([hidden]) .problem", "unknown author")
    browser.find("[list=authors]").send_keys(Keys.CONTROL + "a")
    browser.find("[list=authors]").send_keys("thief", Keys.ENTER)
    browser.find(".view:not([hidden]) tbody th", "/report")
    assert browser.texts(".view:not([hidden]) tbody th") == ["/shared", "/<b>note", "/report"]

    browser.click("main button", "Undo these changes")
    browser.find("dialog p", "Preview: 1 path restored, 1 path removed.")
    assert client.read("/report") == b"bad"
    browser.click("dialog button", "Undo changes")
    browser.find(".undo-outcome p", "Undone: 1 path restored, 1 path removed.")
    browser.wait_gone("dialog[open]")
    browser.find(".undo-outcome td", "root:root changed it afterwards")
    assert (client.read("/report"), client.exists("/<b>note"), client.read("/shared")) == (b"good", False, b"mine")
    assert axe_violations(browser) == []

    browser.click("main button", "Reverse this undo")
    browser.click("dialog button", "Undo changes")
    browser.find(".undo-outcome p", "Undone: 2 paths restored.")
    assert (client.read("/report"), client.read("/<b>note")) == (b"bad", b"bad")


@pytest.mark.deep
def test_shares_are_listed_and_reported_as_left(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/site/page", b"x", parents=True)
    with Client(cluster.url, token=client.admin.tokens.create("publisher", ["writer:/site"])) as publisher:
        publisher.shares.create("/site")
        publisher.shares.create("/site", public=True)

    log_in(browser, cluster, "changes/publisher")
    browser.find(".change-list td", "configured: created the public share")
    browser.click("main button", "Undo these changes")
    browser.find(".undo-outcome td", "the author created the share link")
    browser.find(".undo-outcome td", "the author created the public share")
