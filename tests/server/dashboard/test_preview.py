"""Previews of file contents in the dashboard."""

import struct
import zlib

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import axe_violations, log_in, show_details
from tests.server.dashboard.sample_files import XSS_SCRIPT, silent_wav
from tests.support.clusters import wait_until


def small_png() -> bytes:
    """Return a PNG of 3 by 2 pixels."""

    def chunk(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    pixels = 2 * (b"\0" + 3 * b"\xff\x50\x00")
    head = struct.pack(">IIBBBBB", 3, 2, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", head) + chunk(b"IDAT", zlib.compress(pixels)) + chunk(b"IEND", b"")


def open_preview(browser: Browser, name: str, shown: str) -> None:
    """Open the details of a file, and wait for the preview element ``shown``."""
    show_details(browser, name)
    browser.find(f"#panel .preview {shown}")


def test_previews_show_the_content_and_run_no_scripts(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    evil = f'<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9" onload="{XSS_SCRIPT}"></svg>'
    client.write("/shown/picture.png", small_png(), parents=True)
    client.write("/shown/drawing.svg", evil.encode(), content_type="image/svg+xml")
    client.write("/shown/sound.wav", silent_wav(seconds=600))
    client.write("/shown/page.html", f"<script>{XSS_SCRIPT}</script>".encode())
    client.write("/shown/paper.pdf", f"<script>{XSS_SCRIPT}</script>".encode(), content_type="application/pdf")
    client.write("/shown/old.txt", "Grüße\r\n".encode("cp1252"), content_type="text/plain; charset=windows-1252")
    client.write("/shown/nothing.bin", bytes(100))
    log_in(browser, cluster, "/shown")

    open_preview(browser, "picture.png", "img")
    wait_until("the picture", lambda: browser.run("return document.querySelector('.preview img').naturalWidth") == 3)
    open_preview(browser, "drawing.svg", "img")
    wait_until("the drawing", lambda: browser.run("return document.querySelector('.preview img').naturalWidth") == 9)
    open_preview(browser, "page.html", "pre")
    assert browser.find(".preview pre").text == f"<script>{XSS_SCRIPT}</script>"
    open_preview(browser, "old.txt", "pre")
    assert browser.find(".preview pre").text == "Grüße"
    assert axe_violations(browser) == []
    open_preview(browser, "paper.pdf", "iframe")
    open_preview(browser, "sound.wav", "audio")
    browser.run("const sound = document.querySelector('.preview audio'); sound.muted = true; sound.currentTime = 500")
    at = "const sound = document.querySelector('.preview audio'); return !sound.seeking && sound.currentTime"
    wait_until("a later part of the sound", lambda: browser.run(at) == 500)

    show_details(browser, "nothing.bin")
    browser.wait_gone("#panel .preview")
    assert browser.chrome.title == "raftfs"


def test_stored_html_runs_no_scripts_at_its_own_url(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/evil.html", f"<p>shown</p><script>{XSS_SCRIPT}</script>".encode(), content_type="text/html")
    log_in(browser, cluster)
    token = browser.run("return localStorage['raftfs-token']")
    browser.chrome.add_cookie({"name": "raftfs_download", "value": token, "path": "/v1/files/evil.html"})
    browser.open(f"{cluster.url}/v1/files/evil.html")
    browser.find("p", "shown")
    assert browser.chrome.title != "owned"
    assert browser.run("return origin") == "null", "it is not sandboxed"
    browser.console_errors()  # the browser may report the script that it has blocked
