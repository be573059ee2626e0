"""Hides tags and bucket settings, which are stored as metadata, from those who read through a share. Of an entry
that they may list but not read, it hides all that S3's listings do not show."""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from raftfs.common.disk.file_attributes import S3_SUMS
from raftfs.common.protocol.object_metadata import CONTENT_TYPE_KEY, DIRECTORY_FLAG
from raftfs.server.service import public_shares, required_actions
from raftfs.server.service.caller import Caller
from raftfs.server.state.commands import Page, Stat

_S3_PREFIX: Final = "s3:"
_PUBLIC_S3_KEYS: Final = frozenset(
    {
        *S3_SUMS,
        CONTENT_TYPE_KEY,
        DIRECTORY_FLAG,
        "s3:cache-control",
        "s3:content-disposition",
        "s3:content-encoding",
        "s3:content-language",
        "s3:expires",
        "s3:x-amz-website-redirect-location",
    }
)
"""What gateways need to answer an anonymous GetObject. Any other key of S3, also a future one, is private."""
_LISTED_KEYS: Final = frozenset({*S3_SUMS, DIRECTORY_FLAG})


class VisibleMetadata:
    """Selects the metadata that a caller may see. It can be used in any thread."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._without_share: Caller | None = None  # None if no share is involved
        if caller.share is not None:
            own_grants = () if caller.record is None else caller.record.grants
            self._without_share = Caller(caller.name, own_grants)

    def select(self, path: str, metadata: dict[str, str]) -> dict[str, str]:
        """Return ``metadata`` itself if nothing in it is hidden."""
        if self._without_share is None or not metadata:
            return metadata
        # A token that may only read or change tags needs the share for the request, but not for the tags.
        if self._without_share.has_role(required_actions.STAT, path):
            return metadata
        if self._is_only_listed(path):
            return {key: value for key, value in metadata.items() if key in _LISTED_KEYS}
        return _public_part(metadata)

    def _is_only_listed(self, path: str) -> bool:
        share, read = self._caller.share, self._caller.public_read
        if share is None or read is None or read.listing_prefix is None:
            return False
        return public_shares.stands_for_bucket_acl(share) or public_shares.is_key_denied(self._caller.denials, path)

    def in_stat(self, stat: Stat) -> Stat:
        metadata = self.select(stat.path, stat.metadata)
        return stat if metadata is stat.metadata else replace(stat, metadata=metadata)

    def in_page(self, page: Page) -> Page:
        if self._without_share is None:
            return page
        return replace(page, entries=list(map(self.in_stat, page.entries)))


def _public_part(metadata: Mapping[str, str]) -> dict[str, str]:
    return {key: value for key, value in metadata.items() if key in _PUBLIC_S3_KEYS or not key.startswith(_S3_PREFIX)}
