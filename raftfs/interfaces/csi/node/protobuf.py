"""Lets ``protobuf`` encode messages that are declared as dataclasses with ``Annotated[type, number]``.

The dataclasses take the place of generated code, which would be a copy of the CSI specification, and whose ``repr``
would show a volume's secrets. Supported types: ``str``, ``bool``, ``int``, ``Message | None``, ``dict[str, str]``, and
lists of strings or messages.
"""

from dataclasses import asdict
from functools import cache
from typing import Any, Final, cast, get_args, get_origin, get_type_hints

import msgspec
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.message import DecodeError, Message

_SCALARS: Final = {str: Field.TYPE_STRING, bool: Field.TYPE_BOOL, int: Field.TYPE_INT64}


def encode(message: Any) -> bytes:
    values = asdict(message, dict_factory=lambda fields: {name: _encodable(value) for name, value in fields})
    kind: type = type(message)
    return json_format.ParseDict(values, _wire_class(kind)()).SerializeToString(deterministic=True)


def decode[M](data: bytes, kind: type[M]) -> M:
    """Raises ValueError if ``data`` is malformed."""
    try:
        parsed = _wire_class(cast("type", kind)).FromString(data)
    except DecodeError as error:
        raise ValueError(str(error)) from None
    # In this form, numbers are strings.
    return msgspec.convert(json_format.MessageToDict(parsed, preserving_proto_field_name=True), kind, strict=False)


def _encodable(value: object) -> object:
    """A message can name a local path that is not UTF-8."""
    return value.encode(errors="replace").decode() if isinstance(value, str) else value


@cache
def _wire_class(kind: type) -> type[Message]:
    file = FileDescriptorProto(name="message.proto", syntax="proto3")
    _describe(kind, file.message_type.add(name="Message"))
    return message_factory.GetMessages([file])["Message"]


def _describe(kind: type, message: DescriptorProto) -> None:
    for name, hint in get_type_hints(kind, include_extras=True).items():
        declared, number = get_args(hint)
        label = Field.LABEL_REPEATED if get_origin(declared) in (dict, list) else Field.LABEL_OPTIONAL
        field = message.field.add(name=name, number=number, label=label)
        item = (get_args(declared) or [declared])[0]
        if get_origin(declared) is not dict and item in _SCALARS:
            field.type = _SCALARS[item]
            continue
        nested = message.nested_type.add(name=f"{name.title().replace('_', '')}Entry")  # the name that a map requires
        field.type = Field.TYPE_MESSAGE
        field.type_name = nested.name
        if get_origin(declared) is dict:
            nested.options.map_entry = True
            nested.field.add(name="key", number=1, type=Field.TYPE_STRING)
            nested.field.add(name="value", number=2, type=Field.TYPE_STRING)
        else:
            _describe(item, nested)
