"""The dashboard end to end: a real cluster that requires a token, and headless Chromium.

With RAFTFS_TEST_PICTURES=1, the test of themes and screen sizes writes the screenshots of the documentation.
"""

from __future__ import annotations

import itertools
import os
import random
from contextlib import nullcontext
from pathlib import Path

from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.dashboard.browser import Browser
from tests.dashboard.helpers import ROW, act, browser, choose, client, cluster, log_in, row
from tests.dashboard.screenshot_data import at_work
from tests.support.clusters import wait_until
from tests.support.repository import ROOT

__all__ = ["browser", "client", "cluster"]  # fixtures

PICTURES = ROOT / "docs" / "images"
CONTRAST = Path(__file__).with_name("contrast.js").read_text(encoding="utf-8")
EVIL = """<img src=x onerror="document.title='owned'">.txt"""
MIB = 1024 * 1024


def test_nobody_gets_in_without_a_token(browser: Browser, cluster: LocalCluster) -> None:
    browser.open(cluster.url)
    browser.one("dialog[open] h2", "Sign in to this cluster")
    assert browser.focused() == "" or "token" in browser.focused().lower()
    for wrong in ("password", "Pässwörter", "raftfs_" + 43 * "x"):
        browser.one("#token").clear()
        browser.one("#token").send_keys(wrong, Keys.ENTER)
        browser.one("#login-problem")
        assert not browser.all("#members li")
    browser.one("#token").clear()
    log_in(browser, cluster)
    browser.click("#views a", "Cluster")
    browser.one("#members b")
    assert browser.texts("#members b") == cluster.nodes
    browser.one("#members .role.leader", "leader")
    browser.one("#members .disk", "free of")


def going(browser: Browser) -> list[str]:
    """Return the paths that the confirmation dialog lists as conflicts of a restore."""
    browser.one(".going")
    return browser.texts(".going li")


def test_a_file_through_its_life(browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path) -> None:
    """The file is uploaded, replaced, downloaded, restored, renamed, deleted and undeleted."""
    log_in(browser, cluster)
    source = tmp_path / EVIL
    source.write_text("first")
    choose(browser, source)
    browser.gone("#uploads li")
    place = browser.one(f"{ROW} .name a", EVIL).rect
    source.write_text("second")
    choose(browser, source)
    browser.one("#uploads button", "Replace")
    assert browser.one(f"{ROW} .name a", EVIL).rect == place, "a click could meet another row than was meant"
    browser.click("#uploads button", "Replace")
    browser.one(f"{ROW} .size", "6 B")
    act(browser, EVIL, "Download")
    assert browser.downloaded() == b"second"

    browser.click("#selection button", "History")
    assert (
        len(browser.wait("two versions", lambda: browser.all("#versions li")[1:] and browser.all("#versions li"))) == 2
    )
    browser.click('#versions li:last-child a[aria-label^="Download"]')
    assert browser.downloaded() == b"first"
    browser.click("#versions button", "Restore")
    browser.gone("dialog[open]")
    browser.one(f"{ROW} .size", "5 B")
    assert client.read(f"/{EVIL}") == b"first"
    browser.click(".notice button", "Undo")
    browser.one(f"{ROW} .size", "6 B")
    browser.click("#selection button", "History")
    browser.click("#versions li:last-child button", "Restore")
    browser.gone("dialog[open]")
    browser.one(f"{ROW} .size", "5 B")

    browser.one(f"{ROW} .name a", EVIL).send_keys(Keys.F2)
    browser.press(Keys.CONTROL + "a")
    browser.press("<b>plan & notes.txt", Keys.ENTER)
    browser.gone(f"{ROW} .name", EVIL)
    browser.one(f"{ROW} .name a", "<b>plan & notes.txt").send_keys(Keys.DELETE)
    browser.gone(f"{ROW} .name", "plan")
    assert not client.exists("/<b>plan & notes.txt")
    browser.click(".notice:last-child button", "Undo")
    browser.one(f"{ROW} .name a", "<b>plan & notes.txt")
    assert client.read("/<b>plan & notes.txt") == b"first"
    assert browser.chrome.title == "raftfs"
    assert not browser.all("main img, #rows b, #panel-parts b")


