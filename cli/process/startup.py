"""Process-wide settings that speed up start-up. They apply only if the process is the ``raftfs`` command: a program
that embeds the library or a server makes its own choices, so the ``raftfs`` package contains none of them."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_CAS_OF_THIS_MACHINE: Final = ("SSL_CERT_FILE", "SSL_CERT_DIR")

_is_own_process = False


def own_process() -> None:
    global _is_own_process
    _is_own_process = True


def is_own_process() -> bool:
    return _is_own_process


@contextmanager
def importing_client() -> Iterator[None]:
    if not _is_own_process or "aiohttp" in sys.modules:
        yield
        return
    with without_garbage():
        _import_aiohttp()
        yield


@contextmanager
def importing_server() -> Iterator[None]:
    import mimetypes

    # Otherwise pydantic searches all installed packages for plugins.
    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
    mimetypes.knownfiles.clear()  # aiohttp would read these MIME type tables, which servers do not use
    with without_garbage():
        _import_aiohttp()
        yield


@contextmanager
def without_garbage() -> Iterator[None]:
    """Pause garbage collection during imports, which create many long-lived objects and no garbage."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


@contextmanager
def without_cryptography() -> Iterator[None]:
    """Stop PySyncObj from importing ``cryptography``, which it needs only for passwords; raftfs uses certificates."""
    if "cryptography" in sys.modules:
        yield
        return
    sys.modules["cryptography"] = None  # type: ignore[assignment]  # makes the import fail
    try:
        yield
    finally:
        del sys.modules["cryptography"]


def _import_aiohttp() -> None:
    """Import aiohttp without loading the system CAs, which it would do for each of the two TLS contexts that it
    creates. raftfs uses its own (``raftfs.server.frontend.upstream``, ``raftfs.client.http.transport``)."""
    kept = {name: os.environ.get(name) for name in _CAS_OF_THIS_MACHINE}
    os.environ.update(dict.fromkeys(_CAS_OF_THIS_MACHINE, os.devnull))
    try:
        import aiohttp  # noqa: F401
    finally:
        for name, value in kept.items():
            if value is None:
                del os.environ[name]
            else:
                os.environ[name] = value
