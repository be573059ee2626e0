"""Finds CORS rules, grants and prefixes that never match, or only match names that nobody means.

The request models do not reject these values: a cluster may have stored them, and clients write back what they read.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from raftfs.common import paths
from raftfs.common.buckets import SETTING_KEYS, BucketConfiguration, MalformedSetting, decode_setting

_ORIGIN: Final = re.compile(
    r"null|file://|(?!http://.*:80$|https://.*:443$)[a-z][a-z0-9+.-]*://([\w.-]+|\[[0-9a-f:.]+\])(:\d+)?",
    re.ASCII | re.IGNORECASE,
)
"""What browsers send as ``Origin``. They omit the default port."""
_WILDCARD_SAMPLES: Final = ("x", "1", "/x", "//x", "://x", "https://x")  # one for each position in an origin
_HEADER_NAME: Final = re.compile(r"[\w!#$%&'*+.^`|~-]*", re.ASCII)
_INVISIBLE_CHARACTER: Final = r"[\s\u200b-\u200f\u2060\ufeff]"
_INVISIBLE: Final = re.compile(rf"^{_INVISIBLE_CHARACTER}|{_INVISIBLE_CHARACTER}\Z|[\x00-\x1f\x7f]")


class Mistake(NamedTuple):
    """A ``value`` that is only accepted where it is stored already, or if the path ``unless_exists`` exists.
    ``is_partial``: it is enough that a name begins with the last component of that path."""

    value: str
    message: str
    unless_exists: str | None = None
    is_partial: bool = False


def has_invisible_characters(name: str) -> bool:
    """Return True if a name begins or ends with whitespace, or contains a control character."""
    return _INVISIBLE.search(name) is not None


def in_origins(origins: Iterable[str]) -> Iterator[Mistake]:
    for origin in origins:
        if not any(_ORIGIN.fullmatch(origin.replace("*", sample)) for sample in _WILDCARD_SAMPLES):
            yield Mistake(
                origin,
                f"the CORS origin {origin!r} never matches: use a scheme and an ASCII host, such as "
                "https://app.example.org, without a path, a final slash or the default port",
            )


def in_bucket_settings(settings: BucketConfiguration) -> Iterator[Mistake]:
    for rule in settings.cors or ():
        yield from in_origins(rule.origins)
        for name in rule.headers:
            if not _HEADER_NAME.fullmatch(name):
                yield Mistake(name, f"{name!r} in a CORS rule is not the name of a header: list each one separately")
    for notification in settings.notifications or ():
        yield from _in_key_prefix(notification.prefix)


def in_bucket_metadata(metadata: Mapping[str, str]) -> Iterator[Mistake]:
    """Yield the mistakes in the settings that a bucket has stored."""
    for name in SETTING_KEYS:
        with suppress(MalformedSetting):
            yield from in_bucket_settings(BucketConfiguration(**{name: decode_setting(metadata, name)}))


def in_grant_paths(normalized: Iterable[str]) -> Iterator[Mistake]:
    for path in normalized:
        if unusual := _find_unusual_path(paths.ROOT, paths.components(path)):
            yield Mistake(
                path,
                f"the path {path!r} of a grant is taken literally, including spaces and *, and {unusual!r} does not "
                "exist. A grant applies to everything below its path. If you mean this name, create it first",
                unless_exists=unusual,
            )


def in_lifecycle_prefixes(directory: str, prefixes: Iterable[str]) -> Iterator[Mistake]:
    for prefix in prefixes:
        yield from _in_key_prefix(prefix)
        *parents, start = prefix.split("/")
        is_partial = _is_unusual(f"{start}x")  # the name continues, so a final space is ordinary
        if unusual := _find_unusual_path(directory, [*parents, start] if is_partial else parents):
            yield Mistake(
                prefix,
                f"the prefix {prefix!r} is taken literally, including spaces and *, and no path begins with "
                f"{unusual!r}: use a prefix without wildcards, such as app/",
                unless_exists=unusual,
                is_partial=is_partial,
            )


def _in_key_prefix(prefix: str) -> Iterator[Mistake]:
    *parents, _ = prefix.split("/")
    if not {"", ".", ".."}.isdisjoint(parents):
        yield Mistake(
            prefix,
            f"the prefix {prefix!r} never matches: use one that is relative to the directory, such as app/, without "
            "a leading slash, two slashes in a row, ./ or ../",
        )


def _find_unusual_path(directory: str, names: Iterable[str]) -> str | None:
    """Return the path of ``names`` below ``directory``, up to the last unusual one. None if all are ordinary."""
    found = None
    path = directory
    for name in names:
        path = paths.join(path, name)
        if _is_unusual(name):
            found = path
    return found


def _is_unusual(name: str) -> bool:
    """Such a name is valid, but is more often a pattern, a Windows path or an accident of copying."""
    return "*" in name or "\\" in name or has_invisible_characters(name)
