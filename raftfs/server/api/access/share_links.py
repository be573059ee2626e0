"""``/s/SECRET``: serves share links to visitors without a token.

Browsers get HTML pages; other clients get the file's content. A visitor acts as a caller with the ``reader`` role on
the shared path, so all permission checks apply, even on nodes without access control.
"""

import base64
import binascii
import hmac
import re
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple
from urllib.parse import parse_qs

from raftfs import errors
from raftfs.common import paths
from raftfs.common.http import Request, Response, header_names
from raftfs.common.http.error_disclosure import LINK_NOT_FOUND_DETAIL, Disclosure, redact_error
from raftfs.common.http.request import FLAG_SCHEMA
from raftfs.common.http.response import problem_response
from raftfs.common.net.tokens import share_digest
from raftfs.common.redaction import RedactedDict, Secret, redact
from raftfs.limits import PAGE_ENTRIES_DEFAULT, SHARE_TEXT_BYTES_MAX
from raftfs.server.api.access import share_pages
from raftfs.server.api.access.passwords import PasswordChecker, password_cookie_value
from raftfs.server.api.files.archive import archive_response
from raftfs.server.api.files.reading import file_response
from raftfs.server.api.protocol.entry_fields import content_disposition
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.service.caller import Caller
from raftfs.server.service.files.reads import OpenFile
from raftfs.server.service.options import ReadOptions
from raftfs.server.service.service import Service
from raftfs.server.state.commands import Grant, Share
from raftfs.server.state.reads.listings import list_key_page

SHARE_FORM_BYTES_MAX: Final = 8 * 1024

_COOKIE_NAME: Final = "raftfs_link"
_SAFE_URL_PREFIX: Final = re.compile(r"(?:/[A-Za-z0-9._~-]+)*")
_MASKED_ERRORS: Final = errors.NotFound, errors.NotADirectory, errors.Forbidden, errors.Unauthorized, errors.InvalidPath
"""Read errors that a visitor sees only as "not found"."""


class ShareLinkVisit(NamedTuple):
    """A request with a valid share link. ``subpath``: the path components below the shared path."""

    request: Request
    share: Share
    subpath: list[str]

    @property
    def path(self) -> str:
        """The normalized path that the visitor requested. Raises InvalidPath."""
        top = "" if self.share.path == paths.ROOT else self.share.path
        return paths.normalize("/".join([top, *self.subpath]) or paths.ROOT)


