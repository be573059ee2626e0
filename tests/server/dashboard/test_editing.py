"""Editing text files in the dashboard: only the edited text changes, and no concurrent change is lost."""

import pytest
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.select import Select

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, axe_violations, log_in, wait_for_events
from tests.support.clusters import wait_until

NAME = f"{ROW} .name a"
FIELD = "#viewer textarea"


def open_editor(browser: Browser, name: str) -> None:
    """Open a file from the list in the editor, with the cursor at the start."""
    browser.click(NAME, name)
    browser.click("#viewer button", "Edit")
    browser.find(FIELD)


def wait_until_saved(client: Client, path: str, data: bytes) -> None:
    wait_until(f"{data!r} in {path}", lambda: client.exists(path) and client.read(path) == data)


@pytest.mark.deep
def test_saving_changes_nothing_but_the_edited_text(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """Encoding, byte order mark, line endings, a missing final newline, content type and metadata are preserved."""
    texts = {
        "dos.txt": (b"\xef\xbb\xbfone\r\ntwo", b"\xef\xbb\xbf+one\r\ntwo"),
        "mixed.txt": (b"one\ntwo\r\nthree\rfour\n", b"+one\ntwo\r\nthree\rfour\n"),
        "middle.txt": (b"\r\ntwo\nthree\r", b"+\r\ntwo\nthree\r"),
        "wide.txt": ("Ω\r\n𝄞".encode("utf-16"), "+Ω\r\n𝄞".encode("utf-16")),
        "empty.txt": (b"", b"+"),
    }
    for name, (before, _) in texts.items():
        metadata = {"Owner é": "me, ü", "s3:sums": "of the old bytes"}
        client.write(f"/edited/{name}", before, content_type="text/x-own", metadata=metadata, parents=True)
    log_in(browser, cluster, "/edited")
    for name, (_, after) in texts.items():
        open_editor(browser, name)
        browser.press("+", Keys.CONTROL + "s")
        wait_until_saved(client, f"/edited/{name}", after)
        entry = client.stat(f"/edited/{name}")
        assert (entry.content_type, entry.metadata) == ("text/x-own", {"Owner é": "me, ü"})
        browser.click("#viewer button", "Done")
        browser.wait_gone(FIELD)
        browser.press(Keys.ESCAPE)
        browser.find(f"{NAME}:focus", name)


def test_save_can_be_undone(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/undone/a.md", b"# replaced\n", parents=True)
    client.write("/undone/a.tmp", b"# one\n")
    client.rename("/undone/a.tmp", "/undone/a.md", replace=True)  # the file keeps its revision
    log_in(browser, cluster, "/undone")
    open_editor(browser, "a.md")
    assert not browser.find("#viewer .main").is_enabled()
    browser.press(Keys.END, " more")
    browser.click("#viewer .main", "Save")
    wait_until_saved(client, "/undone/a.md", b"# one more\n")
    browser.click(".notice button", "Undo")
    wait_until_saved(client, "/undone/a.md", b"# one\n")
    browser.wait("the old text", lambda: browser.find(FIELD).get_attribute("value") == "# one\n")
    browser.click("#viewer button", "Done")
    browser.find(".markdown h1", "one")


def test_editor_has_no_accessibility_violations(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/all/a.txt", b"text", parents=True)
    log_in(browser, cluster, "/all")
    open_editor(browser, "a.txt")
    for dark, phone in ((True, True), (False, False)):
        browser.emulate(dark=dark, phone=phone)
        assert axe_violations(browser) == []


def test_save_detects_a_concurrent_change_and_offers_choices(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/both/a.txt", b"first", parents=True)
    log_in(browser, cluster, "/both")
    wait_for_events(browser)
    open_editor(browser, "a.txt")
    browser.press("mine ")
    client.write("/both/a.txt", b"theirs")
    browser.press(Keys.CONTROL + "s")
    browser.find("dialog[open] h2", "a.txt changed while you were editing")
    browser.click("dialog[open] button", "Continue editing")
    browser.wait_gone("dialog[open]")
    assert client.read("/both/a.txt") == b"theirs"
    browser.click("#viewer .main", "Save")
    browser.click("dialog[open] button", "Keep both")
    wait_until_saved(client, "/both/a (mine).txt", b"mine first")
    assert client.read("/both/a.txt") == b"theirs"
    browser.find("#viewer-title", "a (mine).txt")

    browser.click("#viewer button", "Edit")
    browser.find(FIELD).send_keys("more ")
    client.write("/both/a (mine).txt", b"theirs again")
    browser.click("#viewer .main", "Save")
    browser.click("dialog[open] button", "Overwrite")
    wait_until_saved(client, "/both/a (mine).txt", b"more mine first")
    browser.find(FIELD).send_keys("and ")
    client.remove("/both/a (mine).txt")
    browser.click("#viewer .main", "Save")
    browser.click("dialog[open] button", "Recreate file")
    wait_until("the file", lambda: client.exists("/both/a (mine).txt"))
    assert b"and " in client.read("/both/a (mine).txt")


@pytest.mark.deep
def test_save_follows_a_file_that_was_renamed_while_editing(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/renamed/a.txt", b"text", parents=True)
    log_in(browser, cluster, "/renamed")
    wait_for_events(browser)
    open_editor(browser, "a.txt")
    browser.press("new ")
    client.rename("/renamed/a.txt", "/renamed/b.txt")
    browser.wait("its new address", lambda: browser.chrome.current_url.endswith("#/renamed/b.txt"))
    browser.press(Keys.CONTROL + "s")
    wait_until_saved(client, "/renamed/b.txt", b"new text")
    assert not client.exists("/renamed/a.txt")
    browser.press(Keys.ESCAPE)
    browser.wait_gone(FIELD)
    browser.press(Keys.ESCAPE)
    browser.find(f"{NAME}:focus", "b.txt")
    browser.wait("the list", lambda: browser.chrome.current_url.endswith("#/renamed"))


@pytest.mark.deep
def test_lines_between_two_edits_keep_their_endings(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/ends/a.txt", b"one\ntwo\r\nthree\rfour\r\nfive", parents=True)
    log_in(browser, cluster, "/ends")
    open_editor(browser, "a.txt")
    browser.press("new", Keys.ENTER, Keys.DOWN, Keys.DOWN, Keys.DOWN, "+", Keys.CONTROL + "s")
    wait_until_saved(client, "/ends/a.txt", b"new\none\ntwo\r\nthree\r+four\r\nfive")


@pytest.mark.deep
def test_text_can_always_be_saved_somewhere(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/stuck/d/a.txt", b"text", parents=True)
    log_in(browser, cluster, "/stuck/d")
    open_editor(browser, "a.txt")
    browser.press("1")
    client.remove("/stuck/d", recursive=True)
    browser.press(Keys.CONTROL + "s")
    browser.click("dialog[open] button", "Recreate file")
    wait_until_saved(client, "/stuck/d/a.txt", b"1text")
    browser.find(".notice", "Saved a.txt")
    client.admin.quotas.set("/stuck", bytes_max=5)
    browser.find(FIELD).send_keys("2", Keys.CONTROL + "s")
    browser.click("dialog[open] button", "Download my text")
    assert browser.take_download() == browser.find(FIELD).get_attribute("value").encode()


def choose_encoding(browser: Browser, encoding: str) -> None:
    Select(browser.find("#viewer select")).select_by_value(encoding)


@pytest.mark.deep
def test_other_encoding_is_chosen_and_converted(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    data = "日本語\r\n".encode("shift_jis")
    client.write("/other/a.txt", data, content_type="text/plain; charset=utf-8", parents=True)
    log_in(browser, cluster, "/other/a.txt")
    browser.find("#viewer .warn", "not valid UTF-8")
    browser.click("#viewer button", "Edit")
    browser.find(".nothing", "Cannot edit this file: it is not valid UTF-8")
    choose_encoding(browser, "shift_jis")
    browser.find("#viewer pre", "日本語")
    browser.click("#viewer button", "Edit")
    browser.click("dialog[open] button", "Edit as UTF-8")
    browser.find(FIELD).send_keys("é")
    assert not browser.find("#viewer select").is_enabled(), "another encoding would discard the edit"
    browser.press(Keys.CONTROL + "s")
    wait_until_saved(client, "/other/a.txt", "é日本語\r\n".encode())
    assert client.stat("/other/a.txt").content_type == "text/plain; charset=utf-8"
    browser.find("#viewer option:checked", "Automatic (UTF-8)")


@pytest.mark.deep
def test_encoding_is_chosen_for_one_file(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/chosen/a.txt", "no mark".encode("utf-16-be"), parents=True)
    client.write("/chosen/b.txt", "märk".encode("utf-16"))
    client.write("/chosen/c.txt", "Grüße".encode() + b"\xff")
    client.write("/chosen/d.txt", "café".encode("cp1252"), content_type="text/plain; charset=latin1")
    log_in(browser, cluster, "/chosen")
    browser.click(NAME, "a.txt")
    browser.find(".nothing", "No preview")
    choose_encoding(browser, "utf-16be")
    browser.find("#viewer pre", "no mark")
    for text, encoding in (("märk", "UTF-16LE with BOM"), ("Grüße\ufffd", "UTF-8"), ("café", "windows-1252")):
        browser.click('#viewer [aria-label="Next file"]')
        browser.find("#viewer pre", text)
        browser.find("#viewer option:checked", f"Automatic ({encoding})")


@pytest.mark.deep
def test_text_typed_while_the_editor_reloads_is_kept(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/reload/a.txt", b"text", parents=True)
    log_in(browser, cluster, "/reload")
    open_editor(browser, "a.txt")
    browser.run("""return import('./ui/viewer/viewer.js').then(viewer => {
      const reloading = viewer.startEditing();
      document.execCommand('insertText', false, 'typed ');
      return reloading;
    })""")
    assert browser.find(FIELD).get_attribute("value") == "typed text"
    browser.press(Keys.CONTROL + "s")
    wait_until_saved(client, "/reload/a.txt", b"typed text")


@pytest.mark.deep
def test_leaving_the_editor_asks_about_unsaved_text(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/left/a.txt", b"text", parents=True)
    client.write("/left/b.txt", b"text", parents=True)
    log_in(browser, cluster, "/left")
    open_editor(browser, "a.txt")
    browser.press("new ")
    browser.chrome.back()
    browser.click("dialog[open] button", "Continue editing")
    browser.wait_gone("dialog[open]")
    assert browser.find(FIELD).get_attribute("value") == "new text"
    browser.click("#viewer button", "Done")
    browser.click("dialog[open] button", "Save")
    wait_until_saved(client, "/left/a.txt", b"new text")
    browser.find("#viewer pre", "new text")
    browser.click('#viewer [aria-label="Next file"]')
    browser.find("#viewer-title", "b.txt")
    browser.click("#viewer button", "Edit")
    browser.find(FIELD).send_keys("lost ")
    browser.press(Keys.ESCAPE)
    browser.click("dialog[open] button", "Discard changes")
    browser.find(f"{NAME}:focus", "b.txt")
    assert client.read("/left/b.txt") == b"text"


@pytest.mark.deep
def test_new_text_file_is_created_in_the_editor(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.mkdir("/new", parents=True)
    log_in(browser, cluster, "/new")
    browser.click("#tools button", "New file")
    browser.press(Keys.CONTROL + "a")
    browser.press("plan é.md", Keys.ENTER)
    browser.find(FIELD).send_keys("# Plan", Keys.CONTROL + "s")
    wait_until_saved(client, "/new/plan é.md", b"# Plan")
    assert client.stat("/new/plan é.md").content_type == "text/markdown; charset=utf-8"
    browser.press(Keys.ESCAPE)
    browser.find(f"{NAME}:focus", "plan é.md")