def test_a_folder_is_dropped_and_walked_through_with_the_keyboard(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    folder = tmp_path / "photos"
    (folder / "2026").mkdir(parents=True)
    (folder / "2026" / "a%20b#c?.jpg").write_bytes(b"a picture")
    (folder / "empty.txt").touch()
    log_in(browser, cluster, "/")
    browser.drop("#files", folder)
    wait_until("the dropped files", lambda: client.exists("/photos/empty.txt") and client.exists("/photos/2026"))
    types = {entry.name: entry.content_type for entry in client.glob("/photos/**/*.*")}
    assert types == {"a%20b#c?.jpg": "image/jpeg", "empty.txt": "text/plain; charset=utf-8"}
    browser.one(f"{ROW} .name a", "photos").send_keys(Keys.ENTER)
    browser.one("#crumbs a[aria-current]", "photos")
    wait_until("the keyboard to go on in the list", lambda: browser.focused() == "2026")
    browser.one(f"{ROW} .name a", "2026").send_keys(Keys.ARROW_DOWN)
    assert browser.focused() == "empty.txt"
    browser.press(Keys.ARROW_UP)
    browser.press(Keys.ENTER)
    browser.one("#crumbs a[aria-current]", "2026")
    browser.one(f"{ROW} .name a", "a%20b#c?.jpg").send_keys(Keys.ENTER)
    browser.one("#viewer-title", "a%20b#c?.jpg")
    browser.click('#viewer [aria-label="Download"]')
    assert browser.downloaded() == b"a picture"
    browser.press(Keys.ESCAPE)
    browser.one(f"{ROW} .name a:focus", "a%20b#c?.jpg")
    browser.click("#make-directory")
    browser.press("january", Keys.ENTER)
    browser.one(f"{ROW}.directory .name a", "january")
    assert client.stat("/photos/2026/january").type == "directory"


def test_a_key_that_is_held_acts_once(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    names = [f"{number}.txt" for number in range(5)]
    for name in names:
        client.write(f"/held/{name}", name.encode(), parents=True)
    log_in(browser, cluster, "/held")
    for name, following in itertools.pairwise(names[:3]):
        browser.one(f"{ROW} .name a", name).send_keys(Keys.DELETE)
        browser.wait("the next row", lambda following=following: browser.focused() == following)
        browser.hold("Delete", 46, repeats=20)
        browser.hold("F2", 113, repeats=1)
        assert browser.focused() == following
    browser.one(".notice", "Deleted 2 items")
    assert len(browser.all(".notice")) == 1
    assert [entry.name for entry in client.list("/held")] == names[2:]
    browser.click(".notice button", "Undo")
    wait_until("both files", lambda: [entry.name for entry in client.list("/held")] == names)
    assert [client.read(f"/held/{name}") for name in names] == [name.encode() for name in names]

    browser.click("#make-directory")
    browser.press("new", Keys.ENTER)
    browser.wait("the keyboard to go back", lambda: browser.focused() == "New folder")
    browser.hold("Enter", 13, repeats=3)
    assert not browser.all("dialog[open]")


def test_restoring_a_directory_takes_nothing_away_unasked(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    def restore() -> None:
        act(browser, "trip", "History")
        browser.click("#versions button", "Restore")

    def there() -> list[str]:
        return [entry.name for entry in client.list("/trip")]

    client.write("/trip/map.txt", b"the same", parents=True)
    client.write("/trip/plan.txt", b"old")
    client.remove("/trip", recursive=True)
    client.write("/trip/map.txt", b"the same", parents=True)
    client.write("/trip/<b>new.txt", b"added since")
    log_in(browser, cluster, "/")
    restore()
    assert going(browser) == ["/trip/<b>new.txt"]
    assert browser.focused() == "Keep both"
    for dark, phone in ((False, True), (True, False)):
        browser.look(dark=dark, phone=phone)
        assert browser.run(CONTRAST) == []
        assert browser.run("return [...document.querySelectorAll('dialog')].every(d => d.scrollWidth <= d.clientWidth)")
    browser.look()
    browser.press(Keys.ENTER)
    browser.gone("dialog[open]")
    browser.one(f"{ROW} .name a", "trip (restored)")
    assert client.read("/trip (restored)/plan.txt") == b"old"
    assert there() == ["<b>new.txt", "map.txt"]

    restore()
    assert going(browser) == ["/trip/<b>new.txt"]
    client.write("/trip/later.txt", b"while the question stood there")
    browser.click("dialog[open] button", "Replace")
    browser.wait("the other name", lambda: going(browser) == ["/trip/<b>new.txt", "/trip/later.txt"])
    browser.click("dialog[open] button", "Replace")
    browser.gone("dialog[open]")
    assert there() == ["map.txt", "plan.txt"]
    browser.click(".notice:last-child button", "Undo")
    wait_until("what was replaced", lambda: there() == ["<b>new.txt", "later.txt", "map.txt"])
    assert client.read("/trip/<b>new.txt") == b"added since"

    restore()
    browser.click("dialog[open] button", "Replace")
    browser.gone("dialog[open]")
    client.write("/trip/after.txt", b"before it was undone")
    browser.click(".notice:last-child button", "Undo")
    assert going(browser) == ["/trip/after.txt"]
    browser.press(Keys.ESCAPE)
    browser.gone("dialog[open]")
    assert there() == ["after.txt", "map.txt", "plan.txt"]

    browser.one(f"{row('trip')} .name a").send_keys(Keys.DELETE)
    browser.gone(row("trip"))
    client.write("/trip", b"a file")
    browser.click(".notice:last-child button", "Undo")
    assert going(browser) == ["/trip"]
    assert browser.texts("dialog[open] button") == ["Keep both", "Cancel"]
    browser.press(Keys.ENTER)
    browser.one(row("trip (restored 2)"))
    assert client.read("/trip (restored 2)/after.txt") == b"before it was undone"
    assert client.read("/trip") == b"a file"


def test_the_leader_is_killed_while_a_file_goes_up(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    """The page shows the missing member and the new leader, and the file arrives intact."""
    log_in(browser, cluster)
    content = random.randbytes(48 * MIB)
    (tmp_path / "film.mkv").write_bytes(content)
    slow = {"offline": False, "latency": 0, "downloadThroughput": -1, "uploadThroughput": 12 * MIB}
    browser.tell("Network.enable")
    browser.tell("Network.emulateNetworkConditions", **slow)
    leader = cluster.leader()
    choose(browser, tmp_path / "film.mkv")
    browser.wait("a part of it", lambda: float(browser.one("#uploads progress").get_attribute("value") or 0) > 0.2)
    cluster.kill(leader)
    browser.one("#state", "Degraded: 1 of 3 members unavailable")
    browser.click("#views a", "Cluster")
    browser.one(f'#members [data-id="{leader}"] .health', "unreachable")
    browser.one("#missing", f"replicas on {leader}: unknown")
    browser.wait("a new leader", lambda: browser.one("#members .role.leader") and leader != cluster.leader())
    browser.click("#views a", "Files")
    browser.tell("Network.emulateNetworkConditions", **{**slow, "uploadThroughput": -1})
    browser.one(f"{ROW} .name a", "film.mkv")
    assert client.read("/film.mkv") == content
    cluster.start(leader)
    browser.wait("everybody", lambda: browser.one("#state").text == "Online")


def test_it_is_readable_in_dark_and_light_and_on_a_phone(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    pictures = os.environ.get("RAFTFS_TEST_PICTURES") == "1"
    client.write("/meeting notes.md", b"x")
    log_in(browser, cluster, "/")
    try:
        with at_work(client) if pictures else nullcontext():
            browser.one(f"{ROW} .name", "meeting notes.md")
            for name, dark, phone in (("light", False, False), ("dark", True, False), ("phone", False, True)):
                browser.look(dark=dark, phone=phone)
                assert browser.run(CONTRAST) == []
                assert browser.run("return document.documentElement.scrollWidth <= innerWidth"), f"{name}: too wide"
                if pictures:
                    browser.picture(PICTURES / f"dashboard-{name}.png")
        browser.look()
        light, dark_ground = "rgb(244, 245, 247)", "rgb(15, 18, 24)"
        for theme, ground in (("Light", light), ("Dark", dark_ground), ("Auto", light)):
            browser.click("#theme")
            assert browser.one("#theme").text == theme
            assert browser.run("return getComputedStyle(document.body).backgroundColor") == ground
    finally:
        browser.look()


def test_nothing_complained(browser: Browser) -> None:
    """In the preceding tests, no script failed and nothing violated the content security policy."""
    assert browser.complaints() == []
