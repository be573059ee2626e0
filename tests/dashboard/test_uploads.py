"""Uploads from the dashboard: batches, existing files, and interruptions."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.dashboard.browser import Browser
from tests.dashboard.helpers import browser, choose, choose_folder, client, cluster, log_in, requests, violations
from tests.support.clusters import wait_until
from tests.support.http_requests import ask

__all__ = ["browser", "client", "cluster"]  # fixtures

MIB = 1024 * 1024


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A directory of 250 small files with unusual names, some of them empty, and one file too large for a batch."""
    folder = tmp_path / "papers"
    (folder / "old").mkdir(parents=True)
    for number in range(250):
        (folder / ("old" if number % 2 else ".") / f"{number:03} é&<b>.txt").write_bytes(b"%d" % number * (number % 5))
    (folder / "long.bin").write_bytes(random.randbytes(MIB))
    return folder


def send_at(browser: Browser, bytes_per_s: int) -> None:
    """Limit the browser's upload rate; -1 removes the limit."""
    browser.tell("Network.enable")
    browser.tell(
        "Network.emulateNetworkConditions",
        offline=False,
        latency=0,
        downloadThroughput=-1,
        uploadThroughput=bytes_per_s,
    )


@pytest.fixture
def slow(browser: Browser) -> Iterator[None]:
    send_at(browser, 2 * MIB)
    yield
    send_at(browser, -1)


def contents(client: Client, folder: Path) -> dict[str, bytes]:
    client.get_tree(f"/{folder.name}", folder.with_name("back"))
    return read(folder.with_name("back"))


def read(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def asks_before_leaving(browser: Browser) -> bool:
    return bool(browser.run("return !dispatchEvent(new Event('beforeunload', {cancelable: true}))"))


def test_many_files_go_together_and_replace_nothing_unasked(
    browser: Browser, cluster: LocalCluster, client: Client, folder: Path
) -> None:
    log_in(browser, cluster)
    browser.drop("#files", folder)
    browser.one("#uploads h2", "251 files uploaded")
    assert contents(client, folder) == read(folder)
    assert client.stat("/papers/000 é&<b>.txt").content_type == "text/plain; charset=utf-8"
    assert requests(browser, "v1/transactions") < 10, "each went alone"
    assert requests(browser, "v1/uploads") < 10
    browser.gone("#uploads h2", "uploaded")

    (folder / "000 é&<b>.txt").write_text("changed")
    (folder / "added.txt").write_text("is not there yet")
    browser.drop("#files", folder)
    browser.one("#uploads h2", "251 files already exist")
    assert client.read("/papers/added.txt") == b"is not there yet"
    assert client.read("/papers/000 é&<b>.txt") == b""
    browser.one("#uploads p", "more")
    for dark, phone in ((True, True), (False, False)):
        browser.look(dark=dark, phone=phone)
        assert violations(browser) == []
    assert asks_before_leaving(browser)
    browser.click("#uploads button", "Replace all")
    browser.one("#uploads h2", "252 files uploaded")
    assert contents(client, folder) == read(folder)
    assert not asks_before_leaving(browser)


def test_a_folder_is_chosen(browser: Browser, cluster: LocalCluster, client: Client, folder: Path) -> None:
    client.write("/chosen/papers/long.bin", b"is there already", parents=True)
    log_in(browser, cluster, "/chosen")
    browser.click("#pick")
    assert browser.texts("#pick-menu button") == ["Files…", "Folder…"]
    assert violations(browser) == []
    assert browser.focused() == "Files…"
    browser.press(Keys.ARROW_DOWN)
    assert browser.focused() == "Folder…"
    browser.press(Keys.ESCAPE)
    choose_folder(browser, folder)
    browser.click("#uploads button", "Replace")
    browser.one("#uploads h2", "251 files uploaded")
    client.get_tree("/chosen/papers", folder.with_name("back"))
    assert read(folder.with_name("back")) == read(folder)


def test_empty_folders_are_dropped(browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path) -> None:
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


def test_one_that_cannot_go_holds_up_no_other(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    client.mkdir("/mixed/1.txt", parents=True)
    for number in range(5):
        (tmp_path / f"{number}.txt").write_text("x")
    log_in(browser, cluster, "/mixed")
    choose(browser, *tmp_path.glob("*.txt"))
    browser.one("#uploads li.bad", "is a directory")
    browser.one("#uploads h2", "1 file failed to upload")
    assert [entry.type for entry in client.list("/mixed")] == ["file", "directory", "file", "file", "file"]
    browser.click("#uploads li button", "Cancel")
    browser.gone("#uploads li")


def test_an_upload_that_was_interrupted_is_offered_again(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path, slow: None
) -> None:
    film, other = tmp_path / "film.mkv", tmp_path / "other.mkv"
    film.write_bytes(random.randbytes(24 * MIB))
    other.write_bytes(b"another one")
    log_in(browser, cluster)
    choose(browser, film)
    browser.wait("a part", lambda: float(browser.one("#uploads progress").get_attribute("value") or 0) > 0.2)
    assert asks_before_leaving(browser)
    log_in(browser, cluster)
    browser.one("#uploads li", "interrupted at")
    assert violations(browser) == []
    assert not asks_before_leaving(browser)
    chooser = browser.all('#uploads [aria-label="Choose /film.mkv again"]')[0]
    chooser.send_keys(str(other))
    browser.one("#uploads li", "other.mkv is a different file")
    chooser.send_keys(str(film))
    done = browser.wait("it to go on", lambda: float(browser.one("#uploads li progress").get_attribute("value") or 0))
    assert done > 0.1
    send_at(browser, -1)
    wait_until("the film", lambda: client.exists("/film.mkv"))
    assert client.read("/film.mkv") == film.read_bytes()
    browser.gone("#uploads li")


def test_all_are_cancelled_at_once(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path, slow: None
) -> None:
    for number in range(5):
        (tmp_path / f"cancelled-{number}").write_bytes(random.randbytes(8 * MIB))
    log_in(browser, cluster)
    choose(browser, *tmp_path.glob("cancelled-*"))
    browser.wait("three at once", lambda: len(browser.all("#uploads li progress")) == 3)
    browser.click("#uploads button", "Cancel all")
    browser.gone("#uploads li")
    log_in(browser, cluster)
    assert not browser.all("#uploads li")
    assert cluster.token is not None
    identity = {"Authorization": f"Bearer {cluster.token.read_text().strip()}"}

    def kept() -> list[object]:
        return list(ask(cluster.url, "GET", "/v1/uploads", headers=identity).json["uploads"])

    wait_until("the store to forget them", lambda: not kept())
    assert not [entry for entry in client.list("/") if entry.name.startswith("cancelled")]


def test_nothing_complained(browser: Browser) -> None:
    assert browser.complaints() == []
