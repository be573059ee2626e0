"""The dashboard on a phone: each view is reachable from the page header, and fits the screen."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.dashboard.browser import Browser
from tests.dashboard.helpers import ROW, browser, client, cluster, log_in, violations

__all__ = ["browser", "client", "cluster"]  # fixtures

LONG = "a name that somebody gave to a file to remember everything about it, <b>the date and the place "
WIDE = """
return [...document.querySelectorAll('main, .view, .panel, dialog[open], .top')]
  .filter(each => each.checkVisibility() && each.scrollWidth > each.clientWidth + 1)
  .map(each => each.className || each.id);
"""
FILLED = "return document.querySelector('main').innerText.length > 50"
SMALL = """
return [...document.querySelectorAll('button, .button, nav a, select, input:not([type=checkbox])')].filter(each => {
  const {width, height} = each.getBoundingClientRect();
  return each.checkVisibility() && width > 2 && (height < 30 || width < 30);
}).map(each => each.outerHTML);
"""


@pytest.fixture
def phone(browser: Browser) -> Iterator[Browser]:
    yield browser
    browser.look()


def test_each_view_is_reached_and_fits(phone: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write(f"/{LONG}/{LONG}.txt", b"x", parents=True)
    client.write(f"/{LONG}.txt", b"x")
    client.remove(f"/{LONG}.txt")
    client.set_quota(f"/{LONG}", files_max=1000, bytes_max=10**12)
    client.snapshot_create("before the long journey through the night")
    client.token_create("somebody.with.a.long.name@example.org", [f"writer:/{LONG}"])
    client.share(f"/{LONG}", password="open sesame")
    log_in(phone, cluster)
    views = phone.texts("#views a")
    assert {"Files", "Trash", "History", "Cluster", "Shared", "Snapshots", "Quotas", "Tokens"} <= set(views)
    phone.look(phone=True)
    for view in views:
        phone.click("#views-button")
        phone.click("#views a", view)
        phone.gone("#views:popover-open")
        phone.one("#view-name", view)
        phone.wait(f"{view} to be there", lambda: phone.run(FILLED))
        assert phone.run(WIDE) == [], view
        assert phone.run(SMALL) == [], view
        assert violations(phone) == [], view


def test_what_is_open_fits(phone: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write(f"/fits/{LONG}.txt", b"x", parents=True)
    log_in(phone, cluster, "/fits")
    phone.look(phone=True)
    phone.click(f"{ROW} .size")
    for action in ("Rename", "Move", "History"):
        phone.click(f'#selection [aria-label="{action}"]')
        phone.one("dialog[open]")
        assert phone.run(WIDE) == [], action
        phone.press(Keys.ESCAPE)
        phone.gone("dialog[open]")
    phone.click("#about")
    phone.one("#panel .facts")
    assert phone.run(WIDE) == []


def test_back_closes_the_details(phone: Browser, cluster: LocalCluster, client: Client) -> None:
    """On a phone, the panel covers the list like a dialog."""

    def back_to(end: str) -> None:
        phone.chrome.back()
        phone.wait(f"the page {end}", lambda: phone.chrome.current_url.endswith(end))

    client.write("/told/plan.txt", b"a plan", parents=True)
    log_in(phone, cluster, "cluster")
    phone.open(f"{cluster.url}/#/told")
    phone.look(phone=True)
    phone.one(f"{ROW} .name a", "plan.txt")
    phone.click("#about")
    phone.one("#panel-title", "told")
    phone.chrome.back()
    phone.gone("#panel:not([hidden])")
    phone.click("#about")
    phone.click("#panel-close")
    phone.gone("#panel:not([hidden])")

    phone.click(f"{ROW} .name a", "plan.txt")
    phone.click('#viewer [aria-label="Details"]')
    phone.one("#panel-title", "plan.txt")
    phone.chrome.back()
    phone.gone("#panel:not([hidden])")
    phone.one(f"{ROW} .name a", "plan.txt")

    phone.click("#deselect")
    phone.click("#about")
    phone.click("#panel a", "Deleted items")
    phone.one(".invite h3", "Trash is empty")
    back_to("#/told")
    phone.one(f"{ROW} .name a", "plan.txt")
    back_to("#cluster")


def test_nothing_complained(browser: Browser) -> None:
    assert browser.complaints() == []
