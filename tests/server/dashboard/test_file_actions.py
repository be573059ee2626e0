"""The dashboard's file list: copying, the context menu, share marks and icons."""

import pytest
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client, connect
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, axe_violations, log_in, row, show_details, wait_for_dialog_to_close
from tests.support.clusters import wait_until

MENU_ITEM = "#context-menu button"
MENU_RIGHT_EDGE = "return document.querySelector('#context-menu').getBoundingClientRect().right"
UNLABELLED = """
return [...document.querySelectorAll(':is(#tools, #selection-actions, .viewer-actions) button')]
  .filter(each => each.checkVisibility() && !each.innerText.trim()).map(each => each.outerHTML);
"""


def names(client: Client, directory: str) -> list[str]:
    return [entry.name for entry in client.list(directory)]


def open_and_select_all(browser: Browser, cluster: LocalCluster, directory: str, count: int) -> None:
    log_in(browser, cluster, directory)
    browser.find("#files-note", f"{count} item")
    browser.click("#select-all")


def copy_selection(browser: Browser, directory: str) -> None:
    browser.click('#selection [aria-label="Copy"]')
    browser.find("dialog[open] input").send_keys(Keys.CONTROL, "a", Keys.NULL, directory, Keys.ENTER)


def wait_for_copy(browser: Browser, text: str) -> None:
    wait_for_dialog_to_close(browser)
    browser.find(".notice", text)


def right_click(browser: Browser, name: str) -> None:
    def attempt() -> bool:
        ActionChains(browser.chrome, duration=0).context_click(browser.find(f"{row(name)} .size")).perform()
        return True

    browser.wait(f"a right click on {name}", attempt)
    browser.find(MENU_ITEM)


def tap(browser: Browser, css: str) -> None:
    x, y = browser.wait(
        css,
        lambda: browser.run(
            f"const box = document.querySelector({css!r})?.getBoundingClientRect();"
            "return box && [box.x + box.width / 2, box.y + box.height / 2]"
        ),
    )
    browser.touch((x, y))


def sign_out(browser: Browser) -> None:
    browser.press(Keys.ESCAPE)  # closes the menu
    browser.click("#logout")
    browser.find("#token")


