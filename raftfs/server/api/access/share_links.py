"""``/s/SECRET``: serves share links to visitors without a token.

Browsers get HTML pages; other clients get the file's content. A visitor acts as a caller with the ``reader`` role on
the shared path, so all permission checks apply, even on nodes without access control.
"""

from __future__ import annotations

import base64
import binascii
import hmac
import re
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple
from urllib.parse import parse_qs

from raftfs import errors, paths
from raftfs.http import Request, Response, header_names
from raftfs.http.request import FLAG
from raftfs.http.response import problem_response
from raftfs.limits import PAGE_ENTRIES_DEFAULT, SHARE_FORM_BYTES_MAX, SHARE_TEXT_BYTES_MAX
from raftfs.net.tokens import share_digest
from raftfs.server.api.access import share_pages
from raftfs.server.api.access.passwords import PasswordChecker, cookie_value
from raftfs.server.api.files.archive import archive_response
from raftfs.server.api.files.reading import file_response
from raftfs.server.api.protocol.entry_fields import disposition
from raftfs.server.api.protocol.operations import Answer, Parameter, Routes, operation
from raftfs.server.service.authorization import Caller
from raftfs.server.service.files.reads import OpenFile
from raftfs.server.service.options import ReadOptions
from raftfs.server.service.service import Service
from raftfs.server.state import Grant, Share

_COOKIE: Final = "raftfs_link"
_FOLDER: Final = re.compile(r"(?:/[A-Za-z0-9._~-]+)*")
_HIDDEN: Final = (errors.NotFound, errors.NotADirectory, errors.Forbidden, errors.Unauthorized, errors.InvalidPath)
"""Read errors that a visitor sees only as "not found"."""
_NOTHING: Final = "this link is invalid or has expired, or the file is no longer available"


class Visit(NamedTuple):
    """A request with a valid share link. ``subpath``: the path components below the shared path."""

    request: Request
    share: Share
    below: list[str]

    @property
    def path(self) -> str:
        """The normalized path that the visitor requested. Raises InvalidPath."""
        top = "" if self.share.path == paths.ROOT else self.share.path
        return paths.normalize("/".join([top, *self.below]) or paths.ROOT)


