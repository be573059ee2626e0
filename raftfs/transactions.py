"""The JSON objects of transactions. The rules of ``raftfs.models`` apply to them, too."""

from __future__ import annotations

from typing import Annotated, Literal, Self

from pydantic import ConfigDict, Field, model_validator

from raftfs.limits import COMPOSE_PARTS_MAX, FILE_BYTES_MAX, TRANSACTION_OPERATIONS_MAX
from raftfs.markers import MarkerChange
from raftfs.models import EntryType, MetadataPatch, MoveRequest, _Answer, _Request, _Revision


class Precondition(_Request):
    """A condition for a transaction: an entry exists at ``path`` before it, with this ``revision`` and ``type`` if they
    are given. With ``exists`` false: there is no entry."""

    path: str
    exists: bool = True
    revision: _Revision | None = None
    type: EntryType | None = None

    @model_validator(mode="after")
    def _check(self) -> Self:
        if not self.exists and (self.revision is not None or self.type is not None):
            raise ValueError("what does not exist has no revision and no type")
        return self


class _Bytes(_Request):
    """Content for a file: either ``data`` (base64), or ``text``, or the ``size`` bytes of the ``upload`` with this
    name."""

    model_config = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")

    data: bytes | None = None
    text: str | None = None
    upload: str | None = None
    size: int | None = Field(default=None, ge=0, le=FILE_BYTES_MAX)

    @model_validator(mode="after")
    def _check(self) -> Self:
        if [self.data, self.text, self.upload].count(None) != 2 or (self.upload is None) != (self.size is None):
            raise ValueError("give either data, or text, or upload with its size")
        return self


class WriteOperation(_Bytes):
    """Create or replace a file. ``if_match`` is the revision that the old file must have."""

    op: Literal["write"] = "write"
    path: str
    content_type: str | None = None
    metadata: dict[str, str] = Field(default_factory=dict)
    if_match: _Revision | None = None
    if_absent: bool = False
    parents: bool = False


class FilePart(_Request):
    """A part of a composed file. It is one of these: ``length`` bytes of the file at ``path`` from ``offset`` on
    (without ``length``: up to its end), as the file was at ``revision``; all bytes of the ``upload`` with this name;
    ``data`` (base64); or ``text``."""

    model_config = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")

    path: str | None = None
    offset: int = Field(default=0, ge=0, le=FILE_BYTES_MAX)
    length: int | None = Field(default=None, ge=0, le=FILE_BYTES_MAX)
    revision: _Revision | None = None
    upload: str | None = None
    data: bytes | None = None
    text: str | None = None

    @model_validator(mode="after")
    def _check(self) -> Self:
        if [self.path, self.upload, self.data, self.text].count(None) != 3:
            raise ValueError("give either path, or upload, or data, or text")
        if self.path is None and (self.offset, self.length, self.revision) != (0, None, None):
            raise ValueError("offset, length and revision go with path")
        return self


class ComposeRequest(_Request):
    """Create or replace the file at ``path`` with the bytes of all ``parts``, one after the other."""

    path: str
    parts: list[FilePart] = Field(max_length=COMPOSE_PARTS_MAX)
    content_type: str | None = None
    metadata: dict[str, str] = Field(default_factory=dict)
    if_match: _Revision | None = None
    if_absent: bool = False
    parents: bool = False


class ComposeOperation(ComposeRequest):
    """Like ``POST /v1/compose``. The sources are read as they were before the transaction."""

    op: Literal["compose"] = "compose"


class AppendOperation(_Bytes):
    """Append data to a file. ``offset`` is the size that the file must have before. ``create`` creates a missing file,
    with ``content_type`` and ``parents``."""

    op: Literal["append"] = "append"
    path: str
    offset: int | None = Field(default=None, ge=0, le=FILE_BYTES_MAX)
    if_match: _Revision | None = None
    create: bool = True
    content_type: str | None = None
    parents: bool = False


class MkdirOperation(_Request):
    """Create a directory."""

    op: Literal["mkdir"] = "mkdir"
    path: str
    parents: bool = False
    exist_ok: bool = False


class RemoveOperation(_Request):
    """Remove a file or directory; with ``type``, only an entry of this type. ``recursive`` removes a directory with all
    entries in it."""

    op: Literal["remove"] = "remove"
    path: str
    type: EntryType | None = None
    recursive: bool = False
    if_match: _Revision | None = None


class RenameOperation(MoveRequest):
    """Like ``POST /v1/rename``."""

    op: Literal["rename"] = "rename"


class CopyOperation(MoveRequest):
    """Like ``POST /v1/copy``."""

    op: Literal["copy"] = "copy"


class MetadataOperation(MetadataPatch):
    """Change the metadata and the content type, like ``PATCH /v1/files/{path}``."""

    op: Literal["metadata"] = "metadata"
    path: str
    if_match: _Revision | None = None


class RevertOperation(_Request):
    """For replicators, in a transaction with a ``marker``: restore the file that was at ``path`` at ``revision``. This
    copies no bytes, so a full cluster accepts it."""

    op: Literal["revert"] = "revert"
    path: str
    revision: _Revision


Operation = Annotated[
    WriteOperation
    | AppendOperation
    | ComposeOperation
    | MkdirOperation
    | RemoveOperation
    | RenameOperation
    | CopyOperation
    | MetadataOperation
    | RevertOperation,
    Field(discriminator="op"),
]


class TransactionRequest(_Request):
    """The body of ``POST /v1/transactions``: if all conditions in ``if`` hold, the operations in ``do`` are applied in
    order. Each sees the results of those before it. ``marker`` is for replicators, and needs ``admin:/``."""

    conditions: list[Precondition] = Field(alias="if", default_factory=list, max_length=TRANSACTION_OPERATIONS_MAX)
    operations: list[Operation] = Field(alias="do", default_factory=list, max_length=TRANSACTION_OPERATIONS_MAX)
    marker: MarkerChange | None = None


class OperationResult(_Answer):
    """The entry at an operation's path (for a rename or copy: at ``to``) right after the operation; for a removal, the
    removed entry."""

    type: EntryType
    size: int
    revision: int


class TransactionResult(_Answer):
    """One result for each operation. ``revision`` is the revision of the tree after all of them."""

    revision: int
    results: list[OperationResult]
