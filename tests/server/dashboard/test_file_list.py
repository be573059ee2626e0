"""The dashboard's file list: large directories, search, multiple selection, links, unusual names, and the keyboard."""

import io
import zipfile

import pytest
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import (
    ROW,
    axe_violations,
    count_requests,
    log_in,
    open_admin_view,
    run_action,
    show_details,
    wait_for_events,
)
from tests.support.clusters import wait_until
from tests.support.http_requests import send

FILE_COUNT = 12_000
NAME = f"{ROW} .name a"


def rendered_names(browser: Browser) -> list[str]:
    """Return the names in the rendered rows, from top to bottom."""
    found: list[str] = browser.run(
        f"return [...document.querySelectorAll('{NAME} > bdi')].map(each => each.textContent)"
    )
    return found


def create_empty_files(cluster: LocalCluster, directory: str, number: int) -> None:
    """Create ``number`` empty files, named ``file 0`` and so on."""
    assert cluster.token is not None
    headers = {"Authorization": f"Bearer {cluster.token.read_text().strip()}", "Content-Type": "application/json"}
    for start in range(0, number, 1000):
        writes = ",".join(
            f'{{"op":"write","path":"{directory}/file {each}","text":"","parents":true}}'
            for each in range(start, min(start + 1000, number))
        )
        body = f'{{"do":[{writes}]}}'.encode()
        assert send(cluster.url, "POST", "/v1/transactions", headers=headers, body=body).status == 200


