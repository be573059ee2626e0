"""The full-window file viewer: navigation between files, images, audio, Markdown, tables and text."""

import io

import pytest
from PIL import Image
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, axe_violations, log_in, wait_for_events
from tests.server.dashboard.sample_files import XSS_SCRIPT, silent_wav
from tests.support.clusters import wait_until

NAME = f"{ROW} .name a"
TITLE = "#viewer-title"


def solid_image(width: int = 900, height: int = 600, kind: str = "PNG") -> bytes:
    target = io.BytesIO()
    Image.new("RGB", (width, height), (20, 90, 200)).save(target, kind)
    return target.getvalue()


def open_file(browser: Browser, name: str) -> None:
    browser.click(NAME, name)
    browser.find(TITLE, name)


def wait_for_url(browser: Browser, end: str) -> None:
    browser.wait(f"the address {end}", lambda: browser.chrome.current_url.endswith(end))


def test_viewer_shows_an_image_that_was_renamed_over_another(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/moved/a.png", solid_image(width=100), parents=True)
    client.write("/moved/a.tmp", solid_image(width=200))
    client.rename("/moved/a.tmp", "/moved/a.png", replace=True)
    log_in(browser, cluster, "/moved")
    open_file(browser, "a.png")
    assert browser.find("#viewer img.picture").get_property("naturalWidth") == 200


@pytest.mark.deep
def test_viewer_navigates_between_files_and_back_to_the_list(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.mkdir("/row/box", parents=True)
    for name in ("a é#.png", "b.png", "c.png"):
        client.write(f"/row/{name}", solid_image())
    log_in(browser, cluster, "/row")
    open_file(browser, "a é#.png")
    browser.find("#viewer .position", "1 of 3")
    browser.find("#viewer img.picture")
    assert not browser.find_all(".previous:not(:disabled)")
    wait_for_url(browser, "#/row/a%20%C3%A9%23.png")
    browser.click('[aria-label="Next file"]')
    browser.find(TITLE, "b.png")
    browser.press(Keys.ARROW_RIGHT)
    browser.find("#viewer .position", "3 of 3")
    browser.press(Keys.ARROW_RIGHT, Keys.ARROW_LEFT)
    browser.find(TITLE, "b.png")
    wait_for_url(browser, "#/row/b.png")
    browser.chrome.back()
    browser.wait_gone(TITLE, "b.png")
    wait_for_url(browser, "#/row")
    assert browser.focused_label() == "b.png", "the keyboard is where the viewer was"
    browser.press(Keys.ENTER)
    browser.find(TITLE, "b.png")
    browser.press(Keys.ESCAPE)
    browser.wait("the list", lambda: not browser.find(NAME, "c.png").find_elements("xpath", "ancestor::*[@inert]"))
    wait_for_url(browser, "#/row")
    ActionChains(browser.chrome).double_click(browser.find(f"{ROW}.file .size")).perform()
    browser.find(TITLE, "a é#.png")
    browser.chrome.refresh()
    browser.find(TITLE, "a é#.png")
    browser.click('#viewer [aria-label="Close"]')
    browser.find(f"{NAME}:focus", "a é#.png")
    wait_for_url(browser, "#/row")


@pytest.mark.deep
def test_search_results_remain_after_closing_the_viewer(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/sought/one/plan.txt", b"x", parents=True)
    client.write("/sought/two/plan.txt", b"x", parents=True)
    client.write("/sought/other.txt", b"x", parents=True)
    log_in(browser, cluster, "/sought")
    browser.find("#search").send_keys("plan")
    browser.find("#files-note", "2 found")
    open_file(browser, "plan.txt")
    browser.find("#viewer .position", "1 of 2")
    browser.chrome.back()
    browser.wait_gone(TITLE, "plan.txt")
    browser.find("#files-note", "2 found")


@pytest.mark.deep
def test_images_fit_zoom_and_fall_back_to_a_thumbnail(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/pictures/large.jpg", solid_image(3000, 2000, "JPEG"), parents=True)
    client.write("/pictures/scan.tif", solid_image(kind="TIFF"), content_type="image/tiff")
    client.write("/pictures/song.wav", silent_wav(seconds=2))
    log_in(browser, cluster, "/pictures")
    open_file(browser, "large.jpg")
    fits = "const {width, height} = document.querySelector('.picture').getBoundingClientRect();"
    stage = "const stage = document.querySelector('.stage');"
    assert browser.find(".picture")
    assert browser.run(f"{fits}{stage} return width <= stage.clientWidth && height <= stage.clientHeight")
    for dark, phone in ((True, True), (False, False)):
        browser.emulate(dark=dark, phone=phone)
        assert axe_violations(browser) == []
    browser.click(".picture")
    browser.find(".zoomed .picture")
    assert browser.run(f"{fits}{stage} return width > stage.clientWidth && stage.scrollLeft > 0")
    browser.press("-")
    browser.wait_gone(".zoomed .picture")
    browser.press(Keys.ARROW_RIGHT)
    browser.find(".nothing", "This browser cannot display this file")
    browser.find(".stage canvas")
    browser.press(Keys.ARROW_RIGHT)
    browser.find(".stage audio")


def swipe(browser: Browser, to: int) -> None:
    """Swipe horizontally by ``to`` pixels from the middle of the window."""
    browser.touch((200, 400), (200 + to, 405))


@pytest.mark.deep
def test_swiping_on_a_phone_switches_files(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for name in ("a.png", "b.png"):
        client.write(f"/swiped/{name}", solid_image(), parents=True)
    log_in(browser, cluster, "/swiped")
    browser.emulate(phone=True)
    try:
        open_file(browser, "a.png")
        browser.find("#viewer img.picture")
        swipe(browser, -150)
        browser.find(TITLE, "b.png")
        browser.find("#viewer img.picture")
        swipe(browser, 150)
        browser.find(TITLE, "a.png")
    finally:
        browser.emulate()


@pytest.mark.deep
def test_viewer_follows_writes_renames_and_deletions_of_the_file(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    for name in ("a", "b", "c"):
        client.write(f"/follow/{name}.txt", f"this is {name}".encode(), parents=True)
    log_in(browser, cluster, "/follow")
    wait_for_events(browser)
    open_file(browser, "b.txt")
    browser.find("#viewer pre", "this is b")
    client.write("/follow/b.txt", b"another text")
    browser.find("#viewer pre", "another text")
    client.rename("/follow/b.txt", "/follow/b2.txt")
    browser.find(TITLE, "b2.txt")
    wait_for_url(browser, "#/follow/b2.txt")
    browser.press(Keys.DELETE)
    browser.find(TITLE, "c.txt")
    browser.find(".notice", "Deleted b2.txt")
    browser.press(Keys.CONTROL + "z")
    wait_until("it to be back", lambda: client.exists("/follow/b2.txt"))
    browser.click('#viewer [aria-label="Details"]')
    browser.find("#panel-title", "c.txt")
    browser.wait_gone(TITLE, "c.txt")


MARKDOWN = f"""---
title: facts
---
# A *plan* <script>{XSS_SCRIPT}</script>

Text with **bold**, _soft_, `code <b>`, ~~old~~ and a [link](https://example.org/a_(b)).
Next line: [a file](other/notes.txt), [run](javascript:{XSS_SCRIPT}), https://example.com/x.

- one
  - below
- [x] done

3. three
4. four

> quoted

| a | b |
| --- | ---: |
| 1 | x \\| y |

```python
# no heading
```

![small](small.png)
![far](https://example.org/far.png)
"""


def test_markdown_is_rendered_without_running_scripts(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/md/plan.md", MARKDOWN.encode(), parents=True)
    client.write("/md/small.png", solid_image(30, 20))
    client.write("/md/other/notes.txt", b"these notes", parents=True)
    log_in(browser, cluster, "/md")
    open_file(browser, "plan.md")
    assert browser.find(".markdown h1").text == f"A plan <script>{XSS_SCRIPT}</script>"
    for css, text in (
        ("strong", "bold"),
        ("em", "plan"),
        ("code", "code <b>"),
        ("del", "old"),
        ("li li", "below"),
        (".task", "done"),
        ("ol[start='3'] li", "four"),
        ("blockquote", "quoted"),
        ("th", "b"),
        ("td", "x | y"),
        ("pre", "# no heading"),
    ):
        assert any(text in found for found in browser.texts(f".markdown {css}")), css
    links = browser.run(
        "return [...document.querySelectorAll('.markdown a')].map(a => [a.getAttribute('href'), a.target])"
    )
    assert links == [
        ["https://example.org/a_(b)", "_blank"],
        ["#/md/other/notes.txt", ""],
        ["https://example.com/x", "_blank"],
        ["https://example.org/far.png", "_blank"],
    ]
    wait_until("the picture", lambda: browser.run("return document.querySelector('.markdown img').naturalWidth") == 30)
    assert axe_violations(browser) == []
    browser.click(".markdown a", "a file")
    browser.find("#viewer pre", "these notes")
    browser.chrome.back()
    browser.find(".markdown h1")
    assert browser.chrome.title == "raftfs"


@pytest.mark.deep
def test_pathological_text_does_not_hang_the_csv_parser(browser: Browser, cluster: LocalCluster) -> None:
    """Each input has half a megabyte. A parser with quadratic running time would need minutes."""
    log_in(browser, cluster)
    for text in ("'\"'", "','", "'\\n'", "'\"a\"'"):
        seconds = browser.run(
            "return import('./ui/viewer/csv.js').then(module => {"
            f"const text = {text}.repeat(500000 / {text}.length), begun = performance.now();"
            "module.renderCsv(text, '/a/b.csv');"
            "return (performance.now() - begun) / 1000; })"
        )
        assert seconds < 20, (text, seconds)


@pytest.mark.deep
def test_tables_and_text_are_decoded_and_truncated(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/texts/a.csv", 'Name;Text\r\n"Ä; ""b""";"two\r\nlines"\r\nx;1,5\r\n'.encode("utf-16"), parents=True)
    client.write("/texts/b.tsv", b"one,1\ttwo\n" + b"1\t2\n" * 3000)
    client.write("/texts/bb.csv", b"x," * 249 + b"x\n")
    client.write("/texts/c.txt", "Gr\u00fc\u00dfe\r\n".encode("latin-1"))
    client.write("/texts/d.log", b"line of a log\n" * 60_000)
    client.write("/texts/e.bin", bytes(100))
    client.write("/texts/f.txt", b"")
    log_in(browser, cluster, "/texts")
    open_file(browser, "a.csv")
    browser.find(".sheet td")
    assert browser.texts(".sheet th") == ["Name", "Text"]
    assert browser.texts(".sheet td") == ['Ä; "b"', "two\nlines", "x", "1,5"]
    browser.press(Keys.ARROW_RIGHT)
    browser.find(".sheet .soft", "the first 2,000 rows")
    assert browser.texts(".sheet th") == ["one,1", "two"]
    browser.press(Keys.ARROW_RIGHT)
    browser.find(".sheet .soft", "the first 200 of 250 columns")
    browser.press(Keys.ARROW_RIGHT)
    browser.find("#viewer .warn", "not valid UTF-8")
    browser.press(Keys.ARROW_RIGHT)
    browser.find("#viewer .soft", "the first 512 KiB of 820 KiB")
    browser.press(Keys.ARROW_RIGHT)
    browser.find(".nothing", "No preview is available")
    browser.click(".nothing button", "Download")
    assert browser.take_download() == bytes(100)
    browser.press(Keys.ARROW_RIGHT)
    browser.find(".stage", "This file is empty")
