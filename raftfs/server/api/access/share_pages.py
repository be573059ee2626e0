"""The HTML pages of share links: directory listing, file preview, password prompt and errors.

They need no JavaScript. All text from the store or the visitor is escaped, and the content security policy in
``PAGE_HEADERS`` blocks all scripts. The colours match the dashboard.
"""

import base64
import codecs
import hashlib
import re
from contextlib import suppress
from datetime import UTC, datetime
from html import escape
from typing import Final, NamedTuple
from urllib.parse import quote

from raftfs import errors
from raftfs.common import paths
from raftfs.common.disk.file_attributes import modification_ms
from raftfs.common.wording import human_bytes
from raftfs.limits import SHARE_TEXT_BYTES_MAX
from raftfs.server.state.commands import Page, Stat

_STYLE: Final = """
:root { color-scheme: light dark; --ground: light-dark(#f4f5f7, #0f1218); --surface: light-dark(#fff, #171b23);
  --raised: light-dark(#eef0f4, #222834); --line: light-dark(#dde1e8, #2a313d); --edge: light-dark(#868f9f, #6c7789);
  --ink: light-dark(#18202d, #e5e9f0); --soft: light-dark(#586274, #9da7b8); --accent: light-dark(#2451b7, #8fb3ff);
  --on-accent: light-dark(#fff, #0f1a33); --bad: light-dark(#b3261e, #ff938a) }
* { box-sizing: border-box }
body { max-width: 900px; margin: 0 auto; padding: 20px 14px 40px; background: var(--ground); color: var(--ink);
  font: 15px/1.45 system-ui, sans-serif; font-variant-numeric: tabular-nums }
main { border: 1px solid var(--line); border-radius: 8px; background: var(--surface); overflow: hidden }
header { display: flex; flex-wrap: wrap; align-items: center; gap: 8px 14px; padding: 10px 16px;
  border-bottom: 1px solid var(--line) }
h1 { flex: 1 1 200px; min-width: 0; margin: 0; font-size: 16px; overflow-wrap: anywhere }
h1 a + a::before, h1 a + span::before { content: "/"; margin: 0 6px; color: var(--soft); font-weight: 400 }
a { color: var(--accent); text-decoration: none }
a:hover { text-decoration: underline }
:focus-visible { outline: 2px solid var(--accent); outline-offset: 1px; border-radius: 4px }
.button { display: inline-flex; align-items: center; min-height: 36px; padding: 0 14px; border: 0; border-radius: 6px;
  background: var(--accent); color: var(--on-accent); font: inherit; font-weight: 600; cursor: pointer }
ul { margin: 0; padding: 0; list-style: none }
li + li { border-top: 1px solid var(--line) }
li a { display: grid; grid-template-columns: 18px minmax(0, 1fr) auto auto; gap: 10px; align-items: center;
  min-height: 42px; padding: 6px 16px; color: var(--ink) }
li a:hover { background: var(--raised); text-decoration: none }
li a:hover bdi { text-decoration: underline }
li a:focus-visible { outline-offset: -2px }
bdi { overflow-wrap: anywhere; white-space: pre-wrap }
svg { width: 16px; height: 16px; fill: none; stroke: var(--soft); stroke-width: 1.4; stroke-linejoin: round }
.directory svg { stroke: var(--accent) }
.directory bdi { font-weight: 600 }
small, p { color: var(--soft) }
small { font-size: 13px; white-space: nowrap }
p { margin: 0; padding: 16px }
.more { display: block; padding: 12px 16px; border-top: 1px solid var(--line) }
img, video, audio { display: block; max-width: 100%; max-height: 75vh; margin: 0 auto }
video, audio { width: 100% }
pre { max-height: 75vh; margin: 0; padding: 14px 16px; overflow: auto; font: 13px/1.5 ui-monospace, monospace;
  white-space: pre-wrap; overflow-wrap: anywhere }
form { display: flex; flex-wrap: wrap; gap: 10px; padding: 0 16px 18px }
input { flex: 1 1 180px; min-width: 0; min-height: 36px; padding: 0 10px; border: 1px solid var(--edge);
  border-radius: 6px; background: var(--surface); color: var(--ink); font: inherit }
.bad { color: var(--bad) }
@media (max-width: 560px) {
  li a { grid-template-columns: 18px minmax(0, 1fr) auto }
  li small:last-child { display: none }
}
"""
_STYLE_HASH: Final = base64.b64encode(hashlib.sha256(_STYLE.encode()).digest()).decode()