@pytest.mark.deep
def test_copies_in_the_same_directory_get_new_names(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """The undo keeps a copied directory in which someone has worked since."""
    for path in ("/twice/a.tar.gz", "/twice/v1.2/inner", "/twice/.env"):
        client.write(path, path.encode(), parents=True)
    open_and_select_all(browser, cluster, "/twice", 3)
    client.write("/twice/a (copy).tar.gz", b"taken")
    before = names(client, "/twice")
    copy_selection(browser, "/twice")
    wait_for_copy(browser, "Copied 3 items")
    assert set(names(client, "/twice")) == {*before, "a (copy 2).tar.gz", "v1.2 (copy)", ".env (copy)"}
    assert client.read("/twice/v1.2 (copy)/inner") == b"/twice/v1.2/inner"
    client.write("/twice/v1.2 (copy)/new", b"work")
    browser.click(".notice button", "Undo")
    browser.click("dialog[open] button", "Keep folder")
    wait_until("the undo", lambda: set(names(client, "/twice")) == {*before, "v1.2 (copy)"})


@pytest.mark.deep
def test_copy_asks_about_existing_names(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for path in ("/from/<b>a.txt", "/from/folder/b.txt", "/to/<b>a.txt"):
        client.write(path, path.encode(), parents=True)
    open_and_select_all(browser, cluster, "/from", 2)
    copy_selection(browser, "/to")
    browser.find("dialog[open] h2", "<b>a.txt already exists in /to")
    browser.click("dialog[open] button", "Replace")
    wait_for_copy(browser, "Copied 2 items")
    assert client.read("/to/<b>a.txt") == b"/from/<b>a.txt"
    browser.click(".notice button", "Undo")
    wait_until("the undo", lambda: names(client, "/to") == ["<b>a.txt"])
    assert client.read("/to/<b>a.txt") == b"/to/<b>a.txt"

    copy_selection(browser, "/to")
    browser.click("dialog[open] button", "Skip")
    wait_for_copy(browser, "Copied to /to/folder")
    browser.run("document.querySelector('#notices').replaceChildren()")  # or the next one would be merged into it
    copy_selection(browser, "/to")
    browser.find("dialog[open] h2", "2 items already exist")
    assert "Replace" not in browser.texts("dialog[open] button"), "it would delete the other files of a directory"
    browser.click("dialog[open] button", "Keep both")
    wait_for_copy(browser, "Copied 2 items")
    assert names(client, "/to") == ["<b>a (copy).txt", "<b>a.txt", "folder", "folder (copy)"]
    assert client.read("/to/<b>a.txt") == b"/to/<b>a.txt"
    copy_selection(browser, "/from/folder")
    browser.find("dialog[open] .problem", "/from/folder/folder is inside /from/folder")


@pytest.mark.deep
def test_context_menu_opens_by_mouse_and_keyboard(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for name in ("a.txt", "b.txt", "c.txt"):
        client.write(f"/menu/{name}", name.encode(), parents=True)
    log_in(browser, cluster, "/menu")
    right_click(browser, "b.txt")
    assert axe_violations(browser) == []
    browser.emulate(phone=True)
    browser.wait("the menu to follow a resize", lambda: browser.run(MENU_RIGHT_EDGE) < 390)
    browser.emulate()
    browser.wait("the wide screen", lambda: browser.run(MENU_RIGHT_EDGE) > 390)
    browser.press(Keys.ARROW_UP)
    assert browser.focused_label() == "Details"
    browser.press(Keys.ESCAPE)
    browser.find(f"{ROW} a:focus", "b.txt")
    browser.press(Keys.SHIFT + Keys.F10)
    browser.find(f"{MENU_ITEM}:focus", "Open")
    browser.press(Keys.ENTER)
    browser.find("#viewer pre", "b.txt")
    browser.press(Keys.ESCAPE)
    browser.wait("the list", lambda: browser.chrome.current_url.endswith("#/menu"))

    browser.click("#select-all")
    browser.click(f"{row('c.txt')} input")
    right_click(browser, "a.txt")
    assert browser.texts(MENU_ITEM) == ["Download", "Move", "Copy", "Delete"]
    browser.click(MENU_ITEM, "Delete")
    browser.find(".notice", "Deleted 2 items")
    assert names(client, "/menu") == ["c.txt"]


@pytest.mark.deep
def test_actions_are_labelled_and_work_by_touch(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/touch/a.txt", b"text", parents=True)
    log_in(browser, cluster, "/touch")
    browser.emulate(phone=True)
    try:
        browser.wait("the narrow screen", lambda: browser.run("return innerWidth") == 390)
        tap(browser, f"{row('a.txt')} .more")
        browser.find(MENU_ITEM, "Delete")
        assert browser.run(MENU_RIGHT_EDGE) < 390
        tap(browser, f"{row('a.txt')} a")  # only closes the menu
        browser.wait_gone(MENU_ITEM)
        browser.click(f"{row('a.txt')} .size")
        browser.find("#selection button", "Rename")
        assert browser.run(UNLABELLED) == []
        browser.click(f"{row('a.txt')} a")
        browser.find("#viewer pre", "text")
        assert browser.run(UNLABELLED) == []
        browser.click("#viewer button", "More")
        browser.click(MENU_ITEM, "Rename")
        browser.find("dialog[open] h2", "Rename a.txt")
    finally:
        browser.emulate()


@pytest.mark.deep
def test_shared_entries_are_marked(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for path in ("/marks/site/index.html", "/marks/site.pdf", "/marks/pdf"):
        client.write(path, b"x", parents=True)
    with connect(cluster.url, token=client.admin.tokens.create("colleague", ["writer:/marks"])) as colleague:
        colleague.shares.create("/marks/site", public=True)
    log_in(browser, cluster, "/marks")
    browser.find(f"{row('site')} .share-mark", "Shared")
    assert browser.texts(".share-mark:not([hidden])") == ["Shared"]
    icons = "return [...document.querySelectorAll('#rows a use')].map(each => each.getAttribute('href'))"
    assert browser.run(icons) == ["#i-folder", "#i-file", "#i-pdf"]
    browser.click(f"{row('site.pdf')} .size")
    browser.click("#selection button", "Share")
    browser.click("dialog[open] button", "Create link")
    browser.find(f"{row('site.pdf')} .share-mark", "Shared")

    browser.click("dialog[open] button", "Done")
    wait_for_dialog_to_close(browser)
    browser.click(f"{row('site')} a")
    browser.find(f"{row('index.html')} .share-mark", "Shared")
    show_details(browser, "index.html")
    browser.find(".sharing li", "Shared with anyone through /marks/site")
    browser.click(".sharing a", "Manage shares")
    browser.click('[aria-label="Revoke the share of /marks/site"]')
    browser.click("dialog[open] button", "Revoke")
    wait_for_dialog_to_close(browser)
    browser.open(f"{cluster.url}/#/marks")
    browser.find(f"{row('site.pdf')} .share-mark", "Shared")
    browser.wait_gone(f"{row('site')} .share-mark:not([hidden])")


@pytest.mark.deep
def test_menu_offers_only_permitted_actions(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    def menu_of(*grants: str) -> list[str]:
        sign_out(browser)
        browser.find("#token").send_keys(client.admin.tokens.create(f"limited-{len(grants)}", grants), Keys.ENTER)
        right_click(browser, "book")
        return browser.texts(MENU_ITEM)

    client.write("/library/book", b"text", parents=True)
    client.mkdir("/own")
    log_in(browser, cluster, "/library")
    try:
        assert menu_of("reader:/library") == ["Open", "Download", "Copy link", "History", "Details"]
        assert menu_of("reader:/library", "writer:/own") == [
            "Open",
            "Download",
            "Copy link",
            "Copy",
            "History",
            "Details",
        ]
        browser.press(Keys.ARROW_DOWN * 3, Keys.ENTER)
        browser.click("dialog[open] .main", "Copy")
        wait_for_copy(browser, "Copied to /own/book")
    finally:
        sign_out(browser)