class LinkRoutes(Routes):
    def __init__(self, service: Service) -> None:
        super().__init__(service)
        self._passwords = PasswordChecker()

    @operation(
        "GET /s/{secret}",
        "Open a share link.",
        text="Browsers (clients that accept `text/html`) receive a web page; other clients receive the file's "
        "content. Conditional and range requests work as they do for `/v1/files`. If the link has a password, "
        "send it with HTTP Basic authentication.",
        query=(
            Parameter("download", "Download the file as an attachment, or the directory as a ZIP file.", FLAG),
            Parameter("view", "Return the file's content instead of a web page, even to a browser.", FLAG),
            Parameter("after", "Continue the directory listing after this key."),
        ),
        answers={
            200: Answer("A web page, or the file's content.", "*/*"),
            206: Answer("The requested byte range.", "*/*"),
            304: Answer("The file has not been modified."),
        },
        refuses=(
            errors.NotFound,
            errors.PreconditionFailed,
            errors.RangeNotSatisfiable,
            errors.TooLarge,
            errors.ChunkUnavailable,
        ),
    )
    async def get(self, request: Request) -> Response:
        return await self._answer(request, self._show)

    @operation(
        "POST /s/{secret}", "Submit the password for a share link.",
        text="The response sets a cookie that grants access to the link.", body="application/x-www-form-urlencoded",
        answers={303: Answer("The password is correct. Redirects to the link's page.")}, refuses=(errors.NotFound,),
    )  # fmt: skip
    async def enter(self, request: Request) -> Response:
        return await self._answer(request, self._enter)

    async def _answer(self, request: Request, answer: Callable[[Visit], Awaitable[Response]]) -> Response:
        """Run ``handler``. Errors become HTML pages for browsers, and problem details for other clients."""
        try:
            response = await answer(await self._open(request))
        except errors.RaftfsError as error:
            response = problem_response(error, write=request.write)
            if isinstance(error, errors.Unauthorized):
                response.headers["WWW-Authenticate"] = 'Basic realm="link"'
            if _wants_page(request):
                response.headers.popall("WWW-Authenticate", None)  # avoids the browser's own password dialog
                response.body = share_pages.refusal(error)
                response.headers.update(share_pages.HEADERS)
        response.headers["Vary"] = "Accept"
        response.headers["X-Robots-Tag"] = "noindex"
        return response

    async def _open(self, request: Request) -> Visit:
        """Look up the share that the link's secret identifies. Raises NotFound, Unavailable."""
        secret, *below = request.path.removesuffix("/").split("/")
        digest = share_digest(secret)
        share = None if digest is None else await self.service.access.find_link(digest, request.remaining_s())
        if share is None:
            raise errors.NotFound(_NOTHING)
        request.subject, request.client.name = share.name, f"link {share.name}"
        return Visit(request, share, below)

    async def _show(self, visit: Visit) -> Response:
        """Check the link's password, if any, then serve the requested path. Raises NotFound, Unauthorized."""
        request, share = visit.request, visit.share
        if share.password is not None and not _has_cookie(request, share):
            await self._check_password(share, _basic_password(request))
        caller = Caller(request.client.name, [Grant("reader", share.path)], share=share)
        request.client.touched = caller.touched
        try:
            with self.service.access.acting(caller):
                return await self._read(visit)
        except _HIDDEN:
            raise errors.NotFound(_NOTHING) from None

    async def _enter(self, visit: Visit) -> Response:
        """Check the submitted password, and redirect back to the page with a cookie that grants access."""
        request, share = visit.request, visit.share
        fields = parse_qs((await request.body.read_all(SHARE_FORM_BYTES_MAX)).decode("utf-8", "replace"))
        place = request.target.partition("?")[0]
        response = Response(status=303, headers={"Location": place, "Cache-Control": "no-store"})
        if share.password is not None and share.digest is not None:
            await self._check_password(share, fields.get("password", [""])[0])
            folder = request.client.folder or request.headers.get(header_names.FOLDER, "")
            folder = folder if _FOLDER.fullmatch(folder) else ""
            secure = "; Secure" if request.headers.get("Origin", "").startswith("https:") else ""
            value, link = cookie_value(share.password, share.digest), "/".join(place.split("/")[:3])
            response.headers["Set-Cookie"] = f"{_COOKIE}={value}; Path={folder}{link}; HttpOnly; SameSite=Lax{secure}"
        return response

    async def _check_password(self, share: Share, password: str | None) -> None:
        """Raise Unauthorized if the password is missing or wrong, and TooManyRequests after too many failures."""
        assert share.password is not None
        assert share.digest is not None
        if not password:
            raise errors.Unauthorized("this link requires a password")
        if not await self._passwords.is_right(password, share.password, share.digest):
            raise errors.Unauthorized("the password is incorrect")

    async def _read(self, visit: Visit) -> Response:
        request, path = visit.request, visit.path
        files, read = self.service.files, ReadOptions(timeout_s=request.remaining_s())
        stat, _ = await files.stat(path, read)
        if stat.is_directory:
            if request.query.get("download"):
                return _bare(await archive_response(files, path, None, read, is_head=request.is_head), request)
            after = request.query.get("after")
            page, _ = await files.query(
                path, read, lambda reader: reader.keys(path, limit=PAGE_ENTRIES_DEFAULT, recursive=False, after=after)
            )
            return _page(share_pages.directory(_place(visit), page))
        opened = await files.open(path, read)
        if _wants_page(request):
            return _page(share_pages.file(_place(visit), opened.stat, await _beginning(opened)))
        response = _bare(file_response(opened, request), request)
        response.headers["Content-Disposition"] = disposition(paths.split(path)[1], saved=request.query.get("download"))
        return response


def _place(visit: Visit) -> share_pages.Place:
    raw = visit.request.target.partition("?")[0]
    names = [paths.split(visit.share.path)[1] or "Files", *visit.below]
    return share_pages.Place(names, raw.rpartition("/")[2])


def _page(body: bytes) -> Response:
    return Response(body, headers=share_pages.HEADERS)


def _wants_page(request: Request) -> bool:
    """Return True if a browser is navigating to the link, rather than loading an image or downloading a file."""
    asks_for_bytes = request.query.get("download") or request.query.get("view") or "Range" in request.headers
    return "text/html" in request.headers.get("Accept", "") and not asks_for_bytes


def _bare(response: Response, request: Request) -> Response:
    """Remove the ``Raftfs-*`` headers, which reveal more than the content, and the body of a HEAD response."""
    for name in [name for name in response.headers if name.startswith("Raftfs-")]:
        response.headers.popall(name, None)
    response.headers["Referrer-Policy"] = "no-referrer"  # a stored HTML file must not leak the link
    if request.is_head and not isinstance(response.body, bytes):
        response.body = b""  # its length is in the headers
    return response


async def _beginning(opened: OpenFile) -> bytes:
    if not share_pages.is_text(opened.stat):
        return b""
    return b"".join([piece async for piece in opened.read(0, min(opened.stat.size, SHARE_TEXT_BYTES_MAX))])


def _has_cookie(request: Request, share: Share) -> bool:
    assert share.password is not None
    assert share.digest is not None
    wanted = f"{_COOKIE}={cookie_value(share.password, share.digest)}".encode()
    given = ";".join(request.headers.getall("Cookie", ())).split(";")
    return any(hmac.compare_digest(wanted, each.strip().encode("utf-8", "replace")) for each in given)


def _basic_password(request: Request) -> str | None:
    scheme, _, text = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() != "basic":
        return None
    try:
        return base64.b64decode(text.strip(), validate=True).decode("utf-8", "replace").partition(":")[2]
    except (binascii.Error, ValueError):
        return None
