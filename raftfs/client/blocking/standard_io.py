"""The arguments and errors of Python's ``open`` and files, for the files of ``Client`` and of fsspec."""

import errno
import io
import operator
import os
from typing import Any

from raftfs.client.api.file_objects.open_files import parse_mode
from raftfs.client.argument_types import check_type, wrong_type


class FileMode:
    """The standard arguments of ``open``. The constructor rejects invalid ones, before any file is opened."""

    def __init__(
        self,
        name: str,
        buffering: int = -1,
        encoding: str | None = None,
        errors: str | None = None,
        newline: str | None = None,
    ) -> None:
        check_type("mode", name, str)
        self.name = name
        self.is_read_write = "+" in name and ("w" in name or "x" in name)
        self.kind = parse_mode(name.replace("+", "", 1) if self.is_read_write else name)
        self.is_binary = "b" in name
        try:
            self.buffering = operator.index(buffering)
        except TypeError:
            raise wrong_type("buffering", "int", buffering) from None
        self.text_options: dict[str, Any] = {}  # for io.TextIOWrapper
        if self.is_binary:
            # A program's wrapper of ``open`` may pass on the defaults in any mode.
            if encoding not in (None, "utf-8") or errors not in (None, "strict") or newline is not None:
                raise ValueError(f"encoding, errors and newline cannot be used with the binary mode {name!r}")
            return
        if buffering == 0:
            raise ValueError(f"buffering=0 cannot be used with the text mode {name!r}")
        if newline is None and self.kind != "r" and os.linesep != "\n":
            newline = ""  # every platform stores the same bytes
        self.text_options = {
            "encoding": encoding or "utf-8",
            "errors": errors,
            "newline": newline,
            "line_buffering": buffering == 1,
        }
        io.TextIOWrapper(io.BytesIO(), **self.text_options).close()  # rejects an unknown encoding or line ending

    @property
    def raw_name(self) -> str:
        """The ``mode`` that a local binary file would report."""
        if self.is_read_write:
            return "xb+" if self.kind == "x" else "rb+"
        return self.kind + "b"


def find_position(offset: int, whence: int, position: int, size: int) -> int:
    """Return the target of a ``seek``."""
    base = {os.SEEK_SET: 0, os.SEEK_CUR: position, os.SEEK_END: size}.get(whence)
    if base is None:
        raise ValueError(f"whence must be 0, 1 or 2, not {whence}")
    target = base + operator.index(offset)
    if target < 0:
        raise OSError(errno.EINVAL, f"cannot seek to the negative position {target}")
    return target


def require_open(file: io.IOBase) -> None:
    if file.closed:
        raise ValueError("I/O operation on closed file")
