"""A form gives the same parts however its body is cut into pieces."""

import pytest

from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.form_data import FormPart, parse_form

CONTENT_TYPE = 'Multipart/Form-Data; boundary="b"'
DATA = b"a\r\n--c\r\n-\r\n"
BODY = (
    b'--b\r\ncontent-disposition: form-data; name=key\r\n\r\n\r\n--b\r\nContent-Type: a/b; name="no"\r\n'
    + 'Content-Disposition: form-data; name="file"; filename="d/ä;\\"x"\r\n\r\n'.encode()
    + DATA
    + b"\r\n--b--\r\n"
)


async def read_parts(body, size, content_type=CONTENT_TYPE):
    async def pieces():
        for start in range(0, len(body), size):
            yield body[start : start + size]

    parts = []
    async for event in parse_form(content_type, pieces()):
        if isinstance(event, FormPart):
            part = event
            data = b""
        elif event is None:
            parts.append((part, data))
        else:
            data += event
    return parts


async def test_parts_do_not_depend_on_the_pieces() -> None:
    for size in range(1, len(BODY) + 1):
        assert await read_parts(BODY, size) == [(("key", ""), b""), (("file", 'ä;"x'), DATA)]


@pytest.mark.parametrize(
    ("content_type", "body"),
    [
        ("multipart/form-data", BODY),
        ("text/plain; boundary=b", BODY),
        (CONTENT_TYPE, BODY.replace(b"name=key", b"key")),
        (CONTENT_TYPE, BODY.replace(b"name=key", b"name=" + 100_000 * b"a")),
    ],
)
async def test_malformed_form_is_rejected(content_type, body) -> None:
    with pytest.raises(S3Error) as raised:
        await read_parts(body, 1000, content_type)
    assert raised.value.code == "MalformedPOSTRequest"
