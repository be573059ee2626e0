"""Markdown is parsed as on GitHub, and no line of it is lost."""

import pytest

from raftfs.limits import MARKDOWN_BYTES_MAX
from tests.server.api.calls import ApiDriver


def outline(node) -> str:
    if isinstance(node, str):
        return node
    return f"{node['tag']}({''.join(map(outline, node.get('children', ())))})"


async def parse(api: ApiDriver, data: bytes, query: str = "") -> dict:
    await api.send("PUT", "/v1/files/a.md", data)
    status, tree = await api("GET", f"markdown/a.md{query}")
    assert status == 200, tree
    return tree


async def test_elements_are_those_of_github(api: ApiDriver) -> None:
    expected = {
        "[WARNING]: do not run this": "p([WARNING]: do not run this)",
        "```\n[key: string]: number;\n```": "pre(code([key: string]: number;))",
        "text\n| a |\n|-|\n| 1<br>2 |": "p(text)table(thead(tr(th(a)))tbody(tr(td(1br()2))))",
        "- a\n\t- b\n\t\t1. c": "ul(li(aul(li(bol(li(c))))))",
        "- ```\n  a\n\n\n  b\n  ```\n\nafter": "ul(li(pre(code(a\n\n\nb))))p(after)",
        "known[^x]\n\n[^x]: Page 4.": "p(knownsup(a(1)))ol(li(p(Page 4.)))",
        "&amp; &copy; [x](<my file.md>) ~~old~~": "p(& © a(x) del(old))",
        "[![build][b]](u)\n\n[b]: b.svg": "p(a(img()))",
        "<!-- hidden -->shown\n\n<script>a</script>": "p(shown)p(<script>a</script>)",
        "<!-- never closed\n\ntext": "p(<!-- never closed\n\ntext)",
    }
    for text, elements in expected.items():
        assert outline(await parse(api, text.encode())) == f"article({elements})"


@pytest.mark.parametrize(
    ("codec", "encoding", "text"),
    [("utf-8-sig", "utf-8", "Grüße"), ("utf-16", "utf-16le", "Grüße"), ("cp932", "shift_jis", "①日本")],
)
async def test_text_is_decoded_as_the_browser_does(api: ApiDriver, codec: str, encoding: str, text: str) -> None:
    tree = await parse(api, f"# {text}\r\n".encode(codec), f"?encoding={encoding}")
    assert outline(tree) == f"article(h1({text}))"


async def test_size_and_depth_are_limited(api: ApiDriver) -> None:
    assert outline(await parse(api, b"x" * (MARKDOWN_BYTES_MAX + 1))).count("x") == MARKDOWN_BYTES_MAX
    assert outline(await parse(api, b"abc", "?length=2")) == "article(p(ab))"
    assert outline(await parse(api, b"*x " * 2000 + b"x* " * 2000)).count("x") == 4000
    for query in (f"length={MARKDOWN_BYTES_MAX + 1}", "encoding=zlib", "encoding=none"):
        assert (await api("GET", f"markdown/a.md?{query}"))[0] == 400
