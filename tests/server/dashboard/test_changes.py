"""Listing and undoing one token's changes in the dashboard."""

from collections.abc import Iterator

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.models.buckets import CorsRule
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import axe_violations, log_in, submit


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
    listed = browser.texts("dialog li")
    assert listed[:2] == ["Remove /<b>note", "Restore /report"]
    assert listed[2].startswith("Conflict /shared (root:root changed it afterwards")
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


def test_every_path_is_previewed_and_nothing_else_is_removed(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    paths = [f"/many/{number:03}" for number in range(210)]
    with Client(cluster.url, token=client.admin.tokens.create("flood", ["writer:/"])) as flood:
        with flood.transaction() as txn:
            for path in paths:
                txn.write(path, b"x", parents=True)
        flood.write("/mixed/bad", b"x", parents=True)
        client.write("/mixed/good", b"x")
        log_in(browser, cluster, "changes/flood")
        browser.click("main button", "Undo these changes")
        browser.find("dialog .paged", "1 to 200 of 212")
        flood.write("/after-the-preview", b"x")
    listed = browser.texts('[aria-label="To be undone"] li')
    browser.click("dialog button", "Next")
    listed += browser.texts('[aria-label="To be undone"] li')
    assert listed == [f"Remove {path}" for path in ("/mixed/bad", *paths, "/many")]

    client.remove("/mixed/good")  # the undo could now remove its folder
    submit(browser, "Undo changes")
    browser.find(".undo-outcome .problem", "more than its preview showed")
    assert client.exists("/mixed/bad")
    browser.click("main button", "Preview the rest")
    browser.find("dialog p", "Preview: 213 paths removed.")
    assert axe_violations(browser) == []
    submit(browser, "Undo changes")
    browser.find(".undo-outcome p", "Undone: 213 paths removed.")
    assert [client.exists(path) for path in ("/many", "/mixed", "/after-the-preview")] == [False, False, True]


@pytest.mark.deep
def test_undo_after_its_reversal_keeps_a_renamed_folder(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/redo/docs/file", b"good", parents=True)
    with Client(cluster.url, token=client.admin.tokens.create("mover", ["writer:/redo"])) as mover:
        mover.rename("/redo/docs", "/redo/docs2")
    log_in(browser, cluster, "changes/mover")
    for button, step in (
        ("Undo these changes", "/redo/docs (from /redo/docs2)"),
        ("Reverse this undo", "/redo/docs2 (from /redo/docs)"),
    ):
        browser.click("main button", button)
        browser.find("dialog li")
        assert browser.texts("dialog li") == [f"Move back {step}"]
        submit(browser, "Undo changes")
        browser.find(".undo-outcome li", f"Moved back {step}")
    browser.click("main button", "Undo these changes")
    browser.find(".undo-outcome p", "Nothing can be undone.")
    browser.find(".undo-outcome tr", "/redo/docs2/file")
    assert client.read("/redo/docs2/file") == b"good"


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


@pytest.mark.deep
def test_bucket_settings_are_listed_and_reported_as_left(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.buckets.create("shop")
    with Client(cluster.url, token=client.admin.tokens.create("configurer", ["writer:/shop"])) as configurer:
        configurer.buckets.set("shop", cors=[CorsRule(origins=["https://example.org"], methods=["GET"])])
        configurer.write("/shop/new", b"x")

    log_in(browser, cluster, "changes/configurer")
    browser.find(".change-list td", "changed the bucket's setting cors")
    browser.click("main button", "Undo these changes")
    browser.find('dialog [aria-label="To be left unchanged"] li', "changed the bucket's setting cors")
    submit(browser, "Undo changes")
    browser.find(".undo-outcome td", "changed the bucket's setting cors")
