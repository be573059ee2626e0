"""The dashboard end to end: a real cluster that requires a token, and a headless browser.

With RAFTFS_TEST_PICTURES=1, the test of themes and screen sizes writes the screenshots of the documentation.
"""

import itertools
import os
import random
from contextlib import nullcontext
from pathlib import Path

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, choose_files, log_in, row, run_action
from tests.server.dashboard.screenshot_data import sample_workload
from tests.support.clusters import wait_until
from tests.support.repository import ROOT

NODES = 3  # of the fixture `cluster`

IMAGES_DIR = ROOT / "docs" / "images"
CONTRAST = Path(__file__).with_name("contrast.js").read_text(encoding="utf-8")
XSS_NAME = """<img src=x onerror="document.title='owned'">.txt"""
MIB = 1024 * 1024


def test_sign_in_requires_a_valid_token(browser: Browser, cluster: LocalCluster) -> None:
    browser.open(cluster.url)
    browser.find("dialog[open] h2", "Sign in to this cluster")
    assert browser.focused_label() == "" or "token" in browser.focused_label().lower()
    for wrong in ("password", "Pässwörter", "raftfs_" + 43 * "x"):
        browser.find("#token").clear()
        browser.find("#token").send_keys(wrong, Keys.ENTER)
        browser.find("#login-problem")
        assert not browser.find_all("#members li")
    browser.find("#token").clear()
    log_in(browser, cluster)
    browser.click("#views a", "Administration")
    browser.find("#members b")
    assert browser.texts("#members b") == cluster.nodes
    browser.find("#members .role.leader", "leader")
    browser.find("#members .disk", "free of")


def conflicting_paths(browser: Browser) -> list[str]:
    """Return the paths that the confirmation dialog lists as conflicts of a restore."""
    browser.find(".going")
    return browser.texts(".going li")