PAGE_HEADERS: Final = {
    "Content-Type": "text/html; charset=utf-8",
    "Content-Security-Policy": (
        f"default-src 'none'; style-src 'sha256-{_STYLE_HASH}'; img-src 'self'; media-src 'self'; form-action 'self'; "
        "base-uri 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",  # the URL is a secret
    "Cache-Control": "no-store",
}

_ICON_TEMPLATE: Final = '<svg viewBox="0 0 16 16" aria-hidden="true"><path d="{}"/></svg>'
_FILE_ICON: Final = _ICON_TEMPLATE.format("M4 1.75h5L12.5 5.2v9.05h-8.5z M9 1.75v3.5h3.5")
_DIRECTORY_ICON: Final = _ICON_TEMPLATE.format("M1.75 3.25h4.5l1.5 1.75h6.5v8.25h-12.5z")
_TEXT_MEDIA_TYPES: Final = re.compile(r"text/.*|application/(json|xml|yaml|toml|javascript|x-sh|.*\+(json|xml))")
_CHARSET: Final = re.compile(r""";\s*charset="?([\w.:-]+)""", re.IGNORECASE)
_NON_CHARSET_CODECS: Final = frozenset({"idna", "punycode", "raw-unicode-escape", "undefined", "unicode-escape"})
"""Python codecs that are not character sets. Some fail on any input, and some take quadratic time."""


class SharePageLocation(NamedTuple):
    """The position of a page in a share. ``names``: the breadcrumbs from the shared path down to the page.
    ``last_segment``: the last segment of the URL as the browser sent it; empty after a trailing slash."""

    names: list[str]
    last_segment: str


def render_directory(location: SharePageLocation, page: Page) -> bytes:
    base = f"{quote(location.last_segment, safe='%')}/" if location.last_segment else ""
    rows = "".join(_render_listing_row(base, stat) for stat in page.entries)
    parts = [f"<ul>{rows}</ul>" if rows else "<p>This directory is empty.</p>"]
    if page.next is not None:
        parts.append(f'<a class="more" href="?after={quote(page.next, safe="")}">Next page</a>')
    return _render_html_document(location.names[-1], _render_page_header(location, "Download all as ZIP"), *parts)


def render_file(location: SharePageLocation, stat: Stat, preview: bytes) -> bytes:
    """Return the HTML page of a file. For a text file, ``preview`` holds its first bytes."""
    fields = f"<p>{human_bytes(stat.size)}, {_render_modified_date(stat)}</p>"
    return _render_html_document(
        location.names[-1], _render_page_header(location, "Download"), fields, _render_preview(stat, preview)
    )


def render_error(error: errors.RaftfsError) -> bytes:
    """Return the HTML page for an error; for Unauthorized, the password prompt."""
    if not isinstance(error, errors.Unauthorized):
        title = "Not found" if isinstance(error, errors.NotFound) else error.title
        detail = error.detail[:1].upper() + error.detail[1:]
        return _render_html_document(title, f"<header><h1>{escape(title)}</h1></header>", f"<p>{escape(detail)}.</p>")
    return _render_html_document(
        "Password",
        "<header><h1>Password</h1></header>",
        f"<p>{escape(error.detail[:1].upper() + error.detail[1:])}.</p>",
        '<form method="post"><input type="password" name="password" aria-label="Password" required autofocus '
        'autocomplete="current-password"><button class="button">Open</button></form>',
    )


def is_text_file(stat: Stat) -> bool:
    return _TEXT_MEDIA_TYPES.match(_media_type(stat)) is not None


def _media_type(stat: Stat) -> str:
    return (stat.content_type or "").partition(";")[0].strip().lower()


def _render_html_document(title: str, *parts: str) -> bytes:
    head = (
        '<!doctype html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
        '<meta name="viewport" content="width=device-width, initial-scale=1">\n'
        f"<title>{escape(title)}</title>\n<style>{_STYLE}</style>\n</head>\n<body>\n<main>\n"
    )
    return (head + "\n".join(parts) + "\n</main>\n</body>\n</html>\n").encode("utf-8", "replace")


def _render_page_header(location: SharePageLocation, download: str) -> str:
    """Return the breadcrumbs and the download button as HTML."""
    *above, name = location.names
    steps = len(above) - (1 if location.last_segment else 0)
    links = "".join(
        f'<a href="{"../" * (steps - number) or "./"}"><bdi>{escape(each)}</bdi></a>'
        for number, each in enumerate(above)
    )
    return (
        f"<header><h1>{links}<span><bdi>{escape(name)}</bdi></span></h1>"
        f'<a class="button" href="?download">{download}</a></header>'
    )


def _render_listing_row(base: str, stat: Stat) -> str:
    name = paths.split(stat.path)[1]
    kind, icon, end = ("directory", _DIRECTORY_ICON, "/") if stat.is_directory else ("file", _FILE_ICON, "")
    size = "" if stat.is_directory else human_bytes(stat.size)
    return (
        f'<li class="{kind}"><a href="{base}{quote(name, safe="")}{end}">{icon}<bdi>{escape(name)}</bdi>'
        f"<small>{size}</small>{_render_modified_date(stat)}</a></li>"
    )


def _render_preview(stat: Stat, preview: bytes) -> str:
    kind = _media_type(stat).partition("/")[0]
    if kind == "image":
        return '<img src="?view" alt="">'
    if kind in ("video", "audio"):
        return f'<{kind} src="?view" controls preload="metadata"></{kind}>'
    if not preview:
        return ""
    rest = f"<p>Showing the first {SHARE_TEXT_BYTES_MAX // 1024} KiB.</p>" if stat.size > len(preview) else ""
    return f"<pre>\n{escape(_decode_text(preview, stat.content_type or ''))}</pre>{rest}"


def _decode_text(data: bytes, content_type: str) -> str:
    """Decode text in the charset of its content type, falling back to UTF-8."""
    named = _CHARSET.search(content_type)
    with suppress(LookupError, ValueError):
        if named and codecs.lookup(named[1]).name not in _NON_CHARSET_CODECS:
            return data.decode(named[1], "replace")
    return data.decode("utf-8", "replace")


def _render_modified_date(stat: Stat) -> str:
    modified_ms = stat.names_changed_ms or modification_ms(stat.metadata, stat.modified_ms)
    moment = datetime.fromtimestamp(modified_ms / 1000, UTC)
    return f'<small><time datetime="{moment:%Y-%m-%dT%H:%M:%SZ}">{moment:%Y-%m-%d}</time></small>'
