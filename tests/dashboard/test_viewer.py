"""The full-window file viewer: navigation between files, images, audio, Markdown, tables and text."""

from __future__ import annotations

import io

from PIL import Image
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client
from raftfs.testing import LocalCluster
from tests.dashboard.browser import Browser
from tests.dashboard.helpers import ROW, browser, client, cluster, log_in, violations, wait_for_events
from tests.dashboard.test_preview import OWNED, sound
from tests.support.clusters import wait_until

__all__ = ["browser", "client", "cluster"]  # fixtures

NAME = f"{ROW} .name a"
TITLE = "#viewer-title"


def picture(width: int = 900, height: int = 600, kind: str = "PNG") -> bytes:
    target = io.BytesIO()
    Image.new("RGB", (width, height), (20, 90, 200)).save(target, kind)
    return target.getvalue()


def open_file(browser: Browser, name: str) -> None:
    browser.click(NAME, name)
    browser.one(TITLE, name)


def at_address(browser: Browser, end: str) -> None:
    browser.wait(f"the address {end}", lambda: browser.chrome.current_url.endswith(end))


def test_from_file_to_file_and_back(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.mkdir("/row/box", parents=True)
    for name in ("a é#.png", "b.png", "c.png"):
        client.write(f"/row/{name}", picture())
    log_in(browser, cluster, "/row")
    open_file(browser, "a é#.png")
    browser.one("#viewer .position", "1 of 3")
    browser.one("#viewer img.picture")
    assert not browser.all(".previous:not(:disabled)")
    at_address(browser, "#/row/a%20%C3%A9%23.png")
    browser.click('[aria-label="Next file"]')
    browser.one(TITLE, "b.png")
    browser.press(Keys.ARROW_RIGHT)
    browser.one("#viewer .position", "3 of 3")
    browser.press(Keys.ARROW_RIGHT, Keys.ARROW_LEFT)
    browser.one(TITLE, "b.png")
    at_address(browser, "#/row/b.png")
    browser.chrome.back()
    browser.gone(TITLE, "b.png")
    at_address(browser, "#/row")
    assert browser.focused() == "b.png", "the keyboard is where the viewer was"
    browser.press(Keys.ENTER)
    browser.one(TITLE, "b.png")
    browser.press(Keys.ESCAPE)
    browser.wait("the list", lambda: not browser.one(NAME, "c.png").find_elements("xpath", "ancestor::*[@inert]"))
    at_address(browser, "#/row")
    ActionChains(browser.chrome).double_click(browser.one(f"{ROW}.file .size")).perform()
    browser.one(TITLE, "a é#.png")
    browser.chrome.refresh()
    browser.one(TITLE, "a é#.png")
    browser.click('#viewer [aria-label="Close"]')
    browser.one(f"{NAME}:focus", "a é#.png")
    at_address(browser, "#/row")


def test_a_search_stays_below_the_viewer(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/sought/one/plan.txt", b"x", parents=True)
    client.write("/sought/two/plan.txt", b"x", parents=True)
    client.write("/sought/other.txt", b"x", parents=True)
    log_in(browser, cluster, "/sought")
    browser.one("#search").send_keys("plan")
    browser.one("#files-note", "2 found")
    open_file(browser, "plan.txt")
    browser.one("#viewer .position", "1 of 2")
    browser.chrome.back()
    browser.gone(TITLE, "plan.txt")
    browser.one("#files-note", "2 found")


def test_pictures(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/pictures/large.jpg", picture(3000, 2000, "JPEG"), parents=True)
    client.write("/pictures/scan.tif", picture(kind="TIFF"), content_type="image/tiff")
    client.write("/pictures/song.wav", sound(seconds=2))
    log_in(browser, cluster, "/pictures")
    open_file(browser, "large.jpg")
    fits = "const {width, height} = document.querySelector('.picture').getBoundingClientRect();"
    stage = "const stage = document.querySelector('.stage');"
    assert browser.one(".picture")
    assert browser.run(f"{fits}{stage} return width <= stage.clientWidth && height <= stage.clientHeight")
    for dark, phone in ((True, True), (False, False)):
        browser.look(dark=dark, phone=phone)
        assert violations(browser) == []
    browser.click(".picture")
    browser.one(".zoomed .picture")
    assert browser.run(f"{fits}{stage} return width > stage.clientWidth && stage.scrollLeft > 0")
    browser.press("-")
    browser.gone(".zoomed .picture")
    browser.press(Keys.ARROW_RIGHT)
    browser.one(".nothing", "This browser cannot display this file")
    browser.one(".stage canvas")
    browser.press(Keys.ARROW_RIGHT)
    browser.one(".stage audio")


def swipe(browser: Browser, to: int) -> None:
    """Swipe horizontally by ``to`` pixels from the middle of the window."""
    browser.tell("Input.dispatchTouchEvent", type="touchStart", touchPoints=[{"x": 200, "y": 400}])
    browser.tell("Input.dispatchTouchEvent", type="touchMove", touchPoints=[{"x": 200 + to, "y": 405}])
    browser.tell("Input.dispatchTouchEvent", type="touchEnd", touchPoints=[])


def test_swiping_on_a_phone(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for name in ("a.png", "b.png"):
        client.write(f"/swiped/{name}", picture(), parents=True)
    log_in(browser, cluster, "/swiped")
    browser.look(phone=True)
    try:
        open_file(browser, "a.png")
        browser.one("#viewer img.picture")
        swipe(browser, -150)
        browser.one(TITLE, "b.png")
        browser.one("#viewer img.picture")
        swipe(browser, 150)
        browser.one(TITLE, "a.png")
    finally:
        browser.look()


def test_it_follows_what_happens_to_the_file(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for name in ("a", "b", "c"):
        client.write(f"/follow/{name}.txt", f"this is {name}".encode(), parents=True)
    log_in(browser, cluster, "/follow")
    wait_for_events(browser)
    open_file(browser, "b.txt")
    browser.one("#viewer pre", "this is b")
    client.write("/follow/b.txt", b"another text")
    browser.one("#viewer pre", "another text")
    client.rename("/follow/b.txt", "/follow/b2.txt")
    browser.one(TITLE, "b2.txt")
    at_address(browser, "#/follow/b2.txt")
    browser.press(Keys.DELETE)
    browser.one(TITLE, "c.txt")
    browser.one(".notice", "Deleted b2.txt")
    browser.press(Keys.CONTROL + "z")
    wait_until("it to be back", lambda: client.exists("/follow/b2.txt"))
    browser.click('#viewer [aria-label="Details"]')
    browser.one("#panel-title", "c.txt")
    browser.gone(TITLE, "c.txt")


MARKDOWN = f"""---
title: facts
---
# A *plan* <script>{OWNED}</script>

Text with **bold**, _soft_, `code <b>`, ~~old~~ and a [link](https://example.org/a_(b)).
Next line: [a file](other/notes.txt), [run](javascript:{OWNED}), https://example.com/x.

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


def test_markdown(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/md/plan.md", MARKDOWN.encode(), parents=True)
    client.write("/md/small.png", picture(30, 20))
    client.write("/md/other/notes.txt", b"these notes", parents=True)
    log_in(browser, cluster, "/md")
    open_file(browser, "plan.md")
    assert browser.one(".markdown h1").text == f"A plan <script>{OWNED}</script>"
    for css, text in (
        ("strong", "bold"), ("em", "plan"), ("code", "code <b>"), ("del", "old"), ("li li", "below"), (".task", "done"),
        ("ol[start='3'] li", "four"), ("blockquote", "quoted"), ("th", "b"), ("td", "x | y"), ("pre", "# no heading"),
    ):  # fmt: skip
        assert any(text in found for found in browser.texts(f".markdown {css}")), css
    links = browser.run(
        "return [...document.querySelectorAll('.markdown a')].map(a => [a.getAttribute('href'), a.target])"
    )
    assert links == [
        ["https://example.org/a_(b)", "_blank"], ["#/md/other/notes.txt", ""], ["https://example.com/x", "_blank"],
        ["https://example.org/far.png", "_blank"],
    ]  # fmt: skip
    wait_until("the picture", lambda: browser.run("return document.querySelector('.markdown img').naturalWidth") == 30)
    assert violations(browser) == []
    browser.click(".markdown a", "a file")
    browser.one("#viewer pre", "these notes")
    browser.chrome.back()
    browser.one(".markdown h1")
    assert browser.chrome.title == "raftfs"


def test_no_text_keeps_the_browser_busy(browser: Browser, cluster: LocalCluster) -> None:
    """Each input has half a megabyte. A parser with quadratic running time would need minutes."""
    log_in(browser, cluster)
    hard = {
        "markdown": [
            "'[' ",
            "'*a '",
            "'>'",
            "'<!--\\n'",
            "'y\\n'",
            "'a  \\n'",
            "'[a](b '",
            "'`a``'",
            "' '",
            "'- '",
            "'1. x\\n\\n'",
        ],
        "separated": ["'\"'", "','", "'\\n'", "'\"a\"'"],
    }
    for module, texts in hard.items():
        for text in texts:
            seconds = browser.run(
                f"return import('./ui/{module}.js').then(module => {{"
                f"const text = {text}.repeat(500000 / {text}.length), begun = performance.now();"
                "(module.markdownOf ?? module.tableOf)(text, '/a/b.md'); return (performance.now() - begun) / 1000; })"
            )
            assert seconds < 20, (text, seconds)


def test_tables_and_texts(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/texts/a.csv", 'Name;Text\r\n"Ä; ""b""";"two\r\nlines"\r\nx;1,5\r\n'.encode("utf-16"), parents=True)
    client.write("/texts/b.tsv", b"one,1\ttwo\n" + b"1\t2\n" * 3000)
    client.write("/texts/c.txt", "Gr\u00fc\u00dfe\r\n".encode("latin-1"))
    client.write("/texts/d.log", b"line of a log\n" * 60_000)
    client.write("/texts/e.bin", bytes(100))
    client.write("/texts/f.txt", b"")
    log_in(browser, cluster, "/texts")
    open_file(browser, "a.csv")
    browser.one(".sheet td")
    assert browser.texts(".sheet th") == ["Name", "Text"]
    assert browser.texts(".sheet td") == ['Ä; "b"', "two\nlines", "x", "1,5"]
    browser.press(Keys.ARROW_RIGHT)
    browser.one(".sheet .soft", "the first 2,000 rows")
    assert browser.texts(".sheet th") == ["one,1", "two"]
    browser.press(Keys.ARROW_RIGHT)
    browser.one("#viewer pre", "Grüße")
    browser.press(Keys.ARROW_RIGHT)
    browser.one("#viewer .soft", "the first 512 KiB of 820 KiB")
    browser.press(Keys.ARROW_RIGHT)
    browser.one(".nothing", "No preview is available")
    browser.click(".nothing button", "Download")
    assert browser.downloaded() == bytes(100)
    browser.press(Keys.ARROW_RIGHT)
    browser.one(".stage", "This file is empty")


def test_nothing_complained(browser: Browser) -> None:
    assert browser.complaints() == []
