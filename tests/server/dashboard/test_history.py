"""The dashboard's Trash and History views, previews and diffs of old versions, authors, and undo."""

import asyncio
import io
import json
import random
import time

import pytest
from PIL import Image
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.select import Select

from raftfs import AsyncClient, connect
from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, axe_violations, log_in, run_action, show_details, wait_for_events
from tests.support.clusters import wait_until
from tests.support.pruning import NO_PERIODIC_PRUNING, prune_old_versions

DELETED = ".deleted li"
NOTE = "#version .diff-note"

NODE_OPTIONS = NO_PERIODIC_PRUNING


def deleted_names(browser: Browser) -> list[str]:
    return browser.texts(f"{DELETED} div > :first-child")


def test_trash_restores_a_folder_that_was_deleted_file_by_file(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    files = ["/album/trip/a", "/album/trip/day/b"]
    written = [client.write(path, b"image", parents=True) for path in files]

    def delete() -> None:
        for path in (*files, "/album/trip/day", "/album/trip"):
            client.remove(path, recursive=True)
        browser.find('[aria-label="Restore trip"]')

    log_in(browser, cluster, "/album")
    browser.click("#about")
    browser.click("#panel a", "Deleted items")
    browser.find(".invite h3", "Trash is empty")
    wait_for_events(browser)
    delete()
    browser.click('[aria-label="Restore trip"]')
    browser.find(".invite h3", "Trash is empty")
    assert all(map(client.exists, files))

    delete()
    browser.click('[aria-label="Select all"]')
    browser.click("main .main", "Restore 4 items")
    browser.find(".invite h3", "Trash is empty")
    assert all(map(client.exists, files))

    delete()
    client.history.delete(files[1], written[1].revision)
    browser.click('[aria-label="Restore day"]')
    browser.find(".notice", "all of its files")
    browser.click('[aria-label="Restore trip"]')
    browser.find(".notice", "raftfs trash restore /album/trip --revision")
    assert not client.exists("/album/trip")


def test_trash_lists_deleted_entries_and_restores_them(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for path in ("/desk/plan <b>.txt", "/desk/letters/a.txt", "/desk/letters/old/b.txt", "/elsewhere.txt"):
        client.write(path, path.encode(), parents=True)
    client.remove("/desk/letters/old/b.txt")
    client.remove("/desk/plan <b>.txt")
    client.remove("/desk/letters", recursive=True)
    client.remove("/elsewhere.txt")
    log_in(browser, cluster, "/desk")
    browser.click("#about")
    browser.click("#panel a", "Deleted items")
    browser.find(DELETED, "from /desk/letters/old")
    assert deleted_names(browser) == ["letters", "plan <b>.txt", "b.txt"]
    for dark, phone in ((True, True), (False, False)):
        browser.emulate(dark=dark, phone=phone)
        assert axe_violations(browser) == []
    browser.click('[aria-label="Download plan <b>.txt"]')
    assert browser.take_download() == b"/desk/plan <b>.txt"

    browser.click('[aria-label="Select all"]')
    browser.click("main .main", "Restore 3 items")
    browser.find(".notice", "Restored 3 items")
    browser.find(".invite h3", "Trash is empty")
    assert client.read("/desk/letters/a.txt") == b"/desk/letters/a.txt"
    assert client.read("/desk/letters/old/b.txt") == b"/desk/letters/old/b.txt"
    browser.click(".notice button", "Undo")
    browser.find(DELETED, "plan <b>.txt")
    assert not client.exists("/desk/letters")
    browser.click('[aria-label="Restore plan <b>.txt"]')
    browser.wait_gone(DELETED, "plan <b>.txt")
    assert client.read("/desk/plan <b>.txt") == b"/desk/plan <b>.txt"

    wait_for_events(browser)
    client.write("/desk/deep/by others.txt", b"x", parents=True)
    client.remove("/desk/deep/by others.txt")
    browser.find(DELETED, "by others.txt")
    browser.click(".place a", "Files")
    browser.find(DELETED, "elsewhere.txt")


def test_undo_of_a_restore_asks_before_it_deletes_new_files(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    for data in (b"older", b"newer"):
        client.write("/twice/team/plan", data, parents=True)
        client.remove("/twice/team", recursive=True)
    log_in(browser, cluster, "/twice")
    browser.click("#about")
    browser.click("#panel a", "Deleted items")
    browser.click('[aria-label="Select all"]')
    browser.click("main .main", "Restore 2 items")
    browser.click("dialog[open] button", "Cancel")  # the older folder finds its path taken
    browser.find(".notice", "Restored")
    assert client.read("/twice/team/plan") == b"newer"

    client.write("/twice/team/added", b"by another")
    browser.click(".notice button", "Undo")
    browser.click("dialog[open] button", "Keep folder")
    browser.wait_gone("dialog[open]")
    assert client.read("/twice/team/added") == b"by another"


@pytest.mark.deep
def test_undo_reverts_one_step_at_a_time(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    """The second Ctrl+Z undoes the preceding step, not the first undo."""
    for name in ("a", "b"):
        client.write(f"/steps/{name}", b"x", parents=True)
    log_in(browser, cluster, "/steps")
    for name in ("a", "b"):
        run_action(browser, name, "Rename")
        browser.press(f"{name}{name}", Keys.ENTER)
        browser.wait_gone("dialog[open]")
    run_action(browser, "bb", "Delete")
    browser.find(".notice", "Deleted bb")
    browser.press(Keys.CONTROL + "z")
    wait_until("the file", lambda: client.exists("/steps/bb"))
    browser.find(".notice", "Restored")
    browser.press(Keys.CONTROL + "z")
    wait_until("the old names", lambda: [entry.name for entry in client.list("/steps")] == ["a", "b"])


@pytest.mark.deep
def test_undo_of_a_rename_into_a_directory_moves_only_the_file(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/filing/archive/old.txt", b"old", parents=True)
    client.write("/filing/report", b"report")
    log_in(browser, cluster, "/filing")
    run_action(browser, "report", "Rename")
    browser.press("archive/", Keys.ENTER)
    browser.wait_gone("dialog[open]")
    browser.find(".notice", "Moved report")
    assert client.read("/filing/archive/report") == b"report"
    browser.press(Keys.CONTROL + "z")
    wait_until("the old name", lambda: client.exists("/filing/report"))
    assert client.read("/filing/report") == b"report"
    assert [entry.name for entry in client.list("/filing/archive")] == ["old.txt"]


@pytest.mark.deep
def test_directory_is_browsed_and_restored_as_of_an_earlier_time(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/was/plan.txt", b"first", parents=True)
    client.write("/was/letters/a.txt", b"a letter", parents=True)
    time.sleep(1.1)  # the page's time field has a resolution of one second
    then = time.strftime("%Y-%m-%dT%H:%M:%S")
    time.sleep(1.1)
    client.write("/was/plan.txt", b"second")
    client.remove("/was/letters", recursive=True)
    log_in(browser, cluster, "/was")
    browser.click("#about")
    browser.click("#panel a", "Folder history")
    browser.find(".invite button", "Yesterday")
    assert axe_violations(browser) == []
    browser.run(f"document.querySelector('[type=datetime-local]').value = '{then}'")
    browser.click("main button", "Show")
    browser.click(".versions a", "letters")
    browser.click('[aria-label="Download a.txt"]')
    assert browser.take_download() == b"a letter"
    browser.chrome.back()
    browser.click('[aria-label="Download plan.txt"]')
    assert browser.take_download() == b"first"
    assert axe_violations(browser) == []
    browser.click('[aria-label="Restore plan.txt"]')
    browser.find(".notice", "Replaced /was/plan.txt")
    assert client.read("/was/plan.txt") == b"first"
    browser.click(".notice button", "Undo")
    wait_until("the newer one", lambda: client.read("/was/plan.txt") == b"second")


@pytest.mark.deep
def test_folder_with_a_pruned_file_is_shown_and_restored(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    async def prune() -> None:
        async with AsyncClient._from_options(client.options) as fs:
            await prune_old_versions(fs, "/gaps/logs/sub/busy", "/gaps/logs/tmp/only")

    for path in ("/gaps/logs/a", "/gaps/logs/sub/busy", "/gaps/logs/sub/z", "/gaps/logs/tmp/only"):
        revision = client.write(path, b"old", parents=True).revision
    client.write("/gaps/logs/sub/busy", b"new")
    client.write("/gaps/logs/tmp/only", b"new")
    asyncio.run(prune())
    client.remove("/gaps/logs", recursive=True)
    log_in(browser, cluster, "/gaps")
    browser.run(f"location.hash = '#past/{revision}/gaps/logs/sub'")
    browser.find(".versions li", "no longer in the history")
    browser.run(f"location.hash = '#past/{revision}/gaps'")
    browser.click('[aria-label="Restore logs"]')
    browser.find(".notice", "no longer has that version: /gaps/logs/sub/busy")
    assert [one.name for one in client.list("/gaps/logs", recursive=True)] == ["a", "sub", "z"]


@pytest.mark.deep
def test_object_lock_is_shown_and_its_rejections_are_explained(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.mkdir("/records/vault", parents=True)
    client.admin.retention.enable("/records/vault", "governance", days=30)
    client.admin.retention.hold(client.write("/records/vault/ledger", b"1").path, True)
    log_in(browser, cluster, "/records/vault")
    show_details(browser, "ledger")
    assert ", legal hold" in browser.find("#panel .versions li", "Locked: governance mode until").text
    log_in(browser, cluster, "/records")
    browser.find(f"{ROW} .name a", "vault").send_keys(Keys.DELETE)
    browser.find(".notice", "/records/vault cannot be deleted while it has locked versions")
    browser.find(f"{ROW} .name a", "vault").send_keys(Keys.F2)
    browser.press("other", Keys.ENTER)
    browser.find("body", "/records/vault cannot be moved, because it is or contains a directory with object lock")


def preview_version(browser: Browser, name: str, number: int) -> None:
    """Open the version with this number, counting from the newest."""
    run_action(browser, name, "History")
    browser.click(f"#versions li:nth-child({number}) button", "Preview")


def diff_rows(browser: Browser) -> list[list[str]]:
    rows: list[list[str]] = browser.run(
        "return [...document.querySelectorAll('.diff tr')].map(row => [...row.cells].map(cell => cell.textContent))"
    )
    return rows


@pytest.mark.deep
def test_old_version_is_previewed_and_compared(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    middle = "".join(f"line {number}\n" for number in range(2, 12))
    client.write("/drafts/draft.txt", f"costs 10 €\n{middle}".encode(), parents=True)
    client.rename("/drafts/draft.txt", "/drafts/plan.txt")
    client.write("/drafts/plan.txt", f"costs 25 €\n{middle}<b>end\n".encode())
    client.write("/drafts/plan.txt", f"costs 25 €\n{middle}<b>end".replace("\n", "\r\n").encode("utf-16"))
    log_in(browser, cluster, "/drafts")
    preview_version(browser, "plan.txt", 2)
    browser.find("#version pre", "costs 25 €")
    browser.click("#version button", "Compare with previous")
    browser.find(NOTE, "2 lines added, 1 removed")
    assert diff_rows(browser) == [
        ["1", "", "\N{MINUS SIGN}", "costs 10 €"],
        ["", "1", "+", "costs 25 €"],
        *([str(number), str(number), "", f"line {number}"] for number in (2, 3, 4)),
        ["4 unchanged lines"],
        *([str(number), str(number), "", f"line {number}"] for number in (9, 10, 11)),
        ["", "12", "+", "<b>end"],
    ]
    assert browser.texts(".diff mark") == ["10", "25"]
    assert axe_violations(browser) == []
    browser.click("#version button", "Compare with current")
    browser.find(NOTE, "The text is the same")
    assert browser.texts(NOTE)[2:] == [
        "The encoding changed from UTF-8 to UTF-16LE with BOM.",
        "Line endings changed from LF to CRLF.",
        "The final newline was removed.",
    ]
    browser.press(Keys.ESCAPE)
    browser.wait_gone("#version")
    browser.click("#versions li:last-child button", "Preview")
    browser.find("#version pre", "costs 10 €")
    browser.click("#version button", "Compare with previous")
    browser.find(NOTE, "no earlier version")


@pytest.mark.deep
def test_deleted_files_are_previewed_and_compared(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    image = io.BytesIO()
    Image.new("RGB", (7, 5)).save(image, "png")
    files = {
        "image.png": (b"\0", image.getvalue(), "Binary files cannot be compared"),
        "huge.log": (b"x" * (2**20 + 1), b"x", "too large to compare here"),
        "same.txt": (b"x", b"x", "identical"),
        "rewritten.txt": (b"a\n" * 2600, b"b\n" * 2600, "too many changes"),
        "koi8.txt": ("да".encode("koi8-r"), "нет".encode("koi8-r"), "not valid UTF-8"),
    }
    for name, (old, new, _) in files.items():
        client.write(f"/gone/{name}", old, parents=True)
        client.write(f"/gone/{name}", new)
        client.remove(f"/gone/{name}")
    log_in(browser, cluster, "deleted/gone")
    for name, (_, _, message) in files.items():
        browser.press(Keys.ESCAPE)
        browser.wait_gone("#version")
        browser.click(".deleted button", name)
        if name == "image.png":
            browser.wait(
                "the image", lambda: browser.run("return document.querySelector('#version img')?.naturalWidth")
            )
        browser.click("#version button", "Compare with previous")
        browser.find(NOTE, message)
        if name == "rewritten.txt":
            assert browser.run("return document.querySelector('.diff').rows.length") == 5000
    Select(browser.find("#version select")).select_by_value("koi8-r")
    browser.find(".diff .added", "нет")
    browser.click("#version button", "Compare with current")
    browser.find(NOTE, "no current version")


def common_subsequence_length(one: str, other: str) -> int:
    lengths = [0] * (len(other) + 1)
    for letter in one:
        last = lengths.copy()
        for i, candidate in enumerate(other):
            lengths[i + 1] = last[i] + 1 if letter == candidate else max(last[i + 1], lengths[i])
    return lengths[-1]


def test_diff_is_correct_and_minimal(browser: Browser, cluster: LocalCluster) -> None:
    generator = random.Random(1)
    pairs = [["".join(generator.choices("abc", k=generator.randrange(12))) for _ in range(2)] for _ in range(1000)]
    log_in(browser, cluster)
    scripts = browser.run(
        f"return import('./ui/history/line_diff.js').then(({{diffLines}}) => {json.dumps(pairs)}"
        ".map(([before, after]) => diffLines([...before], [...after]).script))"
    )
    for (before, after), script in zip(pairs, scripts, strict=True):
        kept_before, kept_after = (
            [line for line, sign in zip(lines, script.replace(absent, ""), strict=True) if sign == " "]
            for lines, absent in ((before, "+"), (after, "-"))
        )
        assert kept_before == kept_after
        assert len(kept_before) == common_subsequence_length(before, after)


@pytest.mark.deep
def test_authors_are_shown_except_on_share_links(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/team/plan.txt", b"first", parents=True)
    client.write("/team/old.txt", b"old")
    with connect(cluster.url, token=client.admin.tokens.create("nightly-job", ["writer:/team"])) as job:
        job.write("/team/plan.txt", b"second")
        job.remove("/team/old.txt")
    log_in(browser, cluster, "/team")
    show_details(browser, "plan.txt")
    browser.find("#panel .facts", "Last changed by\nnightly-job")
    assert browser.texts("#panel .versions .author") == ["nightly-job", "root token", "nightly-job"]
    browser.open(f"{cluster.url}/#deleted/team")
    browser.find(".deleted li", "by nightly-job")
    browser.open(f"{cluster.url}/#cluster")
    browser.find("#events li", "/team/old.txt by nightly-job")
    browser.open(client.shares.create("/team"))
    assert "nightly-job" not in browser.chrome.page_source
    browser.click("li a", "plan.txt")
    browser.find("h1", "plan.txt")
    assert "nightly-job" not in browser.chrome.page_source
