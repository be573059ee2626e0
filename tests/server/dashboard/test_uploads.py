"""Uploads from the dashboard: batches, existing files, and interruptions."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import axe_violations, choose_files, choose_folder, count_requests, log_in
from tests.support.clusters import wait_until
from tests.support.http_requests import send

MIB = 1024 * 1024

# A throttled upload would not do: on a busy machine, it can finish before the test interrupts it.
STALL_AFTER_8_MIB = """
const send = XMLHttpRequest.prototype.send;
XMLHttpRequest.prototype.send = function (body) {
  XMLHttpRequest.prototype.send = () => { window.isStalled = true; };
  send.call(this, body.slice(0, 8 * 1024 * 1024));
};"""
COUNT_UPLOADED_BYTES = """
const send = XMLHttpRequest.prototype.send;
window.uploadedBytes = 0;
XMLHttpRequest.prototype.send = function (body) {
  window.uploadedBytes += body.size;
  send.call(this, body);
};"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A directory of 250 small files with unusual names, some of them empty, and one file too large for a batch."""
    folder = tmp_path / "papers"
    (folder / "old").mkdir(parents=True)
    for number in range(250):
        (folder / ("old" if number % 2 else ".") / f"{number:03} é&<b>.txt").write_bytes(b"%d" % number * (number % 5))
    (folder / "long.bin").write_bytes(random.randbytes(MIB))
    return folder


@pytest.fixture
def slow(browser: Browser) -> Iterator[None]:
    browser.throttle_uploads(2 * MIB)
    yield
    browser.throttle_uploads(None)


def download_tree(client: Client, folder: Path) -> dict[str, bytes]:
    client.get_tree(f"/{folder.name}", folder.with_name("back"))
    return read_tree(folder.with_name("back"))


