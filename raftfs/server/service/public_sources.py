"""Answers "is this public, and why?" for every display, by the rules that serve anonymous requests."""

from typing import Literal

from raftfs.common import buckets, paths
from raftfs.models.bucket_policy import find_overlap
from raftfs.models.public_access import PublicSource, in_effect
from raftfs.server.service import public_shares
from raftfs.server.service.public_shares import PublicRead
from raftfs.server.state import Reader
from raftfs.server.state.access.anonymous_writers import load_anonymous_token, token_of
from raftfs.server.state.commands import Share, Stat
from raftfs.server.state.reads.access import read_public_shares, read_public_shares_below, read_public_shares_of
from raftfs.server.state.reads.suspensions import read_flag_suspension


class PublicSources:
    """Use it within one read transaction, because it caches the shares of directories."""

    def __init__(self, reader: Reader, now_ms: int) -> None:
        self._reader = reader
        self._now_ms = now_ms
        self._shares_by_directory: dict[str, list[Share]] = {}

    def explain(self, path: str, stat: Stat | None, *, with_contents: bool) -> list[PublicSource]:
        """Return what lets anyone read the file or list the directory. ``stat`` is None if the path does not exist.
        ``with_contents``: add the shares and policies that give access only to something below it."""
        is_directory = stat is not None and stat.is_directory
        with_contents = with_contents and (stat is None or is_directory)
        sources = []
        for share in self._covering_shares(path):
            found = self._explain_entry(share, path, is_directory)
            if with_contents and not in_effect(found):  # one bucket can suspend the listing of the root, but no more
                contents = self._explain_contents(share, path)
                found = in_effect(contents) or found or contents
            sources += found
        if stat is not None and stat.is_public:
            is_suspended = self._reader.run_query(read_flag_suspension, path)
            sources.append(PublicSource(type="acl", path=path, is_suspended=is_suspended))
        if with_contents:
            for share in self._reader.run_query(read_public_shares_below, path, self._now_ms):
                sources += self._explain_contents(share, share.path)
        return sources

    def _covering_shares(self, path: str) -> list[Share]:
        own = self._reader.run_query(read_public_shares_of, path, self._now_ms)
        if path == paths.ROOT:
            return own
        parent, _ = paths.split(path)
        if parent not in self._shares_by_directory:
            self._shares_by_directory[parent] = self._reader.run_query(read_public_shares, parent, self._now_ms)
        return [*own, *self._shares_by_directory[parent]]

    def _explain_entry(self, share: Share, path: str, is_directory: bool) -> list[PublicSource]:
        allows = public_shares.allows_listing if is_directory else public_shares.allows_reading
        if not allows(share, path):
            return []
        read = PublicRead(path, "" if is_directory else None)
        return [_describe(share, "entry", public_shares.is_suspended(self._reader, share, read))]

    def _explain_contents(self, share: Share, path: str) -> list[PublicSource]:
        """Return the share, which is at or above the path, if it gives any access there."""
        below = f"{path}/*"[len(share.path) + 1 :]
        if share.policy is None or find_overlap(share.policy.readable, [below]):
            is_suspended = public_shares.is_suspended(self._reader, share, PublicRead(path, None))
        elif find_overlap([pattern for _, pattern in share.policy.writable], [below]):
            is_suspended = self._reader.run_query(load_anonymous_token, token_of(share)) is None
        else:
            return []
        return [_describe(share, "contents", is_suspended)]


def _describe(share: Share, covers: Literal["entry", "contents"], is_suspended: bool) -> PublicSource:
    return PublicSource(
        type=_type_of(share),
        path=share.path,
        name=share.name,
        covers=covers,
        listing=share.lists,
        is_suspended=is_suspended,
    )


def _type_of(share: Share) -> Literal["share", "policy", "acl"]:
    if share.policy is not None:
        return "policy"
    is_bucket_acl = share.lists and buckets.is_bucket_path(share.path) and not share.is_of_file
    return "acl" if is_bucket_acl or share.revision is not None else "share"
