"""The pages of a tree export as msgspec structs, which decode faster than the models in ``raftfs.models``."""

from typing import Final, Literal

import msgspec

from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.common.wording import describe_decode_error
from raftfs.errors import BadAnswer


class TreeAuthor(msgspec.Struct, frozen=True, omit_defaults=True):
    """The msgspec equivalent of ``raftfs.models.Author``."""

    type: str
    name: str
    provider: str | None = None
    subject: str | None = None


class TreeEntry(msgspec.Struct):
    """The msgspec equivalent of ``raftfs.models.ExportEntry``, with ``data`` as bytes."""

    path: str
    type: Literal["file", "directory"]
    size: int
    revision: FileRevision
    created_ms: int
    modified_ms: int
    content_type: str | None = None
    metadata: dict[str, str] = {}
    inode: int | None = None
    offset: int = 0
    more: bool = False
    chunks: list[tuple[str, int]] = []
    data: bytes | None = None
    author: TreeAuthor | None = None
    version_id: str | None = None
    public: bool = False
    names_changed_ms: int = 0
    contents_revision: int = 0


class PrunedTreeEntry(msgspec.Struct):
    """The msgspec equivalent of ``raftfs.models.PrunedEntry``."""

    path: str
    type: Literal["file", "directory"]
    inode: int | None = None


class TreePage(msgspec.Struct):
    entries: list[TreeEntry]
    next: str | None
    revision: StoreRevision
    pruned: list[PrunedTreeEntry] = []


class _ExportPageCursor(msgspec.Struct):
    next: str | None


_page_decoder: Final = msgspec.json.Decoder(TreePage)
_cursor_decoder: Final = msgspec.json.Decoder(_ExportPageCursor)


def decode_next_cursor(body: bytes, url: str) -> str | None:
    """Decode only the next page's cursor from an export response, which is fast. Raises BadAnswer."""
    return _decode(_cursor_decoder, body, url).next


def decode_page(body: bytes, url: str) -> TreePage:
    return _decode(_page_decoder, body, url)


def _decode[T](decoder: msgspec.json.Decoder[T], body: bytes, url: str) -> T:
    try:
        return decoder.decode(body)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BadAnswer(
            f"the response from {url} is not a valid export page ({describe_decode_error(error)})"
        ) from None
