"""An undo reverses exactly what was done, and asks if anything has changed since. Restores and new names."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.models.lifecycle import LifecycleRule
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, axe_violations, log_in, row, run_action, wait_for_dialog_to_close
from tests.support.clusters import wait_until

BUTTON = "dialog[open] button"

DELAY_NEXT_WRITE = """
const send = fetch;
window.fetch = (target, options) => {
  if (options.method !== "POST") return send(target, options);
  window.fetch = send;
  return new Promise(resolve => { window.release = () => resolve(send(target, options)); });
};
"""


@contextmanager
def just_before_write(browser: Browser, start: Callable[[], None]) -> Iterator[None]:
    """Run the block after everything that the page reads for an action, and before the server gets its write."""
    browser.run(DELAY_NEXT_WRITE)
    start()
    browser.wait("the write", lambda: browser.run("return Boolean(window.release)"))
    yield
    browser.run("release(); delete window.release")


def read_tree(client: Client, top: str) -> dict[str, bytes | None]:
    entries = client.list(top, recursive=True)
    return {one.path: client.read(one.path) if one.type == "file" else None for one in entries}


def undo(browser: Browser) -> None:
    browser.press(Keys.CONTROL + "z")


def enter_name(browser: Browser, name: str) -> None:
    field = browser.find("dialog[open] input")
    field.clear()
    field.send_keys(name, Keys.ENTER)


def act(browser: Browser, name: str, action: str, text: str, notice: str) -> None:
    browser.click(f"{row(name)} .size")
    browser.click(f'#selection [aria-label="{action}"]')
    enter_name(browser, text)
    wait_for_dialog_to_close(browser)
    browser.find(".notice", notice)


def create_folder(browser: Browser, name: str) -> None:
    browser.click("#make-directory")
    enter_name(browser, name)
    wait_for_dialog_to_close(browser)


def go_to(browser: Browser, address: str) -> None:
    browser.run(f"location.hash = {address!r}")


def double_click(browser: Browser, css: str) -> None:
    ActionChains(browser.chrome, duration=0).double_click(browser.find(css)).perform()


@pytest.mark.parametrize(
    "action", ["restore", *(pytest.param(one, marks=pytest.mark.deep) for one in ("create", "copy", "move"))]
)
def test_undo_asks_about_a_file_that_arrives_at_the_last_moment(
    browser: Browser, cluster: LocalCluster, client: Client, action: str
) -> None:
    top = f"/late-{action}"
    client.write(f"{top}/old/plan", b"plan", parents=True)
    client.mkdir(f"{top}/in")
    folder = f"{top}/in/old"
    if action == "restore":
        client.copy(f"{top}/old", folder)
        client.remove(folder, recursive=True)
    before = read_tree(client, top)
    log_in(browser, cluster, top)
    if action == "restore":
        go_to(browser, f"deleted{top}")
        browser.click('[aria-label="Restore old"]')
        browser.find(".notice", "Restored")
    elif action == "create":
        create_folder(browser, "in/old")
    else:
        act(browser, "old", action.title(), f"{top}/in", "old")
    go_to(browser, "/")
    browser.find(row(top[1:]))

    with just_before_write(browser, lambda: undo(browser)):
        client.write(f"{folder}/theirs", b"work")
    browser.find("dialog[open] h2", "old has changed")
    assert browser.texts(".going li") == [f"{folder}/theirs"]
    assert axe_violations(browser) == []
    with just_before_write(browser, lambda: browser.click(f"{BUTTON}:not(.main)")):
        client.write(f"{folder}/unseen", b"more work")
    browser.find(".going li", "unseen")
    assert client.read(f"{folder}/unseen") == b"more work"
    browser.click(f"{BUTTON}:not(.main)")
    browser.find(".notice", "Undid the change")
    moved_along = {f"{top}/old/theirs": b"work", f"{top}/old/unseen": b"more work"} if action == "move" else {}
    assert read_tree(client, top) == before | moved_along


def test_series_of_changes_is_undone_without_a_question(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    written = client.write("/series/report", b"report", parents=True)
    log_in(browser, cluster, "/series")
    create_folder(browser, "archive")
    act(browser, "report", "Rename", "archive/", "Moved report")
    act(browser, "archive", "Copy", "/series", "Copied")
    browser.find("#files-note", "2 items")
    browser.click("#select-all")
    browser.click("#selection button", "Delete")
    browser.find(".notice", "Deleted 2 items")
    browser.press(Keys.CONTROL + "zzzz")
    browser.find(".notice", "Undid the change to 3 items")
    assert read_tree(client, "/series") == {"/series/report": b"report"}
    assert client.stat("/series/report").revision == written.revision


@pytest.mark.deep
def test_undo_of_a_move_leaves_other_files_where_they_are(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    for name in ("gone", "replaced", "taken", "untouched"):
        client.write(f"/moves/from/{name}", b"mine", parents=True)
    client.mkdir("/moves/to")
    log_in(browser, cluster, "/moves/from")
    browser.find("#files-note", "4 items")
    browser.click("#select-all")
    browser.click("#selection button", "Move")
    enter_name(browser, "/moves/to")
    wait_for_dialog_to_close(browser)
    client.remove("/moves/to/gone")
    client.write("/moves/to/replaced", b"theirs")
    client.write("/moves/from/taken", b"theirs")
    browser.click(".notice button", "Undo")
    browser.click(BUTTON, "Keep file")
    browser.click(BUTTON, "Keep both")
    browser.find(".notice", "later move or deletion: /moves/to/gone")
    browser.find(".notice", "Undid the change to 2 items")
    assert read_tree(client, "/moves") == {
        "/moves/from": None,
        "/moves/from/taken": b"theirs",
        "/moves/from/taken (restored)": b"mine",
        "/moves/from/untouched": b"mine",
        "/moves/to": None,
        "/moves/to/replaced": b"theirs",
    }


@pytest.mark.deep
def test_undo_of_a_deletion_does_not_restore_a_later_file(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    for name in ("a", "b"):
        client.write(f"/again/{name}", b"mine", parents=True)
    before = read_tree(client, "/again")
    log_in(browser, cluster, "/again")
    browser.find("#files-note", "2 items")
    browser.click("#select-all")
    browser.click("#selection button", "Delete")
    browser.find(".notice", "Deleted 2 items")
    with just_before_write(browser, lambda: undo(browser)):
        client.write("/again/b", b"theirs", if_absent=True)
        client.remove("/again/b")
    browser.find(".notice", "Restored 2 items")
    assert read_tree(client, "/again") == before


@pytest.mark.deep
def test_undo_of_a_restore_removes_the_parents_that_it_created(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    for name in ("a", "b"):
        revision = client.write(f"/nested/year/month/{name}", b"x", parents=True).revision
    client.remove("/nested/year", recursive=True)
    log_in(browser, cluster, f"past/{revision}/nested/year/month")
    browser.click('[aria-label="Restore a"]')
    browser.find(".notice", "Restored")
    browser.click('[aria-label="Restore b"]')
    browser.find(".notice", "Restored 2 items")
    undo(browser)
    wait_until("the undo", lambda: not client.exists("/nested/year"))


@pytest.mark.deep
def test_undo_of_a_save_asks_about_a_later_version(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/saved/a.txt", b"first", parents=True)
    log_in(browser, cluster, "/saved/a.txt")
    browser.click("#viewer button", "Edit")
    browser.find("#viewer textarea").send_keys("+")
    browser.click("#viewer .main", "Save")
    with just_before_write(browser, lambda: browser.click(".notice button", "Undo")):
        client.write("/saved/a.txt", b"theirs")
    browser.find("dialog[open] h2", "a.txt has changed")
    assert client.read("/saved/a.txt") == b"theirs"
    browser.click(BUTTON, "Replace")
    browser.find(".notice", "Undid the change")
    assert client.read("/saved/a.txt") == b"first"


@pytest.mark.deep
def test_restore_of_a_bucket_and_its_undo_keep_the_settings(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    def settings() -> tuple[object, ...]:
        rules = client.admin.lifecycle.show("/shop").rules
        return client.admin.quotas.show("/shop").files_max, rules, client.stat("/shop").created_ms

    client.buckets.create("shop")
    client.write("/shop/a", b"a")
    client.admin.quotas.set("/shop", files_max=5)
    client.admin.lifecycle.set("/shop", [LifecycleRule(id="old", expire_s=10**6)])
    before = settings()
    snapshot = client.snapshots.create("stock")
    client.remove("/shop/a")
    log_in(browser, cluster, f"past/{snapshot.revision}/")
    browser.click('[aria-label="Restore shop"]')
    browser.find(".notice", "Replaced /shop")
    assert (client.exists("/shop/a"), settings()) == (True, before)
    undo(browser)
    browser.find(".notice", "Undid the change")
    assert (client.exists("/shop/a"), settings()) == (False, before)


def test_trash_lists_each_deletion_and_a_double_click_acts_once(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    for data in (b"1", b"22"):
        client.write("/reused/f", data, parents=True)
        client.remove("/reused/f")
    client.write("/reused/f", b"current")
    log_in(browser, cluster, "deleted/reused")
    browser.find(".deleted li:nth-child(2)", "1 B")
    browser.find(".deleted li:nth-child(1)", "2 B")
    double_click(browser, '[aria-label="Restore f"]')
    browser.click(BUTTON, "Keep both")
    browser.find(".notice", "Restored /reused/f (restored)")
    assert not browser.find_all("dialog[open]")

    go_to(browser, "/reused")
    run_action(browser, "f (restored)", "Delete")
    browser.find(".notice", "Deleted f (restored)")
    double_click(browser, ".notice:last-child button")
    browser.find(row("f (restored)"))
    browser.find(".notice button", "Undo")  # that of the restore
    assert read_tree(client, "/reused") == {"/reused/f": b"current", "/reused/f (restored)": b"22"}


def test_history_links_to_the_paths_before_a_rename(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for data in (b"1", b"22"):
        client.write("/drafts/a", data, parents=True)
    client.rename("/drafts", "/final")
    client.rename("/final/a", "/final/b")
    log_in(browser, cluster, "/final")
    run_action(browser, "b", "History")
    browser.click("#versions button", "/final/a")
    browser.click("#versions button", "/drafts/a")
    browser.find("#history-title", "/drafts/a")
    browser.find("#versions li:nth-child(2)", "1 B")
    assert axe_violations(browser) == []


@pytest.mark.parametrize("tool", ["#make-directory", pytest.param("#make-text", marks=pytest.mark.deep)])
def test_new_name_must_be_free_and_stay_in_the_folder(
    browser: Browser, cluster: LocalCluster, client: Client, tool: str
) -> None:
    client.mkdir("/names/here/taken", parents=True, exist_ok=True)
    revision = client.revision()
    log_in(browser, cluster, "/names/here")
    browser.find(ROW, "taken")
    browser.click(tool)
    for name, problem in {".": "'.'", "..": "'..'", "../x": "../x", "taken": "/names/here/taken"}.items():
        enter_name(browser, name)
        browser.find("dialog[open] .problem", problem)
    assert client.revision() == revision
