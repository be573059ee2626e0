"""Turns the body of a request into a command, so that a route does not have to pass on each field."""

from pydantic import BaseModel

from raftfs.common.redaction import RedactedDict
from raftfs.server.state.command_properties import BaseCommand


def command_from[C: BaseCommand](kind: type[C], body: BaseModel, /, **converted: object) -> C:
    """Return a command with the ``converted`` fields, such as normalized paths. Every other field has the value of the
    body's field of the same name, or its default if that is missing or null."""
    fields = RedactedDict()
    body_fields = type(body).model_fields
    for name in kind.__struct_fields__:
        if name in body_fields and (value := getattr(body, name)) is not None:
            fields[name] = value
    return kind(**(fields | converted))
