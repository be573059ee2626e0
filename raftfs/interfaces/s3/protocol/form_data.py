"""Turns a ``multipart/form-data`` body into a stream of events, with the push parser of python-multipart."""

import logging
from collections.abc import AsyncIterator
from typing import NamedTuple

lazy from python_multipart.multipart import MultipartParser, parse_options_header

from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import decode_text

logging.getLogger("python_multipart").setLevel(logging.ERROR)  # or any client could fill the log with malformed forms


class FormPart(NamedTuple):
    name: str
    filename: str  # without its directory; empty if there is none


async def parse_form(content_type: str, body: AsyncIterator[bytes]) -> AsyncIterator[FormPart | bytes | None]:
    """Yield the start of each part, its data, and None at its end. Raise S3Error where the form is malformed."""
    events = list[FormPart | bytes | None]()
    head = bytearray()

    def start_part() -> None:
        events.append(_parse_head(bytes(head)))
        head.clear()

    try:
        kind, options = parse_options_header(content_type)
        if kind != b"multipart/form-data" or not options.get(b"boundary"):
            raise ValueError(kind)
        parser = MultipartParser(options[b"boundary"])
        parser.callbacks = {
            "on_header_field": lambda data, start, end: head.extend(data[start:end].lower()),
            "on_header_value": lambda data, start, end: head.extend(data[start:end]),
            "on_header_end": lambda: head.extend(b"\n"),
            "on_headers_finished": start_part,
            "on_part_data": lambda data, start, end: events.append(data[start:end]),
            "on_part_end": lambda: events.append(None),
        }
        async for piece in body:
            parser.write(piece)
            for event in events:
                yield event
            events.clear()
    except ValueError:
        for event in events:  # they precede the fault, and may be all that the caller needs
            yield event
        raise S3Error("MalformedPOSTRequest") from None


def _parse_head(head: bytes) -> FormPart:
    """``head`` has one line for each header, with its name directly before its value. Raises ValueError."""
    for line in head.split(b"\n"):
        _, options = parse_options_header(line)
        if line.startswith(b"content-disposition") and b"name" in options:
            path = decode_field(options.get(b"filename", b""))
            return FormPart(decode_field(options[b"name"]), path.replace("\\", "/").rpartition("/")[2])
    raise ValueError("a part has no name")


def decode_field(data: bytes) -> str:
    return decode_text(data.decode("utf-8", "surrogateescape"))
