"""Editing text files in the dashboard: only the edited text changes, and no concurrent change is lost."""

from __future__ import annotations

from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.dashboard.browser import Browser
from tests.dashboard.helpers import ROW, browser, client, cluster, log_in, violations, wait_for_events
from tests.support.clusters import wait_until

__all__ = ["browser", "client", "cluster"]  # fixtures

NAME = f"{ROW} .name a"
FIELD = "#viewer textarea"


def edit(browser: Browser, name: str) -> None:
    """Open a file from the list in the editor, with the cursor at the start."""
    browser.click(NAME, name)
    browser.click("#viewer button", "Edit")
    browser.one(FIELD)


def saved(client: Client, path: str, data: bytes) -> None:
    wait_until(f"{data!r} in {path}", lambda: client.exists(path) and client.read(path) == data)


def test_all_else_stays_as_it_was(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """Encoding, byte order mark, line endings, a missing final newline, content type and metadata are preserved."""
    texts = {
        "dos.txt": (b"\xef\xbb\xbfone\r\ntwo", b"\xef\xbb\xbf+one\r\ntwo"),
        "mixed.txt": (b"one\ntwo\r\nthree\rfour\n", b"+one\ntwo\r\nthree\rfour\n"),
        "middle.txt": (b"\r\ntwo\nthree\r", b"+\r\ntwo\nthree\r"),
        "old.txt": ("Grüße €\n".encode("cp1252"), "+Grüße €\n".encode("cp1252")),
        "wide.txt": ("Ω\r\n𝄞".encode("utf-16"), "+Ω\r\n𝄞".encode("utf-16")),
        "empty.txt": (b"", b"+"),
    }
    for name, (before, _) in texts.items():
        metadata = {"Owner é": "me, ü", "s3:sums": "of the old bytes"}
        client.write(f"/edited/{name}", before, content_type="text/x-own", metadata=metadata, parents=True)
    log_in(browser, cluster, "/edited")
    for name, (_, after) in texts.items():
        edit(browser, name)
        browser.press("+", Keys.CONTROL + "s")
        saved(client, f"/edited/{name}", after)
        entry = client.stat(f"/edited/{name}")
        assert (entry.content_type, entry.metadata) == ("text/x-own", {"Owner é": "me, ü"})
        browser.click("#viewer button", "Done")
        browser.gone(FIELD)
        browser.press(Keys.ESCAPE)
        browser.one(f"{NAME}:focus", name)


def test_a_save_is_undone(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/undone/a.md", b"# one\n", parents=True)
    log_in(browser, cluster, "/undone")
    edit(browser, "a.md")
    assert not browser.one("#viewer .main").is_enabled()
    browser.press(Keys.END, " more")
    browser.click("#viewer .main", "Save")
    saved(client, "/undone/a.md", b"# one more\n")
    browser.click(".notice button", "Undo")
    saved(client, "/undone/a.md", b"# one\n")
    browser.wait("the old text", lambda: browser.one(FIELD).get_attribute("value") == "# one\n")
    browser.click("#viewer button", "Done")
    browser.one(".markdown h1", "one")


def test_it_is_for_everybody(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/all/a.txt", b"text", parents=True)
    log_in(browser, cluster, "/all")
    edit(browser, "a.txt")
    for dark, phone in ((True, True), (False, False)):
        browser.look(dark=dark, phone=phone)
        assert violations(browser) == []


def test_what_others_have_saved_meanwhile(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/both/a.txt", b"first", parents=True)
    log_in(browser, cluster, "/both")
    wait_for_events(browser)
    edit(browser, "a.txt")
    browser.press("mine ")
    client.write("/both/a.txt", b"theirs")
    browser.press(Keys.CONTROL + "s")
    browser.one("dialog[open] h2", "a.txt changed while you were editing")
    browser.click("dialog[open] button", "Continue editing")
    browser.gone("dialog[open]")
    assert client.read("/both/a.txt") == b"theirs"
    browser.click("#viewer .main", "Save")
    browser.click("dialog[open] button", "Keep both")
    saved(client, "/both/a (mine).txt", b"mine first")
    assert client.read("/both/a.txt") == b"theirs"
    browser.one("#viewer-title", "a (mine).txt")

    browser.click("#viewer button", "Edit")
    browser.one(FIELD).send_keys("more ")
    client.write("/both/a (mine).txt", b"theirs again")
    browser.click("#viewer .main", "Save")
    browser.click("dialog[open] button", "Overwrite")
    saved(client, "/both/a (mine).txt", b"more mine first")
    browser.one(FIELD).send_keys("and ")
    client.remove("/both/a (mine).txt")
    browser.click("#viewer .main", "Save")
    browser.click("dialog[open] button", "Recreate file")
    wait_until("the file", lambda: client.exists("/both/a (mine).txt"))
    assert b"and " in client.read("/both/a (mine).txt")


def test_a_file_that_is_renamed_meanwhile(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/renamed/a.txt", b"text", parents=True)
    log_in(browser, cluster, "/renamed")
    wait_for_events(browser)
    edit(browser, "a.txt")
    browser.press("new ")
    client.rename("/renamed/a.txt", "/renamed/b.txt")
    browser.wait("its new address", lambda: browser.chrome.current_url.endswith("#/renamed/b.txt"))
    browser.press(Keys.CONTROL + "s")
    saved(client, "/renamed/b.txt", b"new text")
    assert not client.exists("/renamed/a.txt")
    browser.press(Keys.ESCAPE)
    browser.gone(FIELD)
    browser.press(Keys.ESCAPE)
    browser.one(f"{NAME}:focus", "b.txt")
    browser.wait("the list", lambda: browser.chrome.current_url.endswith("#/renamed"))


def test_a_character_that_the_encoding_lacks(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/lacks/a.txt", "Grüße".encode("latin-1"), content_type="text/plain; charset=latin1", parents=True)
    log_in(browser, cluster, "/lacks")
    edit(browser, "a.txt")
    browser.press("Ω", Keys.CONTROL + "s")
    browser.one("dialog[open]", "“Ω” cannot be represented in windows-1252")
    browser.click("dialog[open] button", "Save as UTF-8")
    saved(client, "/lacks/a.txt", "ΩGrüße".encode())
    assert client.stat("/lacks/a.txt").content_type == "text/plain; charset=utf-8"


def test_text_that_is_not_saved_is_not_lost(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/left/a.txt", b"text", parents=True)
    client.write("/left/b.txt", b"text", parents=True)
    log_in(browser, cluster, "/left")
    edit(browser, "a.txt")
    browser.press("new ")
    browser.chrome.back()
    browser.click("dialog[open] button", "Continue editing")
    browser.gone("dialog[open]")
    assert browser.one(FIELD).get_attribute("value") == "new text"
    browser.click("#viewer button", "Done")
    browser.click("dialog[open] button", "Save")
    saved(client, "/left/a.txt", b"new text")
    browser.one("#viewer pre", "new text")
    browser.click('#viewer [aria-label="Next file"]')
    browser.one("#viewer-title", "b.txt")
    browser.click("#viewer button", "Edit")
    browser.one(FIELD).send_keys("lost ")
    browser.press(Keys.ESCAPE)
    browser.click("dialog[open] button", "Discard changes")
    browser.one(f"{NAME}:focus", "b.txt")
    assert client.read("/left/b.txt") == b"text"


def test_a_new_text_file(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.mkdir("/new", parents=True)
    log_in(browser, cluster, "/new")
    browser.click('[aria-label="New text file"]')
    browser.press(Keys.CONTROL + "a")
    browser.press("plan é.md", Keys.ENTER)
    browser.one(FIELD).send_keys("# Plan", Keys.CONTROL + "s")
    saved(client, "/new/plan é.md", b"# Plan")
    assert client.stat("/new/plan é.md").content_type == "text/markdown; charset=utf-8"
    browser.press(Keys.ESCAPE)
    browser.one(f"{NAME}:focus", "plan é.md")


def test_nothing_complained(browser: Browser) -> None:
    assert browser.complaints() == []
