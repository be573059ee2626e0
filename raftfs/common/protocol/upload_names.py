"""The upload names from which the leader can tell that nobody will resume an upload.

A *private* upload is known only to the process that sends it, its *owner*. The owner renews it while it needs it, and
the leader aborts it soon after the renewals stop. Releases that do not know these names let it expire like any other.

An S3 multipart upload consists of several uploads, which are named after its id:

- ``s3u-ID``: the multipart upload itself, with the metadata of the future object
- ``s3b-ID-NUMBER-RANDOM``: the data of a part, which is private until its record exists
- ``s3p-ID-NUMBER-RANDOM``: the record of that part, with its checksums; the newest one for each number wins

Gateways before 0.4.0 name the data ``s3b-ID-RANDOM``, unrelated to its record.
"""

import re
import secrets
from typing import Final, NamedTuple, Self

from raftfs import limits

UPLOAD_NAME: Final = re.compile(r"[A-Za-z0-9_-]{22,64}")  # at least 16 random bytes, in base64
MULTIPART_ID: Final = re.compile(r"[A-Za-z0-9_-]{32}L?")
"""Gateways of earlier releases added the suffix to the ID of an upload with a lock."""

_OWNER: Final = re.compile(r"raftfs-tmp-([1-9][0-9]{0,4})-[0-9a-f]{20}")
_PART: Final = re.compile(rf"s3[bp]-({MULTIPART_ID.pattern})-([0-9]{{5}})-([0-9a-f]{{16}})")
_OLDER_PART_DATA: Final = re.compile(rf"s3b-({MULTIPART_ID.pattern})-[0-9a-f]{{16}}")


class Owner(NamedTuple):
    """The owner of private uploads, whose names start with ``name``. That is a valid upload name too, and renewing it
    renews them all. It includes ``idle_s``, the time for which they outlive the last renewal."""

    name: str
    idle_s: int

    @classmethod
    def make(cls, idle_s: int | None = None) -> Self:
        if idle_s is None:
            idle_s = limits.PRIVATE_UPLOAD_IDLE_S
        return cls(f"raftfs-tmp-{idle_s}-{secrets.token_hex(10)}", idle_s)

    def make_upload_name(self) -> str:
        return self.name + secrets.token_urlsafe(15)


def private_owner(name: str) -> Owner | None:
    """Return the owner of the upload with this name, or None if it is not private."""
    match = _OWNER.match(name)
    return None if match is None else Owner(match[0], int(match[1]))


def multipart_name(multipart_id: str) -> str:
    return f"s3u-{multipart_id}"


def is_multipart_name(name: str) -> bool:
    return name.startswith("s3u-") and MULTIPART_ID.fullmatch(name.removeprefix("s3u-")) is not None


def multipart_id_of_part(name: str) -> str | None:
    """Return the id of the multipart upload if the name is that of a part's data or record."""
    match = _PART.fullmatch(name) or _OLDER_PART_DATA.fullmatch(name)
    return None if match is None else match[1]


class PartNames(NamedTuple):
    """The names of the uploads for one attempt to send a part of a multipart upload."""

    multipart_id: str
    number: int
    attempt: str

    @classmethod
    def make(cls, multipart_id: str, number: int) -> Self:
        return cls(multipart_id, number, secrets.token_hex(8))

    @classmethod
    def parse(cls, name: str) -> Self | None:
        """Return the names of a part, given that of its data or record."""
        match = _PART.fullmatch(name)
        return None if match is None else cls(match[1], int(match[2]), match[3])

    @property
    def data(self) -> str:
        return f"s3b-{self.multipart_id}-{self.number:05}-{self.attempt}"

    @property
    def data_owner(self) -> Owner:
        return Owner(self.data, limits.PRIVATE_UPLOAD_IDLE_S)

    @property
    def record(self) -> str:
        return f"s3p-{self.multipart_id}-{self.number:05}-{self.attempt}"
