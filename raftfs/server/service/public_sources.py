"""Answers "is this public, and why?" for every display, by the rules that serve anonymous requests."""

from typing import Literal

from raftfs.common import buckets, paths
from raftfs.models.bucket_policy import DeniedReads, find_overlap
from raftfs.models.public_access import PublicSource, in_effect
from raftfs.server.service import public_shares
from raftfs.server.service.public_shares import Denials, PublicRead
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
        self._acls_by_bucket: dict[str, list[Share]] = {}

    def explain(self, path: str, stat: Stat | None, *, with_contents: bool) -> list[PublicSource]:
        """Return what lets anyone read the file or list the directory. ``stat`` is None if the path does not exist.
        ``with_contents``: add the shares and policies that give access only to something below it."""
        is_directory = stat is not None and stat.is_directory
        with_contents = with_contents and (stat is None or is_directory)
        sources = []
        shares = self._covering_shares(path)
        denials = public_shares.denials_of(shares)
        if is_directory:
            shares += self._bucket_acl(path)
        for share in shares:
            found = self._explain_entry(share, path, is_directory, denials)
            if with_contents and not in_effect(found):  # one bucket can suspend the listing of the root, but no more
                contents = self._explain_contents(share, path, denials)
                found = in_effect(contents) or found or contents
            sources += found
        if stat is not None and stat.is_public and not any(_is_acl_of(share, path) for share in shares):
            is_suspended = self._reader.run_query(read_flag_suspension, path)
            is_denied = public_shares.is_denied(self._reader, denials, PublicRead(path, None))
            sources.append(_with_effect(PublicSource(type="acl", path=path), is_suspended, is_denied))
        if with_contents:
            below = self._reader.run_query(read_public_shares_below, path, self._now_ms)
            denials = {**denials, **public_shares.denials_of(below)}
            for share in below:
                sources += self._explain_contents(share, share.path, denials)
        return sources

    def _bucket_acl(self, path: str) -> list[Share]:
        bucket = buckets.bucket_of(path) or path
        if bucket not in self._acls_by_bucket:
            acl = public_shares.find_bucket_acl(self._reader, bucket)
            self._acls_by_bucket[bucket] = [] if acl is None else [acl]
        return self._acls_by_bucket[bucket]

    def _covering_shares(self, path: str) -> list[Share]:
        own = self._reader.run_query(read_public_shares_of, path, self._now_ms)
        if path == paths.ROOT:
            return own
        parent, _ = paths.split(path)
        if parent not in self._shares_by_directory:
            self._shares_by_directory[parent] = self._reader.run_query(read_public_shares, parent, self._now_ms)
        return [*own, *self._shares_by_directory[parent]]

    def _explain_entry(self, share: Share, path: str, is_directory: bool, denials: Denials) -> list[PublicSource]:
        allows = public_shares.allows_listing if is_directory else public_shares.allows_reading
        if not allows(share, path):
            return []
        read = PublicRead(path, "" if is_directory else None)
        if read.lists_root:
            denials = public_shares.find_denials(self._reader, read, self._now_ms)
        is_suspended = public_shares.is_suspended(self._reader, share, read)
        is_denied = public_shares.is_denied(self._reader, denials, read)
        return [_with_effect(_describe(share, "entry"), is_suspended, is_denied)]

    def _explain_contents(self, share: Share, path: str, denials: Denials) -> list[PublicSource]:
        """Return the share, which is at or above the path, if it gives any access there."""
        below = f"{path}/*"[len(share.path) + 1 :]
        policy = share.policy
        is_writable = policy is not None and find_overlap([pattern for _, pattern in policy.writable], [below])
        if policy is None or find_overlap([*policy.readable, *policy.listable], [below]):
            is_suspended = public_shares.is_suspended(self._reader, share, PublicRead(path, None))
        elif is_writable:
            is_suspended = self._reader.run_query(load_anonymous_token, token_of(share)) is None
        else:
            return []
        denied = denials.get(buckets.bucket_of(path) or path)
        is_denied = denied is not None and not is_writable and _denies_contents(denied, share, path)
        return [_with_effect(_describe(share, "contents"), is_suspended, is_denied)]


def _denies_contents(denied: DeniedReads, share: Share, path: str) -> bool:
    """Return True if a policy leaves nothing of what the share allows at or below the path."""
    if share.is_of_file:
        return denied.denies_key(public_shares.key_of(path))
    prefix = public_shares.key_of(f"{path}/")
    if share.lists and not denied.denies_all_listings(prefix):
        return False
    return public_shares.stands_for_bucket_acl(share) or denied.denies_all_keys(prefix)


def _is_acl_of(share: Share, path: str) -> bool:
    return public_shares.stands_for_bucket_acl(share) and share.path == path


def _describe(share: Share, covers: Literal["entry", "contents"]) -> PublicSource:
    name = None if public_shares.stands_for_bucket_acl(share) else share.name
    return PublicSource(type=_type_of(share), path=share.path, name=name, covers=covers, listing=share.lists)


def _with_effect(source: PublicSource, is_suspended: bool, is_denied: bool) -> PublicSource:
    source.is_suspended = is_suspended or is_denied
    source.is_denied = is_denied and not is_suspended
    return source


def _type_of(share: Share) -> Literal["share", "policy", "acl"]:
    if public_shares.stands_for_bucket_acl(share):
        return "acl"
    if share.policy is not None:
        return "policy"
    is_bucket_acl = share.lists and buckets.is_bucket_path(share.path) and not share.is_of_file
    return "acl" if is_bucket_acl or share.revision is not None else "share"