def test_file_lifecycle_works_with_markup_in_the_name(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    """The file is uploaded, replaced, downloaded, restored, renamed, deleted and undeleted."""
    log_in(browser, cluster)
    source = tmp_path / XSS_NAME
    source.write_text("first")
    choose_files(browser, source)
    browser.wait_gone("#uploads li")
    rect = browser.find(f"{ROW} .name a", XSS_NAME).rect
    source.write_text("second")
    choose_files(browser, source)
    browser.find("#uploads button", "Replace")
    assert browser.find(f"{ROW} .name a", XSS_NAME).rect == rect, "a click could meet another row than was meant"
    browser.click("#uploads button", "Replace")
    browser.find(f"{ROW} .size", "6 B")
    run_action(browser, XSS_NAME, "Download")
    assert browser.take_download() == b"second"

    browser.click("#selection button", "History")
    assert (
        len(
            browser.wait(
                "two versions", lambda: browser.find_all("#versions li")[1:] and browser.find_all("#versions li")
            )
        )
        == 2
    )
    browser.click('#versions li:last-child a[aria-label^="Download"]')
    assert browser.take_download() == b"first"
    browser.click("#versions button", "Restore")
    browser.wait_gone("dialog[open]")
    browser.find(f"{ROW} .size", "5 B")
    assert client.read(f"/{XSS_NAME}") == b"first"
    browser.click(".notice button", "Undo")
    browser.find(f"{ROW} .size", "6 B")
    browser.click("#selection button", "History")
    browser.click("#versions li:last-child button", "Restore")
    browser.wait_gone("dialog[open]")
    browser.find(f"{ROW} .size", "5 B")

    browser.find(f"{ROW} .name a", XSS_NAME).send_keys(Keys.F2)
    browser.press(Keys.CONTROL + "a")
    browser.press("<b>plan & notes.txt", Keys.ENTER)
    browser.wait_gone(f"{ROW} .name", XSS_NAME)
    browser.find(f"{ROW} .name a", "<b>plan & notes.txt").send_keys(Keys.DELETE)
    browser.wait_gone(f"{ROW} .name", "plan")
    assert not client.exists("/<b>plan & notes.txt")
    browser.click(".notice:last-child button", "Undo")
    browser.find(f"{ROW} .name a", "<b>plan & notes.txt")
    assert client.read("/<b>plan & notes.txt") == b"first"
    assert browser.chrome.title == "raftfs"
    assert not browser.find_all("main img, #rows b, #panel-parts b")


@pytest.mark.deep
def test_dropped_directory_is_uploaded_and_navigable_by_keyboard(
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
    browser.find(f"{ROW} .name a", "photos").send_keys(Keys.ENTER)
    browser.find("#crumbs a[aria-current]", "photos")
    wait_until("the keyboard to go on in the list", lambda: browser.focused_label() == "2026")
    browser.find(f"{ROW} .name a", "2026").send_keys(Keys.ARROW_DOWN)
    assert browser.focused_label() == "empty.txt"
    browser.press(Keys.ARROW_UP)
    browser.press(Keys.ENTER)
    browser.find("#crumbs a[aria-current]", "2026")
    browser.find(f"{ROW} .name a", "a%20b#c?.jpg").send_keys(Keys.ENTER)
    browser.find("#viewer-title", "a%20b#c?.jpg")
    browser.click('#viewer [aria-label="Download"]')
    assert browser.take_download() == b"a picture"
    browser.press(Keys.ESCAPE)
    browser.find(f"{ROW} .name a:focus", "a%20b#c?.jpg")
    browser.click("#make-directory")
    browser.press("january", Keys.ENTER)
    browser.find(f"{ROW}.directory .name a", "january")
    assert client.stat("/photos/2026/january").type == "directory"


@pytest.mark.deep
def test_held_key_triggers_its_action_only_once(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    names = [f"{number}.txt" for number in range(5)]
    for name in names:
        client.write(f"/held/{name}", name.encode(), parents=True)
    log_in(browser, cluster, "/held")
    for name, following in itertools.pairwise(names[:3]):
        browser.find(f"{ROW} .name a", name).send_keys(Keys.DELETE)
        browser.wait("the next row", lambda following=following: browser.focused_label() == following)
        browser.hold_key("Delete", 46, repeats=20)
        browser.hold_key("F2", 113, repeats=1)
        assert browser.focused_label() == following
    browser.find(".notice", "Deleted 2 items")
    assert len(browser.find_all(".notice")) == 1
    assert [entry.name for entry in client.list("/held")] == names[2:]
    browser.click(".notice button", "Undo")
    wait_until("both files", lambda: [entry.name for entry in client.list("/held")] == names)
    assert [client.read(f"/held/{name}") for name in names] == [name.encode() for name in names]

    browser.click("#make-directory")
    browser.press("new", Keys.ENTER)
    browser.wait("the keyboard to go back", lambda: browser.focused_label() == "New folder")
    browser.hold_key("Enter", 13, repeats=3)
    assert not browser.find_all("dialog[open]")


@pytest.mark.deep
def test_restoring_a_directory_asks_before_removing_anything(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    def restore() -> None:
        run_action(browser, "trip", "History")
        browser.click("#versions button", "Restore")

    def stored_names() -> list[str]:
        return [entry.name for entry in client.list("/trip")]

    client.write("/trip/map.txt", b"the same", parents=True)
    client.write("/trip/plan.txt", b"old")
    client.remove("/trip", recursive=True)
    client.write("/trip/map.txt", b"the same", parents=True)
    client.write("/trip/<b>new.txt", b"added since")
    log_in(browser, cluster, "/")
    restore()
    assert conflicting_paths(browser) == ["/trip/<b>new.txt"]
    assert browser.focused_label() == "Keep both"
    for dark, phone in ((False, True), (True, False)):
        browser.emulate(dark=dark, phone=phone)
        assert browser.run(CONTRAST) == []
        assert browser.run("return [...document.querySelectorAll('dialog')].every(d => d.scrollWidth <= d.clientWidth)")
    browser.emulate()
    browser.press(Keys.ENTER)
    browser.wait_gone("dialog[open]")
    browser.find(f"{ROW} .name a", "trip (restored)")
    assert client.read("/trip (restored)/plan.txt") == b"old"
    assert stored_names() == ["<b>new.txt", "map.txt"]

    restore()
    assert conflicting_paths(browser) == ["/trip/<b>new.txt"]
    client.write("/trip/later.txt", b"while the question stood there")
    browser.click("dialog[open] button", "Replace")
    browser.wait("the other name", lambda: conflicting_paths(browser) == ["/trip/<b>new.txt", "/trip/later.txt"])
    browser.click("dialog[open] button", "Replace")
    browser.wait_gone("dialog[open]")
    assert stored_names() == ["map.txt", "plan.txt"]
    browser.click(".notice:last-child button", "Undo")
    wait_until("what was replaced", lambda: stored_names() == ["<b>new.txt", "later.txt", "map.txt"])
    assert client.read("/trip/<b>new.txt") == b"added since"

    restore()
    browser.click("dialog[open] button", "Replace")
    browser.wait_gone("dialog[open]")
    client.write("/trip/after.txt", b"before it was undone")
    browser.click(".notice:last-child button", "Undo")
    assert conflicting_paths(browser) == ["/trip/after.txt"]
    browser.press(Keys.ESCAPE)
    browser.wait_gone("dialog[open]")
    assert stored_names() == ["after.txt", "map.txt", "plan.txt"]

    browser.find(f"{row('trip')} .name a").send_keys(Keys.DELETE)
    browser.wait_gone(row("trip"))
    client.write("/trip", b"a file")
    browser.click(".notice:last-child button", "Undo")
    assert conflicting_paths(browser) == ["/trip"]
    assert browser.texts("dialog[open] button") == ["Keep both", "Cancel"]
    browser.press(Keys.ENTER)
    browser.find(row("trip (restored 2)"))
    assert client.read("/trip (restored 2)/after.txt") == b"before it was undone"
    assert client.read("/trip") == b"a file"


def test_upload_survives_the_loss_of_the_leader(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    """The page shows the missing member and the new leader, and the file arrives intact."""
    log_in(browser, cluster)
    content = random.randbytes(48 * MIB)
    (tmp_path / "film.mkv").write_bytes(content)
    browser.throttle_uploads(12 * MIB)
    leader = cluster.leader()
    choose_files(browser, tmp_path / "film.mkv")
    browser.wait("a part of it", lambda: float(browser.find("#uploads progress").get_attribute("value") or 0) > 0.2)
    cluster.kill(leader)
    browser.find("#state", "Degraded: 1 of 3 members unavailable")
    browser.click("#views a", "Administration")
    browser.find(f'#members [data-id="{leader}"] .health', "unreachable")
    browser.find("#missing", f"replicas on {leader}: unknown")
    browser.wait("a new leader", lambda: browser.find("#members .role.leader") and leader != cluster.leader())
    browser.click("#views a", "Files")
    browser.throttle_uploads(None)
    browser.find(f"{ROW} .name a", "film.mkv")
    assert client.read("/film.mkv") == content
    cluster.start(leader)
    browser.wait("everybody", lambda: browser.find("#state").text == "Online")


@pytest.mark.deep
def test_page_is_readable_in_both_themes_and_on_a_phone(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    pictures = os.environ.get("RAFTFS_TEST_PICTURES") == "1"
    client.write("/meeting notes.md", b"x")
    log_in(browser, cluster, "/")
    try:
        with sample_workload(client) if pictures else nullcontext():
            browser.find(f"{ROW} .name", "meeting notes.md")
            for name, dark, phone in (("light", False, False), ("dark", True, False), ("phone", False, True)):
                browser.emulate(dark=dark, phone=phone)
                assert browser.run(CONTRAST) == []
                assert browser.run("return document.documentElement.scrollWidth <= innerWidth"), f"{name}: too wide"
                if pictures:
                    browser.save_screenshot(IMAGES_DIR / f"dashboard-{name}.png")
        browser.emulate()
        light, dark_ground = "rgb(244, 245, 247)", "rgb(15, 18, 24)"
        for theme, ground in (("Light", light), ("Dark", dark_ground), ("Auto", light)):
            browser.click("#theme")
            assert browser.find("#theme").text == theme
            assert browser.run("return getComputedStyle(document.body).backgroundColor") == ground
    finally:
        browser.emulate()
