"""Answers a command's confirmation prompt on a real terminal."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

QUESTION = "Continue?"


@contextmanager
def terminal(answer: str) -> Iterator[None]:
    """Make standard input a terminal on which the answer has been typed."""
    keyboard, device = os.openpty()
    os.write(keyboard, f"{answer}\n".encode())
    saved = os.dup(0)
    os.dup2(device, 0)
    try:
        with open(device) as stdin, pytest.MonkeyPatch.context() as patch:
            patch.setattr("sys.stdin", stdin)
            yield
    finally:
        os.dup2(saved, 0)
        os.close(saved)
        os.close(keyboard)
