"""The Protocol Buffers wire format, for messages that are declared as dataclasses with ``Annotated[type, number]``.

Supported types: ``str``, ``bool``, non-negative ``int``, ``Message | None``, ``dict[str, str]``, and lists of strings
or messages. Unknown fields are skipped, as the format requires.

The plugin needs only a few messages, which do not justify a dependency on ``protobuf`` and generated code.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated, Any, Final, get_args, get_origin, get_type_hints

_VARINT, _LENGTH_DELIMITED = 0, 2
_FIXED_BYTES: Final = {1: 8, 5: 4}  # by wire type
_VARINT_BYTES_MAX: Final = 10


@dataclass
class _MapEntry:
    key: Annotated[str, 1] = ""
    value: Annotated[str, 2] = ""


def encode(message: Any) -> bytes:
    parts = []
    for number, (name, _) in _fields(type(message)).items():
        value = getattr(message, name)
        if isinstance(value, dict):
            value = [_MapEntry(*item) for item in value.items()]
        for item in value if isinstance(value, list) else [value] if value else []:
            if isinstance(item, int):
                parts += [_varint(number << 3 | _VARINT), _varint(item)]
            else:
                data = item.encode(errors="replace") if isinstance(item, str) else encode(item)
                parts += [_varint(number << 3 | _LENGTH_DELIMITED), _varint(len(data)), data]
    return b"".join(parts)


def decode[M](data: bytes, kind: type[M]) -> M:
    """Raises ValueError if ``data`` is malformed."""
    message, fields = kind(), _fields(kind)
    for number, raw in _split(data):
        if number not in fields:
            continue
        name, hint = fields[number]
        if get_origin(hint) is dict:
            entry = _decode_value(raw, _MapEntry)
            getattr(message, name)[entry.key] = entry.value
        elif get_origin(hint) is list:
            getattr(message, name).append(_decode_value(raw, get_args(hint)[0]))
        else:
            setattr(message, name, _decode_value(raw, (get_args(hint) or [hint])[0]))
    return message


def _fields(kind: type) -> dict[int, tuple[str, Any]]:
    """Return the name and type of each field, by number."""
    hints = get_type_hints(kind, include_extras=True)
    return {get_args(hint)[1]: (name, get_args(hint)[0]) for name, hint in hints.items()}


def _decode_value(raw: int | bytes, kind: Any) -> Any:
    if isinstance(raw, int) != (kind in (int, bool)):
        raise ValueError("a field has the wrong wire type")
    if isinstance(raw, int):
        return kind(raw)
    return raw.decode() if kind is str else decode(raw, kind)


def _split(data: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yield the number and raw value of each field."""
    at = 0
    while at < len(data):
        tag, at = _read_varint(data, at)
        if tag & 7 in _FIXED_BYTES:
            size = _FIXED_BYTES[tag & 7]
        elif tag & 7 == _LENGTH_DELIMITED:
            size, at = _read_varint(data, at)
        elif tag & 7 == _VARINT:
            value, at = _read_varint(data, at)
            yield tag >> 3, value
            continue
        else:
            raise ValueError("a field has an unknown wire type")
        if at + size > len(data):
            raise ValueError("a field is truncated")
        yield tag >> 3, data[at : at + size]
        at += size


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Return the number that starts at ``at``, and the offset after it."""
    value = 0
    for index, byte in enumerate(data[at : at + _VARINT_BYTES_MAX]):
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return value, at + index + 1
    raise ValueError("a number is truncated or too long")


def _varint(value: int) -> bytes:
    data = bytearray()
    while value >= 0x80:
        data.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes([*data, value])
