"""The grid view of the file list, with thumbnails."""

import io
import os

import pytest
from PIL import Image
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, axe_violations, count_requests, log_in, wait_for_events
from tests.server.dashboard.screenshot_data import landscape_jpeg
from tests.support.clusters import wait_until
from tests.support.repository import ROOT

NAME = f"{ROW} .name a"
IMAGE_COUNT = 300


def solid_jpeg(colour: tuple[int, int, int]) -> bytes:
    target = io.BytesIO()
    Image.new("RGB", (640, 480), colour).save(target, "JPEG")
    return target.getvalue()


def open_grid(browser: Browser, cluster: LocalCluster, directory: str) -> None:
    log_in(browser, cluster, directory)
    browser.find(ROW)
    if not browser.find_all("#entries.tiles"):
        browser.click('[aria-label="Grid view"]')
    browser.find("#entries.tiles")


def count_columns(browser: Browser) -> int:
    tops = browser.run(f"return [...document.querySelectorAll('{ROW}')].map(one => one.getBoundingClientRect().top)")
    return int(tops.count(tops[0]))


def thumbnail_color(browser: Browser, name: str) -> list[int]:
    """Return the RGB color of an image's rendered thumbnail, or an empty list if there is none yet."""
    found: list[int] = browser.run(
        f"const row = [...document.querySelectorAll('{ROW}')].find(one => one.innerText.includes('{name}'));"
        "const canvas = row?.querySelector('canvas'); if (!canvas) return [];"
        "const copy = new OffscreenCanvas(1, 1).getContext('2d'); copy.drawImage(canvas, 0, 0, 1, 1);"
        "return [...copy.getImageData(0, 0, 1, 1).data].slice(0, 3)"
    )
    return found


