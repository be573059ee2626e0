"""Dialogs and buttons while they wait for the cluster, and after a double click."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import axe_violations, log_in, row, wait_for_dialog_to_close
from tests.support.clusters import NO_ELECTIONS, run_cluster

NODE_OPTIONS = NO_ELECTIONS

SECOND_CLICK = """
document.querySelector(%r).dispatchEvent(new MouseEvent("click", {detail: 2, bubbles: true, cancelable: true}));
return !document.querySelector("#waiting").hidden;
"""
"""The second click of a double click whose first has finished. Returns whether it sent a write."""


@contextmanager
def frozen(cluster: LocalCluster, *names: str) -> Iterator[None]:
    for name in names:
        cluster.pause(name)
    try:
        yield
    finally:
        for name in names:
            cluster.resume(name)


def test_dialog_cannot_be_cancelled_while_it_waits(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.mkdir("/shop")
    log_in(browser, cluster, "buckets/shop")
    browser.click("main button", "Make public")
    confirm = browser.find("dialog button.main", "Make public")
    with frozen(cluster, "n1"):
        confirm.click()
        browser.find("dialog [role=status]", "Waiting for the cluster")
        assert not browser.find("dialog button", "Cancel").is_enabled()
        browser.press(Keys.ESCAPE, Keys.ESCAPE, Keys.ENTER)
        browser.run("history.back(); return new Promise(done => addEventListener('popstate', () => done()))")
        browser.find("dialog[open] [role=status]", "Waiting for the cluster")
    wait_for_dialog_to_close(browser)
    assert browser.texts(".notice > span") == ["Made shop public"]


def test_rejected_form_can_be_edited_and_cancelled(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/rejected/taken", b"", parents=True)
    log_in(browser, cluster, "/rejected")
    browser.click("#make-directory")
    browser.press("taken", Keys.ENTER)
    browser.find("dialog .problem", "taken")
    browser.press("2")
    assert browser.find("dialog input").get_attribute("value") == "taken2"
    assert browser.find("dialog button", "Cancel").is_enabled()
    assert axe_violations(browser) == []
    browser.press(Keys.ESCAPE)
    wait_for_dialog_to_close(browser)


def test_button_acts_once(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for name in ("a", "b", "c"):
        client.write(f"/once/{name}", b"", parents=True)
    log_in(browser, cluster, "/once")
    browser.click(f"{row('a')} .size")
    delete = browser.find("#selection button", "Delete")
    with frozen(cluster, "n1"):
        ActionChains(browser.chrome).double_click(delete).perform()
        browser.find("#selection button[aria-busy]", "Delete")
        browser.find("#waiting")
        browser.press(Keys.ENTER)
    browser.wait_gone("#waiting:not([hidden])")
    assert browser.texts(".notice > span") == ["Deleted a"]

    browser.wait_gone(row("a"))
    assert not browser.run(SECOND_CLICK % '[aria-label="Delete b"]')
    assert [entry.name for entry in client.list("/once")] == ["b", "c"]


@pytest.mark.deep
def test_write_without_a_quorum_reports_an_unknown_outcome(browser: Browser) -> None:
    patient = {"heartbeat_ms": 100, "election_timeout_ms_min": 4000, "election_timeout_ms_max": 5000}
    with run_cluster(times=patient) as cluster:
        leader = cluster.leader()
        browser.open(f"{cluster.url_of(leader)}/#/")
        browser.click("#make-directory")
        browser.press("maybe")
        with frozen(cluster, *(name for name in cluster.nodes if name != leader)):
            browser.press(Keys.ENTER)  # the leader has not stepped down yet, so it appends the write to its log
            browser.find("dialog .problem", "the outcome is unknown")
            assert browser.texts("dialog[open] button") == ["Close", "Create"]
            browser.click("dialog button", "Close")
            wait_for_dialog_to_close(browser)
            browser.open(f"{cluster.url_of(leader)}/#quotas")
            assert "consistency" not in browser.find(".view [role=alert]", "no quorum").text
        browser.open("about:blank")
