"""Applies the same random operations to a stored file and a local one, and compares each result and the final bytes."""

import io
import os
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftfs import Client, limits

MODES = ["rb", "br", "wb", "xb", "ab", "w+b", "r", "rt", "w", "x", "a", "w+"]
_ENCODINGS = ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32", "latin-1", "ascii", "shift_jis"]
_LENGTHS = [0, 1, 7, 100, 9000, limits.INLINE_BYTES_MAX + 1]
_STEPS = 16

Step = tuple[Any, ...]


def compare_with_local_file(
    open_stored: Callable[..., Any], client: Client, path: str, local: Path, mode: str, seed: str
) -> None:
    """``path`` and ``local`` must not exist yet. ``client`` prepares and checks the stored file."""
    rng = random.Random(seed)
    options: dict[str, Any] = {}
    if "b" not in mode:
        options["encoding"] = rng.choice(_ENCODINGS)
        options["errors"] = rng.choice([None, "strict", "replace"])
        options["newline"] = rng.choice([None if os.linesep == "\n" else "", "", "\n", "\r\n"])
        options["buffering"] = rng.choice([-1, 1, 100])
    stored_size = 0
    if rng.random() < (0.2 if "x" in mode else 0.8):
        stored_size = local.write_bytes(_text(rng).encode(options.get("encoding", "utf-8"), "replace"))
        client.write(path, local.read_bytes())
    expected = _outcome(lambda: local.open(mode, **options))
    found = _outcome(lambda: open_stored(path, mode, **options))
    if isinstance(expected, type):
        assert found is expected, seed
        return
    with expected, found:
        history = []
        for number in range(_STEPS):
            step = ("close",) if number == _STEPS - 3 else _choose_step(rng, mode)
            if "a" in mode and _differs_in_append_mode(expected, step, stored_size):
                continue
            history.append(repr(step)[:40])
            assert _apply(found, step, mode) == _apply(expected, step, mode), (seed, options, history)
            if mode == "w+" and not expected.closed and step[0].startswith(("read", "__next__")):
                # A write would now go wherever the readahead ended.
                assert found.seek(0, os.SEEK_END) == expected.seek(0, os.SEEK_END)
    assert client.read(path) == local.read_bytes(), (seed, options, history)


def _text(rng: random.Random) -> str:
    pattern = "".join(rng.choices(["a", "a longer line " * 9, "ü", "日", "\n", "\r\n", "\r"], k=30))
    length = rng.choice(_LENGTHS)
    return (pattern * (length // len(pattern) + 1))[:length]


def _choose_step(rng: random.Random, mode: str) -> Step:
    size = rng.choice([None, -1, *_LENGTHS])
    data = _text(rng).encode() if "b" in mode else _text(rng)
    reads: list[Step] = [("read",), ("read", size), ("readline",), ("readline", size or -1), ("__next__",)]
    reads += [("readlines",), ("readlines", 20)]
    writes: list[Step] = [("write", data), ("write", data), ("writelines", [data, data]), ("truncate",)]
    seeks: list[Step] = [("seek", 0), ("seek", 0, os.SEEK_END), ("seek", -1), ("seek", 0, 9), ("tell",), ("tell",)]
    if "b" in mode:
        reads.append(("readinto", rng.choice(_LENGTHS)))
        writes += [("write", bytearray(3)), ("truncate", rng.choice(_LENGTHS))]
        seeks += [("seek", rng.choice(_LENGTHS) * rng.choice([1, -1]), whence) for whence in range(3)]
    queries: list[Step] = [("readable",), ("writable",), ("seekable",), ("isatty",), ("flush",), ("attributes",)]
    usual = reads if "r" in mode else writes
    return rng.choice(rng.choice([usual, usual, reads, writes, seeks, seeks, queries]))


def _differs_in_append_mode(local: Any, step: Step, stored_size: int) -> bool:
    """The manual lists these two exceptions."""
    if local.closed:
        return False
    name, *arguments = step
    if name == "truncate":
        return bool((arguments[0] if arguments else local.tell()) < stored_size)
    is_absolute_seek = name == "seek" and arguments[1:] in ([], [os.SEEK_SET])
    return is_absolute_seek and "b" in local.mode and arguments[0] == local.tell() == os.fstat(local.fileno()).st_size


def _apply(file: Any, step: Step, mode: str) -> object:
    name, *arguments = step
    if name == "attributes":
        names = ["closed", "encoding", "errors", "line_buffering"]
        if mode != "w+b":  # Python reports "rb+" or "wb+", depending on its version
            names.append("mode")
        return [getattr(file, one, None) for one in names]
    if file.closed and name in ("readable", "writable"):
        return None  # Python raises for only one of the two
    if step == ("read", None) and mode in ("wb", "xb", "ab"):
        arguments = []  # Python's ``BufferedWriter`` rejects None with TypeError
    if name == "readinto":
        arguments = [bytearray(arguments[0])]
    result = _outcome(lambda: getattr(file, name)(*arguments))
    if name == "seek" and result is OSError and "b" in mode:
        file.flush()  # otherwise Python keeps an outdated buffer, and a seek into it returns a wrong position
    if file.closed and result is io.UnsupportedOperation:
        result = ValueError  # its base class; both reasons apply
    if "a" in mode and not file.closed:
        file.flush()  # after a seek, the position depends on the size of the buffer
    return result, arguments if name == "readinto" else None


def _outcome(call: Callable[[], Any]) -> Any:
    """Return the result, or the most specific of Python's own classes of the exception."""
    try:
        return call()
    except Exception as error:
        return next(kind for kind in type(error).__mro__ if not kind.__module__.startswith("raftfs"))
