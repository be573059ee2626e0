"""User-written text is read identically in every encoding, or the error names the cause."""

import io
import os
from pathlib import Path

import pytest

from raftfs.common.disk import text_files
from raftfs.common.net.tokens import digest_of, make_token, read_or_create_token, read_secret_file, read_token
from raftfs.config import FrontendConfig
from raftfs.errors import ConfigError

ENCODINGS = ["utf-8", "utf-8-sig", "utf-16", "utf-32"]
CONFIG = 'listen = "127.0.0.1:1"\nnodes = ["http://127.0.0.1:1"] # größer\n'


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_every_reader_accepts_every_encoding_and_line_ending(tmp_path: Path, encoding: str, end: str) -> None:
    token, file = make_token(), tmp_path / "file"
    file.write_bytes(f" {token} {end}{end}".encode(encoding))
    assert read_token(f"@{file}") == read_or_create_token(file) == read_secret_file(file) == token
    file.write_bytes(CONFIG.replace("\n", end).encode(encoding))
    assert FrontendConfig.load(file).nodes == ["http://127.0.0.1:1"]


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (CONFIG.encode("cp1252"), "line 2 .* save the file as UTF-8"),
        (CONFIG.encode("utf-16")[:-1], "line 2 .* save the file as UTF-8"),
        ("a = 1".encode("utf-16-le"), "line 1 .* save the file as UTF-8"),
        (CONFIG.encode() + b"\0", "line 3 .* save the file as UTF-8"),
    ],
)
def test_invalid_text_is_rejected_with_its_cause(tmp_path: Path, data: bytes, cause: str) -> None:
    file = tmp_path / "file"
    file.write_bytes(data)
    with pytest.raises(ConfigError, match=f"{file}.*{cause}"):
        FrontendConfig.load(file)
    for read in (read_or_create_token, read_secret_file, lambda path: read_token(f"@{path}")):
        with pytest.raises(ConfigError, match=f"{file}.*{cause}"):
            read(file)


def test_token_from_the_environment_may_end_with_a_line_ending() -> None:
    token = make_token()
    assert read_token(f"{token}\r") == token
    assert digest_of(token) is not None


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_encoding_of_standard_input_is_detected_from_its_first_bytes(encoding: str) -> None:
    reading, writing = os.pipe()
    with open(writing, "wb") as end:
        end.write("ls /größe\r\nquit\r\n".encode(encoding))
    with io.TextIOWrapper(open(reading, "rb"), encoding="ascii") as stream:
        text_files.set_detected_encoding(stream)
        assert stream.read() == "ls /größe\nquit\n"
