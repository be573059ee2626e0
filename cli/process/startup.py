"""Settings of the whole process with which commands and servers start faster.

They are only used if the process belongs to the ``raftfs`` command. A program that uses the library or runs a server
itself makes these decisions, so ``raftfs`` contains none of them.
"""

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
    """Note that this process belongs to the ``raftfs`` command, and not to a program that calls its functions."""
    global _is_own_process
    _is_own_process = True


def is_own_process() -> bool:
    """Return True if this process belongs to the ``raftfs`` command."""
    return _is_own_process


@contextmanager
def importing_client() -> Iterator[None]:
    """For ``with`` blocks that import the client library: makes the import faster."""
    if not _is_own_process or "aiohttp" in sys.modules:
        yield
        return
    with without_garbage():
        _import_aiohttp()
        yield


@contextmanager
def importing_server() -> Iterator[None]:
    """For ``with`` blocks that import the server's modules: makes the import faster."""
    import mimetypes

    # Otherwise pydantic searches all installed packages for plugins.
    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
    mimetypes.knownfiles.clear()  # aiohttp would read these lists of file types, which servers do not use
    with without_garbage():
        _import_aiohttp()
        yield


@contextmanager
def without_garbage() -> Iterator[None]:
    """Pause the garbage collector while modules are imported. Their many objects stay, so searching them for garbage
    takes time and finds nothing."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


@contextmanager
def without_cryptography() -> Iterator[None]:
    """For the import of a node: prevent PySyncObj from importing much of ``cryptography``, which it only uses for
    passwords between members. Members of raftfs use certificates. PySyncObj works without it."""
    if "cryptography" in sys.modules:
        yield
        return
    sys.modules["cryptography"] = None  # type: ignore[assignment]  # importing it fails
    try:
        yield
    finally:
        del sys.modules["cryptography"]


def _import_aiohttp() -> None:
    """Import aiohttp without reading the CAs of this machine. aiohttp creates two TLS contexts at its import, and would
    read all CAs for each. Servers and clients use contexts of their own (``raftfs.server.frontend.upstream``,
    ``raftfs.client.http.transport``)."""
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
