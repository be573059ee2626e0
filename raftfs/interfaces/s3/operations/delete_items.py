"""The items of a delete request, and their outcomes."""

from typing import NamedTuple, TypeAlias

from raftfs.interfaces.s3.conditions import DeleteCondition
from raftfs.interfaces.s3.protocol.errors import S3Error


class DeleteItem(NamedTuple):
    """A key or one of its versions. ``recursive``: also the keys below it."""

    key: str
    version: str | None = None
    condition: DeleteCondition = DeleteCondition()
    recursive: bool = False


class Deleted(NamedTuple):
    """``version_id``: of the new delete marker, or of the version or marker that was deleted; "" if there is none."""

    version_id: str = ""
    is_marker: bool = False


Outcome: TypeAlias = Deleted | S3Error
