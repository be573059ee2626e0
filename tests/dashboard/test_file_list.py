"""The dashboard's file list: large directories, search, multiple selection, links, unusual names, and the keyboard."""

from __future__ import annotations

import io
import zipfile

from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.dashboard.browser import Browser
from tests.dashboard.helpers import (
    ROW,
    act,
    browser,
    client,
    cluster,
    log_in,
    requests,
    show_details,
    violations,
    wait_for_events,
)
from tests.support.clusters import wait_until
from tests.support.http_requests import ask

__all__ = ["browser", "client", "cluster"]  # fixtures

LONG = 12_000
NAME = f"{ROW} .name a"


def names(browser: Browser) -> list[str]:
    """Return the names in the rendered rows, from top to bottom."""
    found: list[str] = browser.run(
        f"return [...document.querySelectorAll('{NAME} > bdi')].map(each => each.textContent)"
    )
    return found


def fill(cluster: LocalCluster, directory: str, number: int) -> None:
    """Create ``number`` empty files, named ``file 0`` and so on."""
    assert cluster.token is not None
    headers = {"Authorization": f"Bearer {cluster.token.read_text().strip()}", "Content-Type": "application/json"}
    for start in range(0, number, 1000):
        writes = ",".join(
            f'{{"op":"write","path":"{directory}/file {each}","text":"","parents":true}}'
            for each in range(start, min(start + 1000, number))
        )
        body = f'{{"do":[{writes}]}}'.encode()
        assert ask(cluster.url, "POST", "/v1/transactions", headers=headers, body=body).status == 200


