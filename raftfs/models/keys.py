"""The JSON objects of the routes for S3 keys. The rules of ``raftfs.models`` apply to them, too."""

from pydantic import Field

from raftfs.limits import TRANSACTION_OPERATIONS_MAX
from raftfs.models.base import _FileRevision, _Request, _Response, _VersionId
from raftfs.models.transactions import ObjectConditionRequest


class KeyToDelete(_Request):
    """The S3 key at ``path``; with ``is_directory``, the one that ends with a slash. With ``version_id``, that version
    or delete marker is deleted permanently. Otherwise, ``recursive`` also deletes the keys below it.
    """

    path: str
    is_directory: bool | None = None
    version_id: _VersionId | None = None
    condition: ObjectConditionRequest | None = None
    recursive: bool | None = None


class DeleteKeysRequest(_Request):
    """The body of ``POST /v1/delete-keys``. With ``bypass_governance``, an administrator can delete versions that are
    retained in governance mode.
    """

    keys: list[KeyToDelete] = Field(min_length=1, max_length=TRANSACTION_OPERATIONS_MAX)
    bypass_governance: bool = False


class DeletedKey(_Response):
    """The result for one key. If it was not deleted, ``error`` is the code of the problem, and ``detail`` its message.
    ``version_id``: the ID of the new delete marker, or of the requested version or marker if that existed.
    """

    version_id: str | None = None
    is_delete_marker: bool = False
    error: str | None = None
    detail: str = ""


class DeletedKeys(_Response):
    """The results for the first keys of the request, in order. There is at least one. Keys without a result did not fit
    into one commit: send them again, with a new idempotency key.
    """

    results: list[DeletedKey]


class DirectoryKeyRequest(_Request):
    """The body of ``POST /v1/directory-keys``. The directory gets this ``metadata`` and ``public`` flag. Of its former
    metadata, it keeps only the mode and owner.
    """

    path: str
    metadata: dict[str, str]
    public: bool = False
    if_absent: bool = False
    if_match: _FileRevision | None = None
    condition: ObjectConditionRequest | None = None
