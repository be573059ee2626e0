"""Extended attributes: ``user.NAME`` maps to the file's metadata key NAME. Values that are not printable text are
stored in base64, and names that are not usable as keys get the prefix ``xattr:``."""

import binascii
import errno
import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote, unquote_to_bytes

from raftfs.common.disk.file_attributes import ATIME, CTIME, DEVICE, GID, MODE, MOUNT_MARK, MTIME, UID
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.store_client import MetadataChanges

_USER_PREFIX: Final = b"user."
_ENODATA_PREFIXES: Final = (b"security.capability", b"trusted.", _USER_PREFIX)
"""For these prefixes, a missing attribute is ENODATA. For others it is EOPNOTSUPP, after which programs stop asking:
`ls -l` would otherwise request ``security.selinux`` for every file."""
_BASE64_PREFIX: Final = "0s"  # as in getfattr and setfattr
_RESERVED_KEYS: Final = frozenset({ATIME, CTIME, DEVICE, GID, MODE, MOUNT_MARK, MTIME, UID})
_ESCAPED_KEY_PREFIX: Final = "xattr:"
"""The key prefix for names that are in ``_RESERVED_KEYS``, are not UTF-8, or contain a colon. Other keys with a colon
belong to other interfaces (``s3:``), and programs must neither see nor change them."""
_UNSAFE_CHARACTERS: Final = re.compile("[%\udc80-\udcff]")  # percent-encoded in escaped keys: "%" and invalid UTF-8
_NAME_BYTES_MAX: Final = 255  # XATTR_NAME_MAX of Linux
_XATTR_CREATE, _XATTR_REPLACE = 1, 2


def get_xattr_value(metadata: Mapping[str, str], name: bytes) -> bytes:
    """Return the value of an attribute, or raise FuseError (ENODATA, EOPNOTSUPP)."""
    value = metadata.get(_name_to_key(name, errno.ENODATA if name.startswith(_ENODATA_PREFIXES) else errno.EOPNOTSUPP))
    if value is None:
        raise FuseError(errno.ENODATA)
    if value.startswith(_BASE64_PREFIX):
        try:
            return b64decode(value[len(_BASE64_PREFIX) :], validate=True)
        except binascii.Error:
            pass
    return value.encode()


def list_xattr_names(metadata: Mapping[str, str]) -> bytes:
    """Return the names of all attributes, each terminated by a NUL."""
    return b"".join(name + b"\0" for name in map(_key_to_name, metadata) if name is not None)


def metadata_changes_for_setxattr(
    metadata: Mapping[str, str], name: bytes, value: bytes, flags: int
) -> MetadataChanges:
    """Return the metadata change that sets an attribute, or raise FuseError (EEXIST, ENODATA, EOPNOTSUPP)."""
    key = _name_to_key(name, errno.EOPNOTSUPP)
    if flags & _XATTR_CREATE and key in metadata:
        raise FuseError(errno.EEXIST)
    if flags & _XATTR_REPLACE and key not in metadata:
        raise FuseError(errno.ENODATA)
    try:
        text = value.decode()
    except UnicodeDecodeError:
        text = ""
    is_text = text.encode() == value and not text.startswith(_BASE64_PREFIX) and text.isprintable()
    return {key: text if is_text else _BASE64_PREFIX + b64encode(value).decode()}


def metadata_changes_for_removexattr(metadata: Mapping[str, str], name: bytes) -> MetadataChanges:
    """Return the metadata change that removes an attribute, or raise FuseError (ENODATA)."""
    key = _name_to_key(name, errno.ENODATA)
    if key not in metadata:
        raise FuseError(errno.ENODATA)
    return {key: None}


def _name_to_key(name: bytes, error_code: int) -> str:
    """Return the metadata key for an attribute name. Raise FuseError (``error_code``) for names outside ``user.``."""
    if not name.startswith(_USER_PREFIX):
        raise FuseError(error_code)
    if name == _USER_PREFIX:
        raise FuseError(errno.EINVAL)
    key = name.removeprefix(_USER_PREFIX).decode(errors="surrogateescape")
    if key in _RESERVED_KEYS or ":" in key or _UNSAFE_CHARACTERS.search(key.replace("%", "")):
        return _ESCAPED_KEY_PREFIX + _UNSAFE_CHARACTERS.sub(
            lambda found: quote(found[0], errors="surrogateescape"), key
        )
    return key


def _key_to_name(key: str) -> bytes | None:
    """Return the attribute name for a metadata key. Return None for the keys of mode, owner and times, for those of
    other interfaces, and for names that Linux does not allow."""
    rest = (
        unquote_to_bytes(key.removeprefix(_ESCAPED_KEY_PREFIX)) if key.startswith(_ESCAPED_KEY_PREFIX) else key.encode()
    )
    name = _USER_PREFIX + rest
    is_allowed = rest and b"\0" not in rest and len(name) <= _NAME_BYTES_MAX
    return name if is_allowed and _name_to_key(name, errno.EINVAL) == key else None