class ShareLinkRoutes(RouteGroup):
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
            Parameter("download", "Download the file as an attachment, or the directory as a ZIP file.", FLAG_SCHEMA),
            Parameter("view", "Return the file's content instead of a web page, even to a browser.", FLAG_SCHEMA),
            Parameter("after", "Continue the directory listing after this key."),
        ),
        responses={
            200: ResponseSpec("A web page, or the file's content.", "*/*"),
            206: ResponseSpec("The requested byte range.", "*/*"),
            304: ResponseSpec("The file has not been modified."),
        },
        raises=(
            errors.NotFound,
            errors.PreconditionFailed,
            errors.RangeNotSatisfiable,
            errors.TooLarge,
            errors.ChunkUnavailable,
        ),
    )
    async def get(self, request: Request) -> Response:
        return await self._run_with_error_pages(request, self._authorize_and_serve)

    @operation(
        "POST /s/{secret}",
        "Submit the password for a share link.",
        text="The response sets a cookie that grants access to the link.",
        body="application/x-www-form-urlencoded",
        responses={303: ResponseSpec("The password is correct. Redirects to the link's page.")},
        raises=(errors.NotFound,),
    )
    async def submit_password(self, request: Request) -> Response:
        return await self._run_with_error_pages(request, self._handle_password_form)

    async def _run_with_error_pages(
        self, request: Request, handler: Callable[[ShareLinkVisit], Awaitable[Response]]
    ) -> Response:
        """Run ``handler``. Errors become HTML pages for browsers, and problem details for other clients."""
        try:
            response = await handler(await self._resolve_share_link(request))
        except errors.RaftfsError as failure:
            error = redact_error(failure, request.disclosure)
            response = problem_response(error, write=request.write)
            if isinstance(error, errors.Unauthorized):
                response.headers["WWW-Authenticate"] = 'Basic realm="link"'
            if _wants_html(request):
                response.headers.popall("WWW-Authenticate", None)  # avoids the browser's own password dialog
                response.body = share_pages.render_error(error)
                response.headers.update(share_pages.PAGE_HEADERS)
        response.headers["Vary"] = "Accept"
        response.headers["X-Robots-Tag"] = "noindex"
        return response

    async def _resolve_share_link(self, request: Request) -> ShareLinkVisit:
        """Look up the share that the link's secret identifies. Raises NotFound, Unavailable."""
        secret, *below = request.path.removesuffix("/").split("/")
        secret = Secret(secret)
        digest = share_digest(secret)
        share = None if digest is None else await self.service.access.find_share_link(digest, request.remaining_s())
        if share is None:
            raise errors.NotFound(LINK_NOT_FOUND_DETAIL)
        request.subject, request.client.name = share.name, f"link {share.name}"
        return ShareLinkVisit(request, share, below)

    async def _authorize_and_serve(self, visit: ShareLinkVisit) -> Response:
        """Check the link's password, if any, then serve the requested path. Raises NotFound, Unauthorized."""
        request, share = visit.request, visit.share
        if share.password is not None and not _has_password_cookie(request, share):
            await self._check_password(share, _basic_auth_password(request))
        caller = Caller(request.client.name, [Grant("reader", share.path)], share=share)
        request.client.touched = caller.touched
        request.claim_connection_share(caller.name)
        request.disclosure = Disclosure.NONE  # from here on, errors may name the shared path
        try:
            with self.service.access.acting_as(caller):
                return await self._serve_path(visit)
        except _MASKED_ERRORS:
            raise errors.NotFound(LINK_NOT_FOUND_DETAIL) from None

    async def _handle_password_form(self, visit: ShareLinkVisit) -> Response:
        """Check the submitted password, and redirect back to the page with a cookie that grants access."""
        request, share = visit.request, visit.share
        fields = RedactedDict(parse_qs((await request.body.read_all(SHARE_FORM_BYTES_MAX)).decode("utf-8", "replace")))
        url_path = redact(request.target.partition("?")[0])
        response = Response(status=303, headers={"Location": url_path, "Cache-Control": "no-store"})
        if share.password is not None and share.digest is not None:
            await self._check_password(share, fields.get("password", [""])[0])
            prefix = request.client.folder or request.headers.get(header_names.PATH_PREFIX, "")
            prefix = prefix if _SAFE_URL_PREFIX.fullmatch(prefix) else ""
            secure = "; Secure" if request.headers.get("Origin", "").startswith("https:") else ""
            value = Secret(password_cookie_value(share.password, share.digest))
            link = Secret("/".join(url_path.split("/")[:3]))
            cookie = redact(f"{_COOKIE_NAME}={value}; Path={prefix}{link}; HttpOnly; SameSite=Lax{secure}")
            response.headers["Set-Cookie"] = cookie
        return response

    async def _check_password(self, share: Share, password: str | None) -> None:
        """Raise Unauthorized if the password is missing or wrong, and TooManyRequests after too many failures."""
        password = redact(password)
        assert share.password is not None
        assert share.digest is not None
        if not password:
            raise errors.Unauthorized("this link requires a password")
        if not await self._passwords.is_correct(password, share.password, share.digest):
            raise errors.Unauthorized("the password is incorrect")

    async def _serve_path(self, visit: ShareLinkVisit) -> Response:
        request, path = visit.request, visit.path
        files, read = self.service.files, ReadOptions(timeout_s=request.remaining_s())
        stat, _ = await files.stat(path, read)
        if stat.is_directory:
            if request.query.get("download"):
                archive = await archive_response(files, path, None, read, is_head=request.is_head)
                return _strip_internal_headers(archive, request)
            after = request.query.get("after")
            page, _ = await files.query(
                path,
                read,
                lambda reader: reader.run_query(
                    list_key_page, path, limit=PAGE_ENTRIES_DEFAULT, recursive=False, after=after
                ).with_stats(),
            )
            return _html_response(share_pages.render_directory(_page_location(visit), page))
        opened = await files.open(path, read)
        if _wants_html(request):
            return _html_response(
                share_pages.render_file(_page_location(visit), opened.stat, await _read_text_preview(opened))
            )
        response = _strip_internal_headers(file_response(opened, request), request)
        response.headers["Content-Disposition"] = content_disposition(
            paths.split(path)[1], attachment=request.query.get("download")
        )
        return response


def _page_location(visit: ShareLinkVisit) -> share_pages.SharePageLocation:
    raw = visit.request.target.partition("?")[0]
    names = [paths.split(visit.share.path)[1] or "Files", *visit.subpath]
    return share_pages.SharePageLocation(names, raw.rpartition("/")[2])


def _html_response(body: bytes) -> Response:
    return Response(body, headers=share_pages.PAGE_HEADERS)


def _wants_html(request: Request) -> bool:
    """Return True if a browser is navigating to the link, rather than loading an image or downloading a file."""
    wants_content = request.query.get("download") or request.query.get("view") or "Range" in request.headers
    return "text/html" in request.headers.get("Accept", "") and not wants_content


def _strip_internal_headers(response: Response, request: Request) -> Response:
    """Remove the ``Raftfs-*`` headers that reveal more than the content, and the body of a HEAD response."""
    for name in [name for name in response.headers if name.startswith("Raftfs-") and name != header_names.ERROR]:
        response.headers.popall(name, None)
    response.headers["Referrer-Policy"] = "no-referrer"  # a stored HTML file must not leak the link
    if request.is_head and not isinstance(response.body, bytes):
        response.body = b""  # its length is in the headers
    return response


async def _read_text_preview(opened: OpenFile) -> bytes:
    if not share_pages.is_text_file(opened.stat):
        return b""
    return b"".join([piece async for piece in opened.read(0, min(opened.stat.size, SHARE_TEXT_BYTES_MAX))])


def _has_password_cookie(request: Request, share: Share) -> bool:
    assert share.password is not None
    assert share.digest is not None
    # SameSite would let pages on other ports and sibling host names embed the file. They may only link to it.
    if request.headers.get("Sec-Fetch-Site") == "same-site" and request.headers.get("Sec-Fetch-Dest") != "document":
        return False
    expected = redact(f"{_COOKIE_NAME}={password_cookie_value(share.password, share.digest)}".encode())
    given = map(Secret, ";".join(request.headers.getall("Cookie", ())).split(";"))
    return any(hmac.compare_digest(expected, each.strip().encode("utf-8", "replace")) for each in given)


def _basic_auth_password(request: Request) -> str | None:
    scheme, _, text = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() != "basic":
        return None
    try:
        return base64.b64decode(text.strip(), validate=True).decode("utf-8", "replace").partition(":")[2]
    except binascii.Error, ValueError:
        return None