@pytest.mark.deep
def test_large_directory_is_virtualized_and_updated_incrementally(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    """Only the visible rows are rendered, and changes by other clients update rows without reloading the listing."""
    create_empty_files(cluster, "/long", FILE_COUNT)
    log_in(browser, cluster, "/long")
    browser.find("#files-note", f"{FILE_COUNT:,} items")
    assert rendered_names(browser)[:12] == [f"file {number}" for number in range(12)], "a natural order"
    assert len(browser.find_all(ROW)) < 100
    wait_for_events(browser)
    lists = count_requests(browser, "v1/dirs/long")

    browser.find(NAME, "file 0").send_keys(Keys.END)
    assert browser.focused_label() == f"file {FILE_COUNT - 1}"
    assert len(browser.find_all(ROW)) < 100
    browser.press(Keys.HOME)
    browser.press(*"file 70")
    assert browser.focused_label() == "file 70"

    client.write("/long/file 70", b"longer")
    client.write("/long/file 69.5", b"between")
    client.write("/long/below/here/f", b"makes a directory", parents=True)
    client.remove("/long/file 71")
    client.write("/elsewhere", b"x")
    browser.find("#files-note", f"{FILE_COUNT + 1:,} items")
    browser.find(f"{ROW}.file .size", "6 B")
    assert browser.focused_label() == "file 70", "the keyboard stays where it was"
    shown = rendered_names(browser)
    position = shown.index("file 70")
    assert shown[position - 1 : position + 2] == ["file 69.5", "file 70", "file 72"]
    browser.press(Keys.HOME)
    assert browser.focused_label() == "below"
    assert count_requests(browser, "v1/dirs/long") == lists

    browser.click("[data-column=size] button")
    browser.find('[data-column=size][aria-sort="descending"]')
    browser.wait("the largest", lambda: rendered_names(browser)[:3] == ["below", "file 69.5", "file 70"])


@pytest.mark.deep
def test_list_follows_a_directory_that_is_moved_away_and_recreated(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/comes/f.txt", b"x", parents=True)
    log_in(browser, cluster, "/comes")
    browser.find(NAME, "f.txt")
    client.rename("/comes", "/gone")
    browser.find("#files-problem", "/comes")
    client.write("/comes/again.txt", b"x", parents=True)
    browser.find(NAME, "again.txt")
    browser.wait_gone(NAME, "f.txt")
    browser.wait_gone("#files-problem", "/comes")
    client.copy("/gone/f.txt", "/comes/f.txt")
    client.rename("/comes/again.txt", "/comes/before.txt")
    browser.wait("what was moved and copied", lambda: rendered_names(browser) == ["before.txt", "f.txt"])


def test_search_finds_files_in_subdirectories(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for path in ("/find/2025/Report Q3.pdf", "/find/2026/x/report [q3].txt", "/find/2026/notes.txt", "/report q3"):
        client.write(path, b"x", parents=True)
    log_in(browser, cluster, "/find")
    search = browser.find("#search")
    for text, found in (
        ("REPORT Q3", ["Report Q3.pdf"]),
        ("[q", ["report [q3].txt"]),
        ("*.txt", ["notes.txt", "report [q3].txt"]),
        ("2026/rep", []),
        ("x/rep", ["report [q3].txt"]),
        ("", ["2025", "2026"]),
    ):
        search.send_keys(Keys.CONTROL + "a")
        search.send_keys(Keys.DELETE, text)
        browser.wait(f"what {text!r} finds", lambda found=found: rendered_names(browser) == found)
    search.send_keys("notes")
    browser.find(f"{NAME} .soft", "/find/2026")
    show_details(browser, "notes.txt")
    browser.find("#panel .facts", "/find/2026/notes.txt")


def test_actions_apply_to_a_multiple_selection(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """Download, move (by dialog and by dragging) and delete. Each change is one transaction with one undo."""

    def stored_names(directory: str = "/several") -> list[str]:
        return [entry.name for entry in client.list(directory)]

    for name in ("a", "b", "c", "d"):
        client.write(f"/several/{name}.txt", name.encode(), parents=True)
    client.write("/several/box/old.txt", b"old", parents=True)
    before = stored_names()
    log_in(browser, cluster, "/several")
    browser.find(NAME, "a.txt").send_keys(Keys.SHIFT, Keys.ARROW_DOWN, Keys.ARROW_DOWN)
    browser.find("#selected", "3 selected")
    browser.click("#selection button", "Download")
    with zipfile.ZipFile(io.BytesIO(browser.take_download())) as archive:
        assert {name: archive.read(name) for name in archive.namelist()} == {f"{n}.txt": n.encode() for n in "abc"}

    browser.click("#selection button", "Move")
    browser.click("dialog[open] .directories button", "box")
    browser.click("dialog[open] .main", "Move")
    browser.wait_gone("dialog[open]")
    browser.wait_gone(NAME, "a.txt")
    assert stored_names("/several/box") == ["a.txt", "b.txt", "c.txt", "old.txt"]
    browser.press(Keys.CONTROL + "z")
    wait_until("all back", lambda: stored_names() == before)

    browser.find(NAME, "c.txt")
    browser.drag(browser.find(f"{ROW} .size", "1 B"), browser.find(f"{ROW}.directory .name"))
    wait_until("what was dragged", lambda: stored_names("/several/box") == ["a.txt", "old.txt"])
    browser.find(".notice", "Moved")
    browser.wait_gone(NAME, "a.txt")
    browser.press(Keys.CONTROL + "z")
    browser.wait("Ctrl+A in the row", lambda: browser.find(NAME, "a.txt").send_keys(Keys.CONTROL + "a") is None)
    browser.find("#selected", "5 selected")
    browser.click("#selection button", "Download")
    with zipfile.ZipFile(io.BytesIO(browser.take_download())) as archive:
        assert archive.read("several/box/old.txt") == b"old"
    transactions = count_requests(browser, "v1/transactions")
    browser.click("#selection button", "Delete")
    wait_until("nothing to be there", lambda: stored_names() == [])
    assert count_requests(browser, "v1/transactions") == transactions + 1
    browser.find("#files-note", "This folder is empty")
    browser.press(Keys.CONTROL + "z")
    wait_until("all back", lambda: stored_names() == before and stored_names("/several/box") == ["old.txt"])


@pytest.mark.deep
def test_link_to_a_file_prompts_for_a_token_and_opens_the_file(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/linked/to/this é#.txt", b"content", parents=True)
    log_in(browser, cluster, "/linked/to")
    run_action(browser, "this é#.txt", "Copy link")
    browser.find(".notice", "Link copied")
    link = browser.find(NAME, "this é#.txt").get_attribute("href")
    browser.click("#logout")
    browser.find("#token")
    page = browser.chrome.current_window_handle
    browser.chrome.switch_to.new_window("tab")
    try:
        assert link is not None
        assert cluster.token is not None
        browser.open(link)
        browser.find("#token").send_keys(cluster.token.read_text().strip(), Keys.ENTER)
        browser.find("#viewer-title", "this é#.txt")
        browser.find("#viewer pre", "content")
        wait_for_events(browser)
        client.rename("/linked/to/this é#.txt", "/linked/elsewhere")
        browser.wait_gone("#viewer-title", "this é#.txt")
        browser.find("#crumbs a[aria-current]", "to")
        browser.wait("the address of what is shown", lambda: browser.chrome.current_url.endswith("#/linked/to"))
    finally:
        browser.chrome.close()
        browser.chrome.switch_to.window(page)


def test_deceptive_names_are_escaped_and_can_be_renamed(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/names/invoice\u202efdp.exe", b"x", parents=True)
    client.write("/names/  ", b"x")
    log_in(browser, cluster, "/names")
    browser.find(NAME, "invoice[U+202E]fdp.exe")
    browser.find(NAME, "␣␣").send_keys(Keys.F2)
    browser.press("typed", Keys.ENTER)
    browser.find(NAME, "typed").send_keys(Keys.F2)
    browser.press(Keys.CONTROL + "a")
    browser.press("invoice\u202efdp.exe", Keys.ENTER)
    browser.find("dialog[open] .problem", "/names/invoice[U+202E]fdp.exe already exists")
    ActionChains(browser.chrome).move_by_offset(5, 5).click().perform()
    assert browser.find("dialog[open] input").get_attribute("value") == "invoice\u202efdp.exe"
    browser.find("dialog[open] input").send_keys(" 2", Keys.ENTER)
    browser.find(NAME, "invoice[U+202E]fdp.exe 2")


@pytest.mark.deep
def test_list_is_a_single_tab_stop(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for name in ("one", "two"):
        client.write(f"/stops/{name}", b"x", parents=True)
    log_in(browser, cluster, "/stops")
    browser.find(NAME, "two").send_keys(Keys.ARROW_UP)
    assert (
        browser.run(f"return document.querySelectorAll('{ROW} :is(a, button, input):not([tabindex=\"-1\"])').length")
        == 1
    )
    browser.press(Keys.ARROW_RIGHT)
    assert browser.focused_label() == "Download one"
    browser.press(Keys.TAB)
    assert not browser.run("return document.activeElement.closest('#rows')")


@pytest.mark.deep
def test_back_button_closes_only_the_dialog(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/open/f.txt", b"x", parents=True)
    log_in(browser, cluster, "/open")
    for view in ("Quotas", "Snapshots", "Tokens"):
        open_admin_view(browser, view)
        browser.click("main button.main", "New")
        browser.find("dialog[open]")
        browser.chrome.back()
        browser.wait_gone("dialog[open]")
        assert browser.find("#admin-views a[aria-current]").text == view
    browser.open(f"{cluster.url}/#/open")
    for action in ("Rename", "Move", "History"):
        run_action(browser, "f.txt", action)
        browser.find("dialog[open]")
        browser.chrome.back()
        browser.wait_gone("dialog[open]")
        browser.find("#selected", "1 selected")
    browser.chrome.back()
    browser.find("#admin-views a[aria-current]", "Tokens")


@pytest.mark.deep
def test_url_matches_the_displayed_file_after_a_dialog(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/moved/f.txt", b"x", parents=True)
    log_in(browser, cluster, "cluster")
    browser.click("#views a", "Files")
    browser.open(f"{cluster.url}/#/moved/f.txt")
    browser.find("#viewer-title", "f.txt")
    wait_for_events(browser)
    browser.click('#viewer [aria-label="Rename"]')
    browser.press("g", Keys.ENTER)
    browser.find("#viewer-title", "g.txt")
    browser.wait("the new address of the file", lambda: browser.chrome.current_url.endswith("#/moved/g.txt"))
    browser.chrome.back()
    browser.wait("the first page", lambda: browser.chrome.current_url.endswith("#/"))


@pytest.mark.deep
def test_dialog_closes_when_the_url_changes(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/under/f.txt", b"x", parents=True)
    log_in(browser, cluster, "/under")
    run_action(browser, "f.txt", "History")
    browser.find("dialog[open]")
    browser.open(f"{cluster.url}/#cluster")
    browser.wait_gone("dialog[open]")
    browser.find("#members li")


@pytest.mark.deep
def test_first_key_press_moves_the_focus_into_the_list(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """The user need not tab through the page header, and the list does not take the focus before a key is pressed."""
    for name in ("apple", "avocado", "banana", "cherry"):
        client.write(f"/begin/{name}", b"x", parents=True)
    for keys, found in ((Keys.ARROW_DOWN, "apple"), (Keys.END, "cherry"), ("a", "apple"), ("ba", "banana")):
        log_in(browser, cluster, "/begin")
        browser.find(NAME, "apple")
        assert browser.run("return document.activeElement === document.body")
        for key in keys:
            browser.press(key)
        assert browser.focused_label() == found
    browser.click("#theme")
    browser.press("c")
    assert browser.focused_label() == "cherry"
    browser.find("#search").send_keys("ap")
    browser.wait_gone(NAME, "cherry")


@pytest.mark.deep
def test_empty_directory_and_empty_search_show_a_call_to_action(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.mkdir("/inviting/below", parents=True)
    log_in(browser, cluster, "/inviting")
    browser.find(NAME, "below").send_keys(Keys.ENTER)
    browser.find("#invite h3", "Drop files here")
    browser.find("#invite button", "Choose a folder")
    for dark, phone in ((True, True), (False, False)):
        browser.emulate(dark=dark, phone=phone)
        assert axe_violations(browser) == []
    client.write("/inviting/below/<b>.txt", b"x")
    browser.wait_gone("#invite h3")
    browser.find("#search").send_keys("<i>zebra")
    browser.find("#invite h3", "No results for “<i>zebra”")
    assert axe_violations(browser) == []
    browser.click("#invite button", "Clear search")
    browser.find(NAME, "<b>.txt")
    assert browser.focused_label() == "Search this folder and its subfolders"


@pytest.mark.deep
def test_file_list_has_no_accessibility_violations(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/seen/by/everybody.txt", b"x", parents=True)
    log_in(browser, cluster, "/seen/by")
    browser.find(NAME, "everybody")
    try:
        for dark, phone in ((False, False), (True, True)):
            browser.emulate(dark=dark, phone=phone)
            assert axe_violations(browser) == []
        browser.emulate()
        show_details(browser, "everybody.txt")
        browser.find("#panel .facts")
        assert axe_violations(browser) == []
        for action in ("Rename", "Move", "History"):
            browser.click("#selection button", action)
            browser.find("dialog[open]")
            assert axe_violations(browser) == []
            browser.press(Keys.ESCAPE)
            browser.wait_gone("dialog[open]")
        browser.click("#views a", "Administration")
        browser.find("#events li")
        assert axe_violations(browser) == []
    finally:
        browser.emulate()
