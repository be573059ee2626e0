"""Process-wide settings that speed up start-up. They apply only if the process is the ``raftfs`` command: a program
that embeds the library or a server makes its own choices, so the ``raftfs`` package contains none of them."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_CA_ENV_VARIABLES: Final = ("SSL_CERT_FILE", "SSL_CERT_DIR")

_is_cli_process = False


def mark_cli_process() -> None:
    global _is_cli_process
    _is_cli_process = True


def is_cli_process() -> bool:
    return _is_cli_process


@contextmanager
def speed_up_client_imports() -> Iterator[None]:
    if not _is_cli_process or "aiohttp" in sys.modules:
        yield
        return
    with gc_paused():
        _import_aiohttp_without_cas()
        yield


@contextmanager
def speed_up_server_imports() -> Iterator[None]:
    import mimetypes

    # Otherwise pydantic searches all installed packages for plugins.
    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
    mimetypes.knownfiles.clear()  # aiohttp would read these MIME type tables, which servers do not use
    with gc_paused():
        _import_aiohttp_without_cas()
        yield


@contextmanager
def gc_paused() -> Iterator[None]:
    """Pause garbage collection during imports, which create many long-lived objects and no garbage."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


@contextmanager
def block_cryptography_import() -> Iterator[None]:
    """Stop PySyncObj from importing ``cryptography``, which it needs only for passwords; raftfs uses certificates."""
    if "cryptography" in sys.modules:
        yield
        return
    sys.modules["cryptography"] = None  # type: ignore[assignment]  # makes the import fail
    try:
        yield
    finally:
        del sys.modules["cryptography"]


def _import_aiohttp_without_cas() -> None:
    """Import aiohttp without loading the system CAs, which it would do for each of the two TLS contexts that it
    creates. raftfs uses its own (``raftfs.server.frontend.upstream``, ``raftfs.client.http.transport``)."""
    saved = {name: os.environ.get(name) for name in _CA_ENV_VARIABLES}
    os.environ.update(dict.fromkeys(_CA_ENV_VARIABLES, os.devnull))
    try:
        import aiohttp  # noqa: F401
    finally:
        for name, value in saved.items():
            if value is None:
                del os.environ[name]
            else:
                os.environ[name] = value
