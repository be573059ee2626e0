"""Extended attributes: ``user.NAME`` maps to the file's metadata key NAME. Values that are not printable text are
stored in base64, and names that are not usable as keys get the prefix ``xattr:``."""

from __future__ import annotations

import binascii
import errno
import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote, unquote_to_bytes

from raftfs.disk.file_attributes import ATIME, CTIME, DEVICE, GID, MODE, MTIME, UID
from raftfs.mount.cache.inodes import IDENTITY
from raftfs.mount.kernel.channel import Refusal
from raftfs.mount.store_client import Changes

_PREFIX: Final = b"user."
_NEVER_SET: Final = (b"security.capability", b"trusted.", _PREFIX)
"""For these prefixes, a missing attribute is ENODATA. For others it is EOPNOTSUPP, after which programs stop asking:
`ls -l` would otherwise request ``security.selinux`` for every file."""
_ENCODED: Final = "0s"  # as in getfattr and setfattr
_OWN: Final = frozenset({ATIME, CTIME, DEVICE, GID, IDENTITY, MODE, MTIME, UID})
_ESCAPED: Final = "xattr:"
"""The key prefix for names that are in ``_RESERVED_KEYS``, are not UTF-8, or contain a colon. Other keys with a colon
belong to other interfaces (``s3:``), and programs must neither see nor change them."""
_UNSAFE: Final = re.compile("[%\udc80-\udcff]")  # percent-encoded in escaped keys: "%" and invalid UTF-8
_NAME_BYTES_MAX: Final = 255  # XATTR_NAME_MAX of Linux
_CREATE, _REPLACE = 1, 2


def get(metadata: Mapping[str, str], name: bytes) -> bytes:
    """Return the value of an attribute, or raise FuseError (ENODATA, EOPNOTSUPP)."""
    value = metadata.get(_key(name, errno.ENODATA if name.startswith(_NEVER_SET) else errno.EOPNOTSUPP))
    if value is None:
        raise Refusal(errno.ENODATA)
    if value.startswith(_ENCODED):
        try:
            return b64decode(value[len(_ENCODED) :], validate=True)
        except binascii.Error:
            pass
    return value.encode()


def names(metadata: Mapping[str, str]) -> bytes:
    """Return the names of all attributes, each terminated by a NUL."""
    return b"".join(name + b"\0" for name in map(_name, metadata) if name is not None)


def changes(metadata: Mapping[str, str], name: bytes, value: bytes, flags: int) -> Changes:
    """Return the metadata change that sets an attribute, or raise FuseError (EEXIST, ENODATA, EOPNOTSUPP)."""
    key = _key(name, errno.EOPNOTSUPP)
    if flags & _CREATE and key in metadata:
        raise Refusal(errno.EEXIST)
    if flags & _REPLACE and key not in metadata:
        raise Refusal(errno.ENODATA)
    try:
        text = value.decode()
    except UnicodeDecodeError:
        text = ""
    is_text = text.encode() == value and not text.startswith(_ENCODED) and text.isprintable()
    return {key: text if is_text else _ENCODED + b64encode(value).decode()}


def removal(metadata: Mapping[str, str], name: bytes) -> Changes:
    """Return the metadata change that removes an attribute, or raise FuseError (ENODATA)."""
    key = _key(name, errno.ENODATA)
    if key not in metadata:
        raise Refusal(errno.ENODATA)
    return {key: None}


def _key(name: bytes, refusal: int) -> str:
    """Return the metadata key for an attribute name. Raise FuseError (``error_code``) for names outside ``user.``."""
    if not name.startswith(_PREFIX):
        raise Refusal(refusal)
    if name == _PREFIX:
        raise Refusal(errno.EINVAL)
    key = name.removeprefix(_PREFIX).decode(errors="surrogateescape")
    if key in _OWN or ":" in key or _UNSAFE.search(key.replace("%", "")):
        return _ESCAPED + _UNSAFE.sub(lambda found: quote(found[0], errors="surrogateescape"), key)
    return key


def _name(key: str) -> bytes | None:
    """Return the attribute name for a metadata key. Return None for the keys of mode, owner and times, for those of
    other interfaces, and for names that Linux does not allow."""
    rest = unquote_to_bytes(key.removeprefix(_ESCAPED)) if key.startswith(_ESCAPED) else key.encode()
    name = _PREFIX + rest
    is_allowed = rest and b"\0" not in rest and len(name) <= _NAME_BYTES_MAX
    return name if is_allowed and _key(name, errno.EINVAL) == key else None