def read_tree(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def warns_before_leaving(browser: Browser) -> bool:
    return bool(browser.run("return !dispatchEvent(new Event('beforeunload', {cancelable: true}))"))


@pytest.mark.deep
def test_small_files_are_batched_and_replace_nothing_without_confirmation(
    browser: Browser, cluster: LocalCluster, client: Client, folder: Path
) -> None:
    log_in(browser, cluster)
    browser.drop("#files", folder)
    browser.find("#uploads h2", "251 files uploaded")
    assert download_tree(client, folder) == read_tree(folder)
    assert client.stat("/papers/000 é&<b>.txt").content_type == "text/plain; charset=utf-8"
    assert count_requests(browser, "v1/transactions") < 10, "each went alone"
    assert count_requests(browser, "v1/uploads") < 10
    browser.wait_gone("#uploads h2", "uploaded")

    (folder / "000 é&<b>.txt").write_text("changed")
    (folder / "added.txt").write_text("is not there yet")
    browser.drop("#files", folder)
    browser.find("#uploads h2", "251 files already exist")
    assert client.read("/papers/added.txt") == b"is not there yet"
    assert client.read("/papers/000 é&<b>.txt") == b""
    browser.find("#uploads p", "more")
    for dark, phone in ((True, True), (False, False)):
        browser.emulate(dark=dark, phone=phone)
        assert axe_violations(browser) == []
    assert warns_before_leaving(browser)
    browser.click("#uploads button", "Replace all")
    browser.find("#uploads h2", "252 files uploaded")
    assert download_tree(client, folder) == read_tree(folder)
    assert not warns_before_leaving(browser)


@pytest.mark.deep
def test_directory_is_uploaded_from_the_file_picker(
    browser: Browser, cluster: LocalCluster, client: Client, folder: Path
) -> None:
    client.write("/chosen/papers/long.bin", b"is there already", parents=True)
    log_in(browser, cluster, "/chosen")
    browser.click("#pick")
    assert browser.texts("#pick-menu button") == ["Files…", "Folder…"]
    assert axe_violations(browser) == []
    assert browser.focused_label() == "Files…"
    browser.press(Keys.ARROW_DOWN)
    assert browser.focused_label() == "Folder…"
    browser.press(Keys.ESCAPE)
    choose_folder(browser, folder)
    browser.click("#uploads button", "Replace")
    browser.find("#uploads h2", "251 files uploaded")
    client.get_tree("/chosen/papers", folder.with_name("back"))
    assert read_tree(folder.with_name("back")) == read_tree(folder)


@pytest.mark.deep
def test_dropped_empty_directories_are_created(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    """They go into the directory that was open at the drop, even if the user navigates away in the meantime."""
    (tmp_path / "plan" / "2026 <b>" / "later").mkdir(parents=True)
    (tmp_path / "plan" / "now.txt").write_text("x")
    client.mkdir("/dropped")
    log_in(browser, cluster, "/dropped")
    browser.drop("#files", tmp_path / "plan")
    browser.run("location.hash = '#/'")
    wait_until("the folders", lambda: client.exists("/dropped/plan/2026 <b>/later"))
    wait_until("the file", lambda: client.exists("/dropped/plan/now.txt"))
    assert not client.exists("/plan")


@pytest.mark.deep
def test_failed_upload_does_not_block_the_others(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    client.mkdir("/mixed/1.txt", parents=True)
    for number in range(5):
        (tmp_path / f"{number}.txt").write_text("x")
    log_in(browser, cluster, "/mixed")
    choose_files(browser, *tmp_path.glob("*.txt"))
    browser.find("#uploads li.bad", "is a directory")
    browser.find("#uploads h2", "1 file failed to upload")
    assert [entry.type for entry in client.list("/mixed")] == ["file", "directory", "file", "file", "file"]
    browser.click("#uploads li button", "Cancel")
    browser.wait_gone("#uploads li")


def test_interrupted_upload_can_be_resumed_after_a_reload(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    video, other = tmp_path / "film.mkv", tmp_path / "other.mkv"
    video.write_bytes(random.randbytes(24 * MIB))
    other.write_bytes(b"another one")
    log_in(browser, cluster)
    browser.run(STALL_AFTER_8_MIB)
    choose_files(browser, video)
    browser.wait("the upload to stall", lambda: browser.run("return window.isStalled"))
    assert warns_before_leaving(browser)
    log_in(browser, cluster)
    browser.find("#uploads li", "interrupted at")
    assert axe_violations(browser) == []
    assert not warns_before_leaving(browser)
    chooser = browser.find_all('#uploads [aria-label="Choose /film.mkv again"]')[0]
    chooser.send_keys(str(other))
    browser.find("#uploads li", "other.mkv is a different file")
    browser.run(COUNT_UPLOADED_BYTES)
    chooser.send_keys(str(video))
    wait_until("the film", lambda: client.exists("/film.mkv"))
    assert browser.run("return window.uploadedBytes") == 16 * MIB
    assert client.read("/film.mkv") == video.read_bytes()
    browser.wait_gone("#uploads li")


@pytest.mark.deep
def test_cancel_all_aborts_and_deletes_every_upload(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path, slow: None
) -> None:
    for number in range(5):
        (tmp_path / f"cancelled-{number}").write_bytes(random.randbytes(8 * MIB))
    log_in(browser, cluster)
    choose_files(browser, *tmp_path.glob("cancelled-*"))
    browser.wait("three at once", lambda: len(browser.find_all("#uploads li progress")) == 3)
    assert cluster.token is not None
    identity = {"Authorization": f"Bearer {cluster.token.read_text().strip()}"}

    def stored_uploads() -> list[object]:
        return list(send(cluster.url, "GET", "/v1/uploads", headers=identity).json["uploads"])

    wait_until("the store to know them", lambda: len(stored_uploads()) >= 3)
    browser.click("#uploads button", "Cancel all")
    browser.wait_gone("#uploads li")
    wait_until("the store to forget them", lambda: not stored_uploads())
    log_in(browser, cluster)
    assert not browser.find_all("#uploads li")
    assert not [entry for entry in client.list("/") if entry.name.startswith("cancelled")]


@pytest.mark.deep
def test_uploads_resume_after_signing_in_again(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    files = {"small": b"small", "large": random.randbytes(MIB)}
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
    client.mkdir("/expiring")
    log_in(browser, cluster, "/expiring")
    browser.run("localStorage['raftfs-token'] = 'raftfs_expired'")
    choose_files(browser, *(tmp_path / name for name in files))
    browser.wait("the batch's rejection", lambda: count_requests(browser, "v1/transactions"))
    browser.find("#uploads li", "waiting for you to sign in")
    assert warns_before_leaving(browser), "single sign-on would leave the page"
    assert cluster.token is not None
    browser.find("#token").send_keys(cluster.token.read_text().strip(), Keys.ENTER)
    browser.find("#uploads h2", "2 files uploaded")
    assert {name: client.read(f"/expiring/{name}") for name in files} == files
