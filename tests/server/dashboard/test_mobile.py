"""The dashboard on a phone: each view is reachable from the page header, and fits the screen."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, axe_violations, log_in
from tests.server.dashboard.layout_checks import OVERFLOWING, TOO_SMALL_TARGETS

LONG_NAME = "a name that somebody gave to a file to remember everything about it, <b>the date and the place "
HAS_CONTENT = "return document.querySelector('.view:not([hidden])').innerText.length > 50"
END_AFTER_ELLIPSIS = """
const [name] = arguments, start = name.firstChild, end = getComputedStyle(name, '::after');
const hasSpace = start.offsetWidth > 20 && start.offsetWidth + parseFloat(end.width) <= name.offsetWidth + 1;
return start.scrollWidth > start.clientWidth && end.visibility === 'visible' && hasSpace ? end.content : null;
"""


@pytest.fixture
def phone(browser: Browser) -> Iterator[Browser]:
    yield browser
    browser.emulate()


@pytest.mark.deep
def test_each_view_is_reachable_and_fits_the_screen(phone: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write(f"/{LONG_NAME}/{LONG_NAME}.txt", b"x", parents=True)
    client.write(f"/{LONG_NAME}.txt", b"x")
    client.remove(f"/{LONG_NAME}.txt")
    client.admin.quotas.set(f"/{LONG_NAME}", files_max=1000, bytes_max=10**12)
    client.snapshots.create("before the long journey through the night")
    client.admin.tokens.create("somebody.with.a.long.name@example.org", [f"writer:/{LONG_NAME}"])
    client.shares.create(f"/{LONG_NAME}", password="open sesame")
    log_in(phone, cluster)
    views = [("", label) for label in phone.texts("#views a") if label != "Administration"] + [("", "Admin")]
    views += [("admin-", label) for label in phone.texts("#admin-views a")]
    assert {("", "Files"), ("", "Shared"), ("admin-", "Cluster"), ("admin-", "Tokens")} <= set(views)
    phone.emulate(phone=True)
    for section, view in views:
        phone.click(f"#{section}views-button")
        phone.click(f"#{section}views a", view)
        phone.wait_gone(":popover-open")
        phone.find(f"#{section}view-name", view)
        phone.wait(f"{view} to be there", lambda: phone.run(HAS_CONTENT))
        assert phone.run(OVERFLOWING) == [], view
        assert phone.run(TOO_SMALL_TARGETS) == [], view
        assert axe_violations(phone) == [], view


@pytest.mark.deep
def test_chart_titles_fit_beside_each_other(phone: Browser, cluster: LocalCluster, client: Client) -> None:
    log_in(phone, cluster, "cluster")
    phone.emulate(phone=True)

    def all_charts_have_a_maximum() -> bool:
        client.write("/charted", b"x")
        client.read("/charted")
        return all("max" in title for title in phone.texts("figcaption"))

    phone.wait("requests in all charts", all_charts_have_a_maximum)
    assert phone.run(OVERFLOWING) == []


@pytest.mark.deep
def test_dialogs_and_the_details_panel_fit_the_screen(phone: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write(f"/fits/{LONG_NAME}.txt", b"x", parents=True)
    log_in(phone, cluster, "/fits")
    phone.emulate(phone=True)
    phone.click(f"{ROW} .size")
    for action in ("Rename", "Move", "History"):
        phone.click(f'#selection [aria-label="{action}"]')
        phone.find("dialog[open]")
        assert phone.run(OVERFLOWING) == [], action
        phone.press(Keys.ESCAPE)
        phone.wait_gone("dialog[open]")
    phone.click("#about")
    phone.find("#panel .facts")
    assert phone.run(OVERFLOWING) == []


@pytest.mark.deep
def test_back_button_closes_the_details_panel(phone: Browser, cluster: LocalCluster, client: Client) -> None:
    """On a phone, the panel covers the list like a dialog."""

    def back_to(end: str) -> None:
        phone.chrome.back()
        phone.wait(f"the page {end}", lambda: phone.chrome.current_url.endswith(end))

    client.write("/told/plan.txt", b"a plan", parents=True)
    log_in(phone, cluster, "cluster")
    phone.open(f"{cluster.url}/#/told")
    phone.emulate(phone=True)
    phone.find(f"{ROW} .name a", "plan.txt")
    phone.click("#about")
    phone.find("#panel-title", "told")
    phone.chrome.back()
    phone.wait_gone("#panel:not([hidden])")
    phone.click("#about")
    phone.click("#panel-close")
    phone.wait_gone("#panel:not([hidden])")

    phone.click(f"{ROW} .name a", "plan.txt")
    phone.click('#viewer [aria-label="Details"]')
    phone.find("#panel-title", "plan.txt")
    phone.chrome.back()
    phone.wait_gone("#panel:not([hidden])")
    phone.find(f"{ROW} .name a", "plan.txt")

    phone.click("#deselect")
    phone.click("#about")
    phone.click("#panel a", "Deleted items")
    phone.find(".invite h3", "Trash is empty")
    back_to("#/told")
    phone.find(f"{ROW} .name a", "plan.txt")
    back_to("#cluster")


@pytest.mark.deep
def test_long_names_are_cut_in_the_middle(
    phone: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    names = [f"{LONG_NAME}v12.pdf", f"{LONG_NAME}v13.pdf"]

    def measure(css: str, name: str) -> tuple[str, dict, str] | None:
        element = phone.find(f"{css} bdi", name)  # each time, because a redraw replaces it
        end = phone.chrome.execute_script(END_AFTER_ELLIPSIS, element)
        return (end, element.rect, element.get_property("innerText")) if end else None

    def assert_cut_in_the_middle(css: str, name: str) -> None:
        end, box, text = phone.wait(f"a cut name in {css}", lambda: measure(css, name))
        assert name[-7:] in end, css
        assert box["x"] + box["width"] <= 390, css
        assert text == name, css

    directory = f"{LONG_NAME}of 2026"
    client.write(f"/{directory}/{names[0]}", b"x", parents=True)
    client.mkdir(f"/{directory}/{names[1]}")
    (tmp_path / names[1]).write_bytes(b"x")  # its upload fails, and so stays in the list of uploads
    log_in(phone, cluster, f"/{directory}")
    phone.emulate(phone=True)
    phone.find(ROW)
    phone.drop("#files", tmp_path / names[1])
    assert_cut_in_the_middle("#uploads li.bad", f"/{directory}/{names[1]}")
    phone.click("#uploads li button", "Cancel")
    assert_cut_in_the_middle("#crumbs", directory)
    for _layout in ("list", "grid"):
        for name in names:
            assert_cut_in_the_middle(ROW, name)
            assert phone.find(f"{ROW} .name a", name).accessible_name == name
        phone.click("#tiled")
    phone.click(f"{ROW} .more")
    assert_cut_in_the_middle("#context-menu", names[1])
    phone.press(Keys.ESCAPE)
    phone.click(f"{ROW} .name a", names[0])
    assert_cut_in_the_middle("#viewer h2", names[0])
    phone.run("getSelection().selectAllChildren(document.querySelector('#viewer h2 bdi'))")
    assert phone.run("return getSelection().toString()").strip() == names[0]


@pytest.mark.deep
def test_title_of_a_markdown_document_is_visible(phone: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/guide.md", b"# The title\n\nText")
    phone.emulate(phone=True)
    log_in(phone, cluster, "/guide.md")
    assert phone.find(".markdown h1", "The title").value_of_css_property("clip-path") == "none"