def test_images_have_thumbnails(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/seen/red é#?.jpg", solid_jpeg((250, 10, 10)), parents=True)
    drawing = b'<svg xmlns="http://www.w3.org/2000/svg" width="40" height="20"><rect width="40" height="20"/></svg>'
    client.write("/seen/drawing.svg", drawing, content_type="image/svg+xml")
    client.write("/seen/broken.jpg", b"\xff\xd8 and no more")
    client.write("/seen/notes.txt", b"text")
    client.mkdir("/seen/box")
    open_grid(browser, cluster, "/seen")
    wait_until("a thumbnail", lambda: thumbnail_color(browser, "red"))
    red, green, _ = thumbnail_color(browser, "red")
    assert red > 200 > green
    wait_until("a drawing", lambda: browser.run("return document.querySelector('.thumbnail img')?.naturalWidth") == 40)
    assert len(browser.find_all(".thumbnail canvas")) == 1
    assert len(browser.find_all(".thumbnail .icon")) == 3
    wait_for_events(browser)
    client.write("/seen/red é#?.jpg", solid_jpeg((10, 250, 10)))
    wait_until("the new picture", lambda: thumbnail_color(browser, "red")[1:2] > [200])
    for dark, phone in ((True, True), (False, False)):
        browser.emulate(dark=dark, phone=phone)
        assert axe_violations(browser) == []

    browser.chrome.refresh()
    browser.find(f"{ROW} canvas")
    browser.click('[aria-label="List view"]')
    browser.wait_gone(".thumbnail")
    browser.find(f"{ROW} .size", "4 B")


@pytest.mark.deep
def test_image_directories_open_as_a_grid_until_the_user_picks_a_view(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    for number in range(8):
        client.write(f"/mixed/photos/{number}.jpg", solid_jpeg((9, 9, 9)), parents=True)
        client.write(f"/mixed/{number}.jpg", b"x")
        client.write(f"/mixed/{number}.txt", b"x")
    log_in(browser, cluster, "/mixed")
    browser.run("localStorage.removeItem('raftfs-tiles')")
    browser.chrome.refresh()
    browser.click(NAME, "photos")
    browser.find(f"{ROW} canvas")
    browser.click("#crumbs a", "mixed")
    browser.find(f"{ROW} .size", "1 B")
    browser.click(NAME, "photos")
    browser.find("#entries.tiles")
    browser.click('[aria-label="List view"]')
    browser.click("#crumbs a", "mixed")
    browser.click(NAME, "photos")
    browser.find("#crumbs [aria-current]", "photos")
    browser.find(f"{ROW} .size", "KiB")


@pytest.mark.deep
def test_only_visible_thumbnails_are_loaded(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for number in range(IMAGE_COUNT):
        client.write(f"/album/{number}.jpg", solid_jpeg((number % 256, 80, 80)), parents=True)
    open_grid(browser, cluster, "/album")
    browser.find("#files-note", f"{IMAGE_COUNT} items")
    browser.find(f"{ROW} canvas")
    assert len(browser.find_all(ROW)) < IMAGE_COUNT / 4
    browser.find(NAME, "0.jpg").send_keys(Keys.END)
    assert browser.focused_label() == f"{IMAGE_COUNT - 1}.jpg"
    wait_until("the last thumbnail", lambda: thumbnail_color(browser, f"{IMAGE_COUNT - 1}.jpg"))
    assert count_requests(browser, "v1/thumbnails") < IMAGE_COUNT / 2


@pytest.mark.deep
def test_grid_works_with_keyboard_and_mouse(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for number in range(20):
        client.write(f"/tiles/f{number}.txt", b"x", parents=True)
    client.mkdir("/tiles/box")
    open_grid(browser, cluster, "/tiles")
    width = count_columns(browser)
    assert 3 < width < 10
    browser.find(NAME, "box").send_keys(Keys.ARROW_RIGHT, Keys.ARROW_DOWN)
    assert browser.focused_label() == f"f{width}.txt"
    browser.press(Keys.ARROW_UP, Keys.ARROW_UP)
    assert browser.focused_label() == "f0.txt"
    browser.press(Keys.SHIFT + Keys.ARROW_DOWN)
    browser.find("#selected", f"{width + 1} selected")
    browser.press(Keys.NULL + Keys.ESCAPE)
    browser.press("f", "1", "9")
    assert browser.focused_label() == "f19.txt"
    browser.press(Keys.ARROW_DOWN)
    assert browser.focused_label() == "f19.txt"
    browser.press(Keys.DELETE)
    wait_until("it to be deleted", lambda: not client.exists("/tiles/f19.txt"))
    browser.wait_gone(NAME, "f19.txt")
    browser.press(Keys.HOME)  # the first row has scrolled under the header
    assert browser.focused_label() == "box"

    actions = ActionChains(browser.chrome)
    actions.key_down(Keys.CONTROL).click(browser.find(NAME, "f2.txt")).click(browser.find(NAME, "f3.txt"))
    actions.key_up(Keys.CONTROL).perform()
    browser.find("#selected", "2 selected")
    assert len(browser.chrome.window_handles) == 1
    browser.drag(browser.find(NAME, "f3.txt"), browser.find(NAME, "box"))
    wait_until("what was dragged", lambda: [entry.name for entry in client.list("/tiles/box")] == ["f2.txt", "f3.txt"])
    browser.find(NAME, "f4.txt").send_keys(Keys.F2)
    browser.press("named", Keys.ENTER)
    browser.find(NAME, "named.txt")


@pytest.mark.skipif(os.environ.get("RAFTFS_TEST_PICTURES") != "1", reason="needs RAFTFS_TEST_PICTURES=1")
def test_write_the_grid_screenshot_of_the_documentation(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.mkdir("/holiday/prints", parents=True)
    names = ("alps", "bay", "canyon", "dunes", "evening", "fjord", "glacier", "harbour", "island", "lagoon", "meadow")
    for number, name in enumerate(names):
        client.write(f"/holiday/{name}.jpg", landscape_jpeg(number))
    open_grid(browser, cluster, "/holiday")
    browser.emulate()
    browser.wait("all thumbnails", lambda: len(browser.find_all(f"{ROW} canvas")) == len(names))
    browser.save_screenshot(ROOT / "docs" / "images" / "dashboard-grid.png")
