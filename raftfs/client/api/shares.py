"""``fs.shares``: share links, public paths and public versions, which need no token to read."""

import builtins
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from functools import partial
from typing import Any

from raftfs import limits
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.api.transfer import for_each
from raftfs.client.http import encoding
from raftfs.client.http.encoding import named_target
from raftfs.common import paths
from raftfs.common.net.tokens import make_share_secret, share_digest, share_name
from raftfs.common.paths import StorePath
from raftfs.common.redaction import Secret
from raftfs.common.revisions import FileRevision
from raftfs.errors import Conflict, Forbidden, NotADirectory, NotFound, Unauthorized
from raftfs.models import Consistency, Entry, PublicRequest, ShareEntry, ShareList, ShareRequest
from raftfs.models.bucket_policy import PolicyEntry, denied_reads
from raftfs.models.public_access import PublicAccess, PublicEntryList, PublicSource, describe_remaining, in_effect
from raftfs.models.validation import build_model

_SHARE_LINK_PREFIX = "/s/"


class Shares[C](Namespace[C]):
    """Share links and public files."""

    @call
    async def create(
        self,
        path: StorePath,
        *,
        expires_s: float | None = None,
        password: str | None = None,
        public: bool = False,
        listing: bool = True,
        revision: FileRevision | None = None,
        timeout: float | None = None,
    ) -> str:
        """Create and return a share link, which lets anyone who has it read a file or a directory tree. Save the link:
        the servers store only its SHA-256 hash, so it cannot be shown again.

        The link serves the current contents of the path, until that is deleted or moved, or your token is revoked. Its
        URL starts with this client's first endpoint.

        - ``expires_s``: the link's lifetime in seconds, at most one year. The default is 7 days. A share never outlives
          the expiry of this client's access token.
        - ``password``: a password that visitors must enter.
        - ``public``: make the path readable by anyone, without a secret, until ``delete`` is called or ``expires_s``
          has passed. Returns the path's URL in the HTTP API.
        - ``listing``: if False, a public share lets anyone read the files whose paths they know, but reveals no names.
          To allow listing later, call ``delete`` first; otherwise AlreadyExists is raised.
        - ``revision``: share a file only as long as its contents are those written at this revision.

        Raises NotFound, and Forbidden if you do not have write permission on the path.
        """
        return (await self._create_share(path, expires_s, password, public, listing, revision, timeout))[0]

    @call
    async def list(self, *, token: str | None = None, timeout: float | None = None) -> builtins.list[ShareEntry]:
        """Return the shares on paths where you have write permission, sorted by path. ``token``: return only those that
        ``admin.tokens.revoke(token, shares=True)`` would revoke."""
        return (await self._get("/v1/shares", ShareList, timeout, token=token)).shares

    @call
    async def delete(self, share: StorePath, *, timeout: float | None = None) -> None:
        """Revoke a share, effective from the next request. ``share`` is the link, its name as returned by ``list``,
        or a path, which revokes all shares of that path and the ACL of its current version (see ``set_public``).
        A bucket policy that denies reads is deleted only by its name. Raises NotFound, Forbidden, and Conflict if such
        a policy keeps the path public."""
        text = str(share)
        if text.startswith("/"):
            await self._delete_at_path(paths.normalize(text), timeout)
            return
        digest = share_digest(text.partition(_SHARE_LINK_PREFIX)[2].partition("/")[0]) if "://" in text else None
        await self._delete(named_target("shares", text if digest is None else share_name(digest)), timeout)

    async def _delete_at_path(self, path: str, timeout: float | None) -> None:
        shares = [one for one in await self.list(timeout=timeout) if one.path == path]
        # Without its Deny, the ACLs and shares in the bucket would publish more than before.
        keeps_policy = any(one.policy for one in shares) and await self._denies_reads(path[1:], timeout)
        names = [one.name for one in shares if not (one.policy and keeps_policy)]
        is_flagged = await self._is_public_version(path, timeout)
        if is_flagged:
            await self._remove_acl(path, timeout)
        for name in names:
            await self._delete(named_target("shares", name), timeout)
        if keeps_policy and any(source.type == "policy" for source in (await self._explain(path)).in_effect):
            raise Conflict(
                f"{path} is still public through its bucket policy, which stays because of its Deny: end all public "
                f"access with `raftfs bucket set {path[1:]} --private`"
            )
        if not is_flagged and not names:
            raise NotFound(await self._describe_unshared(path))

    async def _denies_reads(self, bucket: str, timeout: float | None) -> bool:
        document = (await self._get(named_target("policies", bucket), PolicyEntry, timeout)).document
        return document is not None and denied_reads(document, bucket) is not None

    @call
    async def set_public(
        self,
        path: StorePath,
        public: bool = True,
        *,
        if_match: FileRevision | None = None,
        version_id: str | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Let anyone read the current version of a file without a token, or stop that, and return its entry. This is
        S3's ACL ``public-read``. The file is private again once it is overwritten, appended to, moved or deleted. A
        public directory exposes its metadata, but none of its entries.

        Unlike a share, this does not end with your token, and any number of files can be public.

        - ``if_match``: change the entry only if it has this revision; otherwise raise PreconditionFailed.
        - ``version_id``: remove the flag of this older version.

        Raises NotFound, and Forbidden if you do not have write permission on the path or its bucket blocks public ACLs.
        With False, it removes the ACL, and then raises Conflict if the file, or anything in the directory, is still
        public. The error names the cause.
        """
        entry = await self._set_flag(path, public, if_match=if_match, version_id=version_id, timeout=timeout)
        if not public and entry.type == "directory":
            await self._require_private(entry.path)
        return entry

    async def _set_flag(
        self,
        path: StorePath,
        public: bool,
        *,
        if_match: FileRevision | None = None,
        version_id: str | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Like ``set_public``, but for a directory, ignore what is in it."""
        normal = paths.normalize(path)
        body = build_model(PublicRequest, path=normal, public=public, if_match=if_match, version_id=version_id)
        return await self._write("POST", "/v1/public", body, Entry, timeout)

    async def _remove_acl(self, path: str, timeout: float | None = None) -> None:
        """Remove the public flag of the current version, even if something else keeps it public."""
        try:
            await self._set_flag(path, False, timeout=timeout)
        except Conflict as error:
            if error.outcome != "applied":
                raise

    async def _remove_acls(self, top: str) -> int:
        """Remove the public flags at and below a path, even suspended ones, and return their number."""

        async def remove(path: str) -> None:
            with suppress(NotFound, NotADirectory):  # it was deleted or moved since, so it is no longer public
                await self._remove_acl(path)

        entry = await self._client.stat(top)
        count = int(entry.public)
        if entry.public:
            await remove(entry.path)
        if entry.type == "directory":
            async for page in self._public_pages(top, None):
                flagged = [one.path for one in page.entries if one.public]
                await for_each(flagged, remove, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
                count += len(flagged)
        return count

    async def _require_private(self, path: str, ignored: Callable[[PublicSource], bool] = lambda _: False) -> None:
        """Raise Conflict if anything at or below a directory is public, except through ``ignored`` sources."""
        access = await self._explain(path)
        remaining = [source for source in access.in_effect if not ignored(source)]
        if not remaining and not access.is_complete:
            async with aclosing(self._public_pages(path, None)) as pages:
                async for page in pages:
                    sources = in_effect(source for entry in page.entries for source in entry.public_sources)
                    found = next((one for one in sources if one.is_acl_of_object and not ignored(one)), None)
                    if found is not None:
                        remaining = [found.model_copy(update={"covers": "contents"})]
                        break
        if remaining:
            raise Conflict(describe_remaining(path, remaining))

    async def _create_share(
        self,
        path: StorePath,
        expires_s: float | None,
        password: str | None,
        public: bool,
        listing: bool,
        revision: FileRevision | None = None,
        timeout: float | None = None,
    ) -> tuple[str, ShareEntry]:
        """Create a share as ``create`` does, and return both its URL and its entry."""
        normal, endpoint = paths.normalize(path), self._client.options.endpoints[0]
        secret = Secret(make_share_secret())
        digest = None if public else share_digest(secret)
        body = build_model(
            ShareRequest,
            path=normal,
            sha256=None if digest is None else digest.hex(),
            public=public,
            expires_s=expires_s,
            password=password,
            revision=revision,
            listing=None if listing else False,
        )
        entry = await self._write("POST", "/v1/shares", body, ShareEntry, timeout)
        return f"{endpoint}{encoding.file_url_path(normal) if public else _SHARE_LINK_PREFIX + secret}", entry

    async def _explain(self, path: StorePath, *, search_s: float | None = None, **read: Any) -> PublicAccess:
        """Return what makes the path or something below it public.
        ``search_s``: for how long to search its files for an ACL. ``read``: the consistency, as for ``stat``."""
        search_ms = None if search_s is None else round(search_s * 1000)
        target = "/v1/public" + encoding.quote_path(path)
        return await self._get(target, PublicAccess, None, search_ms=search_ms, **_freshness(**read))

    async def _explain_if_permitted(self, path: StorePath, **options: Any) -> PublicAccess | None:
        try:
            return await self._explain(path, **options)
        except Forbidden, Unauthorized:
            return None

    async def _public_pages(self, path: StorePath, glob: str | None, **read: Any) -> AsyncGenerator[PublicEntryList]:
        """Yield the public entries below a directory. Raises NotADirectory."""
        target = "/v1/public-entries" + encoding.quote_path(path)
        get_page = partial(self._get, target, PublicEntryList, None, glob=glob, **_freshness(**read))
        page = await get_page()
        with self._client._new_holds() as holds:
            while page.next is not None:
                holds.add(path, page.revision)
                yield page
                page = await get_page(cursor=page.next)
        yield page

    async def _describe_unshared(self, path: str) -> str:
        access = await self._explain_if_permitted(path, search_s=0)
        if access is None or not (access.in_effect or access.is_complete):
            return f"{path} has no share of its own"
        if not access.in_effect:
            return f"{path} is not shared"
        source = access.in_effect[0]
        subject = "it is public" if source.covers == "entry" else "files in it are public"
        cause = f"{subject} through {source.describe()}"
        return f"{path} has no share of its own, but {cause}: end that with `{source.ending_command(path)}`"

    async def _is_public_version(self, path: str, timeout: float | None) -> bool:
        try:
            return (await self._client.stat(path, timeout=timeout)).public
        except NotFound, NotADirectory, Forbidden:
            return False


def _freshness(consistency: Consistency = "linearizable", max_staleness: float | None = None) -> dict[str, str]:
    return encoding.read_query_params(consistency, max_staleness, None)