def test_a_long_directory(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """Only the visible rows are rendered, and changes by other clients update rows without reloading the listing."""
    fill(cluster, "/long", LONG)
    log_in(browser, cluster, "/long")
    browser.one("#files-note", f"{LONG:,} items")
    assert names(browser)[:12] == [f"file {number}" for number in range(12)], "a natural order"
    assert len(browser.all(ROW)) < 100
    wait_for_events(browser)
    lists = requests(browser, "v1/dirs/long")

    browser.one(NAME, "file 0").send_keys(Keys.END)
    assert browser.focused() == f"file {LONG - 1}"
    assert len(browser.all(ROW)) < 100
    browser.press(Keys.HOME)
    browser.press(*"file 70")
    assert browser.focused() == "file 70"

    client.write("/long/file 70", b"longer")
    client.write("/long/file 69.5", b"between")
    client.write("/long/below/here/f", b"makes a directory", parents=True)
    client.remove("/long/file 71")
    client.write("/elsewhere", b"x")
    browser.one("#files-note", f"{LONG + 1:,} items")
    browser.one(f"{ROW}.file .size", "6 B")
    assert browser.focused() == "file 70", "the keyboard stays where it was"
    shown = names(browser)
    place = shown.index("file 70")
    assert shown[place - 1 : place + 2] == ["file 69.5", "file 70", "file 72"]
    browser.press(Keys.HOME)
    assert browser.focused() == "below"
    assert requests(browser, "v1/dirs/long") == lists

    browser.click("[data-column=size] button")
    browser.one('[data-column=size][aria-sort="descending"]')
    browser.wait("the largest", lambda: names(browser)[:3] == ["below", "file 69.5", "file 70"])


def test_a_directory_that_goes_and_comes(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/comes/f.txt", b"x", parents=True)
    log_in(browser, cluster, "/comes")
    browser.one(NAME, "f.txt")
    client.rename("/comes", "/gone")
    browser.one("#files-problem", "/comes")
    client.write("/comes/again.txt", b"x", parents=True)
    browser.one(NAME, "again.txt")
    browser.gone(NAME, "f.txt")
    browser.gone("#files-problem", "/comes")
    client.copy("/gone/f.txt", "/comes/f.txt")
    client.rename("/comes/again.txt", "/comes/before.txt")
    browser.wait("what was moved and copied", lambda: names(browser) == ["before.txt", "f.txt"])


def test_finding_below_a_directory(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for path in ("/find/2025/Report Q3.pdf", "/find/2026/x/report [q3].txt", "/find/2026/notes.txt", "/report q3"):
        client.write(path, b"x", parents=True)
    log_in(browser, cluster, "/find")
    search = browser.one("#search")
    for text, found in (
        ("REPORT Q3", ["Report Q3.pdf"]), ("[q", ["report [q3].txt"]), ("*.txt", ["notes.txt", "report [q3].txt"]),
        ("2026/rep", []), ("x/rep", ["report [q3].txt"]), ("", ["2025", "2026"]),
    ):  # fmt: skip
        search.send_keys(Keys.CONTROL + "a")
        search.send_keys(Keys.DELETE, text)
        browser.wait(f"what {text!r} finds", lambda found=found: names(browser) == found)
    search.send_keys("notes")
    browser.one(f"{NAME} .soft", "/find/2026")
    show_details(browser, "notes.txt")
    browser.one("#panel .facts", "/find/2026/notes.txt")


def test_several_at_once(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """Download, move (by dialog and by dragging) and delete. Each change is one transaction with one undo."""

    def there(directory: str = "/several") -> list[str]:
        return [entry.name for entry in client.list(directory)]

    for name in ("a", "b", "c", "d"):
        client.write(f"/several/{name}.txt", name.encode(), parents=True)
    client.write("/several/box/old.txt", b"old", parents=True)
    before = there()
    log_in(browser, cluster, "/several")
    browser.one(NAME, "a.txt").send_keys(Keys.SHIFT, Keys.ARROW_DOWN, Keys.ARROW_DOWN)
    browser.one("#selected", "3 selected")
    browser.click("#selection button", "Download")
    with zipfile.ZipFile(io.BytesIO(browser.downloaded())) as archive:
        assert {name: archive.read(name) for name in archive.namelist()} == {f"{n}.txt": n.encode() for n in "abc"}

    browser.click("#selection button", "Move")
    browser.click("dialog[open] .directories button", "box")
    browser.click("dialog[open] .main", "Move")
    browser.gone("dialog[open]")
    browser.gone(NAME, "a.txt")
    assert there("/several/box") == ["a.txt", "b.txt", "c.txt", "old.txt"]
    browser.press(Keys.CONTROL + "z")
    wait_until("all back", lambda: there() == before)

    browser.one(NAME, "c.txt")
    drag = ActionChains(browser.chrome)
    drag.drag_and_drop(browser.one(f"{ROW} .size", "1 B"), browser.one(f"{ROW}.directory .name")).perform()
    wait_until("what was dragged", lambda: there("/several/box") == ["a.txt", "old.txt"])
    browser.one(".notice", "Moved")
    browser.press(Keys.CONTROL + "z")
    browser.one(NAME, "a.txt").send_keys(Keys.CONTROL + "a")
    browser.one("#selected", "5 selected")
    browser.click("#selection button", "Download")
    with zipfile.ZipFile(io.BytesIO(browser.downloaded())) as archive:
        assert archive.read("several/box/old.txt") == b"old"
    made = requests(browser, "v1/transactions")
    browser.click("#selection button", "Delete")
    wait_until("nothing to be there", lambda: there() == [])
    assert requests(browser, "v1/transactions") == made + 1
    browser.one("#files-note", "This folder is empty")
    browser.press(Keys.CONTROL + "z")
    wait_until("all back", lambda: there() == before and there("/several/box") == ["old.txt"])


def test_a_link_to_a_file_asks_for_the_token_and_shows_it(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/linked/to/this é#.txt", b"content", parents=True)
    log_in(browser, cluster, "/linked/to")
    act(browser, "this é#.txt", "Copy link")
    browser.one(".notice", "Link copied")
    link = browser.one(NAME, "this é#.txt").get_attribute("href")
    page = browser.chrome.current_window_handle
    browser.chrome.switch_to.new_window("tab")
    try:
        assert link is not None
        assert cluster.token is not None
        browser.open(link)
        browser.one("#token").send_keys(cluster.token.read_text().strip(), Keys.ENTER)
        browser.one("#viewer-title", "this é#.txt")
        browser.one("#viewer pre", "content")
        wait_for_events(browser)
        client.rename("/linked/to/this é#.txt", "/linked/elsewhere")
        browser.gone("#viewer-title", "this é#.txt")
        browser.one("#crumbs a[aria-current]", "to")
        browser.wait("the address of what is shown", lambda: browser.chrome.current_url.endswith("#/linked/to"))
    finally:
        browser.chrome.close()
        browser.chrome.switch_to.window(page)


def test_names_that_deceive_and_names_that_are_typed(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/names/invoice\u202efdp.exe", b"x", parents=True)
    client.write("/names/  ", b"x")
    log_in(browser, cluster, "/names")
    browser.one(NAME, "invoice[U+202E]fdp.exe")
    browser.one(NAME, "␣␣").send_keys(Keys.F2)
    browser.press("typed", Keys.ENTER)
    browser.one(NAME, "typed").send_keys(Keys.F2)
    browser.press(Keys.CONTROL + "a")
    browser.press("invoice\u202efdp.exe", Keys.ENTER)
    browser.one("dialog[open] .problem", "/names/invoice[U+202E]fdp.exe already exists")
    ActionChains(browser.chrome).move_by_offset(5, 5).click().perform()
    assert browser.one("dialog[open] input").get_attribute("value") == "invoice\u202efdp.exe"
    browser.one("dialog[open] input").send_keys(" 2", Keys.ENTER)
    browser.one(NAME, "invoice[U+202E]fdp.exe 2")


def test_the_list_is_one_stop_for_tab(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for name in ("one", "two"):
        client.write(f"/stops/{name}", b"x", parents=True)
    log_in(browser, cluster, "/stops")
    browser.one(NAME, "two").send_keys(Keys.ARROW_UP)
    assert (
        browser.run(f"return document.querySelectorAll('{ROW} :is(a, button, input):not([tabindex=\"-1\"])').length")
        == 1
    )
    browser.press(Keys.ARROW_RIGHT)
    assert browser.focused() == "Download one"
    browser.press(Keys.TAB)
    assert not browser.run("return document.activeElement.closest('#rows')")


def test_back_closes_a_dialog_and_nothing_else(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/open/f.txt", b"x", parents=True)
    log_in(browser, cluster, "/open")
    for view in ("Quotas", "Snapshots", "Tokens"):
        browser.click("#views a", view)
        browser.click("main button.main", "New")
        browser.one("dialog[open]")
        browser.chrome.back()
        browser.gone("dialog[open]")
        assert browser.one("#views a[aria-current]").text == view
    browser.open(f"{cluster.url}/#/open")
    for action in ("Rename", "Move", "History"):
        act(browser, "f.txt", action)
        browser.one("dialog[open]")
        browser.chrome.back()
        browser.gone("dialog[open]")
        browser.one("#selected", "1 selected")
    browser.chrome.back()
    browser.one("#views a[aria-current]", "Tokens")


def test_after_a_dialog_the_address_is_what_is_shown(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/moved/f.txt", b"x", parents=True)
    log_in(browser, cluster, "cluster")
    browser.click("#views a", "Files")
    browser.open(f"{cluster.url}/#/moved/f.txt")
    browser.one("#viewer-title", "f.txt")
    wait_for_events(browser)
    browser.click('#viewer [aria-label="Rename"]')
    browser.press("g", Keys.ENTER)
    browser.one("#viewer-title", "g.txt")
    browser.wait("the new address of the file", lambda: browser.chrome.current_url.endswith("#/moved/g.txt"))
    browser.chrome.back()
    browser.wait("the first page", lambda: browser.chrome.current_url.endswith("#/"))


def test_the_address_changes_under_a_dialog(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/under/f.txt", b"x", parents=True)
    log_in(browser, cluster, "/under")
    act(browser, "f.txt", "History")
    browser.one("dialog[open]")
    browser.open(f"{cluster.url}/#cluster")
    browser.gone("dialog[open]")
    browser.one("#members li")


def test_the_keyboard_begins_in_the_list(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """The user need not tab through the page header, and the list does not take the focus before a key is pressed."""
    for name in ("apple", "avocado", "banana", "cherry"):
        client.write(f"/begin/{name}", b"x", parents=True)
    for keys, found in ((Keys.ARROW_DOWN, "apple"), (Keys.END, "cherry"), ("a", "apple"), ("ba", "banana")):
        log_in(browser, cluster, "/begin")
        browser.one(NAME, "apple")
        assert browser.run("return document.activeElement === document.body")
        for key in keys:
            browser.press(key)
        assert browser.focused() == found
    browser.click("#theme")
    browser.press("c")
    assert browser.focused() == "cherry"
    browser.one("#search").send_keys("ap")
    browser.gone(NAME, "cherry")


def test_empty_places_invite(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.mkdir("/inviting/below", parents=True)
    log_in(browser, cluster, "/inviting")
    browser.one(NAME, "below").send_keys(Keys.ENTER)
    browser.one("#invite h3", "Drop files here")
    browser.one("#invite button", "Choose a folder")
    for dark, phone in ((True, True), (False, False)):
        browser.look(dark=dark, phone=phone)
        assert violations(browser) == []
    client.write("/inviting/below/<b>.txt", b"x")
    browser.gone("#invite h3")
    browser.one("#search").send_keys("<i>zebra")
    browser.one("#invite h3", "No results for “<i>zebra”")
    assert violations(browser) == []
    browser.click("#invite button", "Clear search")
    browser.one(NAME, "<b>.txt")
    assert browser.focused() == "Search this folder and its subfolders"


def test_axe_finds_nothing(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/seen/by/everybody.txt", b"x", parents=True)
    log_in(browser, cluster, "/seen/by")
    browser.one(NAME, "everybody")
    try:
        for dark, phone in ((False, False), (True, True)):
            browser.look(dark=dark, phone=phone)
            assert violations(browser) == []
        browser.look()
        show_details(browser, "everybody.txt")
        browser.one("#panel .facts")
        assert violations(browser) == []
        for action in ("Rename", "Move", "History"):
            browser.click("#selection button", action)
            browser.one("dialog[open]")
            assert violations(browser) == []
            browser.press(Keys.ESCAPE)
            browser.gone("dialog[open]")
        browser.click("#views a", "Cluster")
        browser.one("#events li")
        assert violations(browser) == []
    finally:
        browser.look()


def test_nothing_complained(browser: Browser) -> None:
    assert browser.complaints() == []
