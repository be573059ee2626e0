"""Parses Markdown as GitHub does, into a tree from which the dashboard builds elements. HTML stays text."""

import re
from collections.abc import Iterable
from typing import Final

import msgspec
lazy from markdown_it import MarkdownIt
lazy from markdown_it.token import Token
lazy from mdit_py_plugins.gfm import gfm_plugin

_DEPTH_MAX: Final = 50  # deeper emphasis is dropped, but not its text
_BREAK: Final = re.compile(r"<br\s*/?>", re.IGNORECASE)


class Element(msgspec.Struct, omit_defaults=True):
    """``tag`` never comes from the file. The URLs in ``href`` and ``src`` do, and are not checked."""

    tag: str
    attributes: dict[str, str | int | float | bool] = {}
    children: list[Element | str] = []


def parse_markdown(text: str) -> Element:
    parser = MarkdownIt("commonmark", {"maxNesting": _DEPTH_MAX}).use(gfm_plugin, front_matter=True)
    root = Element("article", {"class": "markdown"})
    _add_tokens(parser.parse(text), [root])
    return root


def _add_tokens(tokens: Iterable[Token], ancestors: list[Element]) -> None:
    for token in tokens:
        parent = ancestors[-1]
        if token.nesting == -1:
            ancestors.pop()
        elif token.nesting == 1 and (token.hidden or len(ancestors) > _DEPTH_MAX):
            ancestors.append(parent)
        elif token.nesting == 1:
            ancestors.append(_open_element(token))
            parent.children.append(ancestors[-1])
        elif token.type == "inline":
            _add_tokens(token.children or (), ancestors)
        elif (leaf := _leaf_of(token)) is not None:
            parent.children.append(leaf)


def _open_element(token: Token) -> Element:
    match token.type:
        case "footnote_block_open":
            return Element("ol", {"class": "footnotes"})
        case "footnote_open":
            return Element("li", {"data-anchor": f"footnote {token.meta['id'] + 1}"})
        case "list_item_open" if "checked" in token.meta:
            box = {"type": "checkbox", "disabled": True, "checked": token.meta["checked"], "aria-label": "Done"}
            return Element("li", {"class": "task"}, [Element("input", box)])
        case "th_open" | "td_open" if "style" in token.attrs:  # the content security policy forbids that attribute
            return Element(token.tag, {"data-align": str(token.attrs["style"]).removeprefix("text-align:")})
        case "s_open":
            return Element("del")
        case _:
            return Element(token.tag, dict(token.attrs))


def _leaf_of(token: Token) -> Element | str | None:
    match token.type:
        case "fence" | "code_block" | "front_matter":
            return Element("pre", {"tabindex": 0}, [Element("code", {}, [token.content.removesuffix("\n")])])
        case "code_inline" | "hr" | "hardbreak":
            return Element(token.tag, {}, [token.content] if token.content else [])
        case "softbreak":
            return "\n"
        case "image":
            label = "".join(child.content for child in token.children or ())
            return Element("img", {"src": token.attrs["src"], "alt": label})
        case "footnote_ref":
            number = token.meta["id"] + 1
            return Element("sup", {}, [Element("a", {"href": f"#footnote%20{number}"}, [str(number)])])
        case "html_block" | "html_inline":
            return _leaf_of_html(token)
        case _:
            return token.content or None


def _leaf_of_html(token: Token) -> Element | str | None:
    text = token.content.strip()
    if text.startswith("<!--") and "-->" in text:
        text = text.partition("-->")[2].strip()
    if not text:
        return None
    if _BREAK.fullmatch(text):
        return Element("br")
    return Element("p", {}, [text]) if token.block else text
