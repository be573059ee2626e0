"""Share links in a browser, as used by a visitor without a token."""

import io
import os
import zipfile
from pathlib import Path

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import axe_violations

SVG_IMAGE = (
    b'<svg xmlns="http://www.w3.org/2000/svg" width="600" height="300"><rect width="600" height="300" fill="teal"/>'
    b"<script>document.title = 'run'</script></svg>"
)
ODD_NAME = "<b>Ärger<b> & 100% #1?.txt"


@pytest.fixture(scope="module", autouse=True)
def files(client: Client) -> None:
    client.write("/photos/2026/sea.svg", SVG_IMAGE, content_type="image/svg+xml", parents=True)
    client.write(
        "/photos/page.html", b"<script>document.title = 'run'</script><h1>stored</h1>", content_type="text/html"
    )
    client.write(f"/photos/{ODD_NAME}", "Grüße".encode("latin-1"), content_type="text/plain; charset=iso-8859-1")
    client.write("/photos/report.pdf", bytes(3_000_000))


def check_page(browser: Browser, name: str) -> None:
    """Check the page at desktop and phone sizes. Save screenshots in the directory RAFTFS_PICTURES, if it is set."""
    for phone in (False, True):
        for dark in (False, True):
            browser.emulate(dark=dark, phone=phone)
            assert axe_violations(browser) == []
            assert browser.run("return document.documentElement.scrollWidth <= innerWidth")
            if folder := os.environ.get("RAFTFS_PICTURES"):
                browser.save_screenshot(
                    Path(folder) / f"{name}-{'phone' if phone else 'desk'}-{'dark' if dark else 'light'}.png"
                )
    browser.emulate()


def test_shared_directory_is_browsed_previewed_and_downloaded(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    browser.open(client.shares.create("/photos"))
    assert browser.texts("li bdi") == ["2026", ODD_NAME, "page.html", "report.pdf"]
    check_page(browser, "directory")
    browser.click("li a", "2026")
    browser.click("li a", "sea.svg")
    browser.wait("the picture", lambda: browser.run("return document.querySelector('img').naturalWidth") == 600)
    assert browser.texts("h1") == ["photos2026sea.svg"], "with slashes from the style"
    check_page(browser, "picture")
    browser.click("a", "Download")
    assert browser.take_download() == SVG_IMAGE
    browser.click("h1 a", "photos")
    browser.click("li a", ODD_NAME)
    assert browser.texts("pre") == ["Grüße"]
    browser.click("h1 a", "photos")
    browser.click(".button", "ZIP")
    with zipfile.ZipFile(io.BytesIO(browser.take_download())) as archive:
        assert f"photos/{ODD_NAME}" in archive.namelist()
    browser.click("li a", "page.html")
    assert "<script>" in browser.texts("pre")[0]
    browser.open(browser.chrome.current_url + "?view")
    assert browser.texts("h1") == ["stored"]
    assert browser.chrome.title != "run"
    assert browser.run("return origin") == "null", "it is not sandboxed"
    assert all("sandboxed" in error for error in browser.console_errors())


@pytest.mark.deep
def test_password_is_requested_only_once(browser: Browser, client: Client) -> None:
    link = client.shares.create("/photos", password="sesame")
    browser.open(f"{link}/report.pdf")
    check_page(browser, "password")
    browser.find("input").send_keys("open", Keys.ENTER)
    browser.find("p", "The password is incorrect")
    browser.find("input").send_keys("sesame", Keys.ENTER)
    browser.find("h1", "report.pdf")
    browser.open(link)
    assert len(browser.texts("li bdi")) == 4
    client.shares.delete(link)
    browser.open(link)
    browser.find("h1", "Not found")
    check_page(browser, "nothing")
