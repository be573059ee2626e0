"""Reads the files that a provider's configuration names."""

import ssl
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from joserfc.jwk import Key

from raftfs.common.disk import text_files
from raftfs.common.net.tls import client_context
from raftfs.common.redaction import redact
from raftfs.errors import ConfigError
from raftfs.server.service.sign_in.verification import import_keys
lazy from raftfs.config import ProviderConfig

_system_context: Final = cache(client_context)  # loading the system's CAs is slow


class KeySet(msgspec.Struct):
    keys: list[Any]


class ProviderFiles(NamedTuple):
    tls: ssl.SSLContext
    client_secret: str | None
    keys: list[Key] | None


def read_provider_files(config: ProviderConfig) -> ProviderFiles:
    """Blocks. Raises ConfigError, which names the key of the unusable file."""

    def read[T](key: str, parse: Callable[[Path], T]) -> T | None:
        path = getattr(config, key)
        try:
            return None if path is None else parse(path)
        except (OSError, ValueError, msgspec.DecodeError) as error:
            reason = getattr(error, "strerror", None) or error
            raise ConfigError(f"cannot use {key} {path} of provider {config.name}: {reason}") from None

    tls = read("ca", client_context) or _system_context()
    return ProviderFiles(tls, read("client_secret_file", _read_secret), read("keys_file", _read_keys))


def _read_secret(path: Path) -> str:
    if not (secret := text_files.read(path).strip()):
        raise ValueError("it is empty")
    return redact(secret)


def _read_keys(path: Path) -> list[Key]:
    if not (keys := import_keys(msgspec.json.decode(text_files.read(path), type=KeySet).keys)):
        raise ValueError("it contains no usable public key")
    return keys
