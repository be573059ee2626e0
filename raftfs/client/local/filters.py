"""Exclude patterns for ``raftfs sync``, with the semantics of rsync."""

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from raftfs.common.disk import text_files, windows_paths
from raftfs.common.patterns import SET, has_wildcard, is_empty_set, translate
from raftfs.errors import InvalidRequest


class ExcludeRules:
    """The patterns that exclude paths from both sides of a sync. A pattern that starts with ``+`` and a space includes
    instead, and the first match wins. The contents of an excluded directory are never examined."""

    def __init__(self, patterns: Iterable[str] = ()) -> None:
        """Raises InvalidRequest for a pattern that cannot match anything."""
        if isinstance(patterns, str):
            raise TypeError(f"exclude must be a list of patterns, such as [{patterns!r}], not a str")
        self._rules = [_compile_rule(pattern) for pattern in patterns]

    def with_priority_patterns(self, patterns: Iterable[str]) -> ExcludeRules:
        """Return these rules with ``patterns`` prepended, so that no existing rule can override them."""
        combined = ExcludeRules(patterns)
        combined._rules += self._rules
        return combined

    def __bool__(self) -> bool:
        return bool(self._rules)

    def excludes(self, name: str, *, is_directory: bool) -> bool:
        """Return True if the rules exclude this path (relative to the sync root), ignoring its parent directories."""
        shown = f"/{name}/" if is_directory else f"/{name}"
        return next((is_excluded for regex, is_excluded in self._rules if regex.fullmatch(shown)), False)

    def excludes_local_path(self, path: Path, top: Path) -> bool:
        """Like ``excludes``, for a local path below ``top``. A symbolic link to a directory counts as a directory."""
        return self.excludes(path.relative_to(top).as_posix(), is_directory=os.path.isdir(path))

    def find_excluded(self, entries: Mapping[str, bool]) -> set[str]:
        """Return the excluded paths and their descendants. ``entries`` maps each path to True for a directory."""
        found: set[str] = set()
        if self:
            for name in sorted(entries):  # a directory sorts before its entries
                parent = name.rpartition("/")[0]
                if parent in found or self.excludes(name, is_directory=entries[name]):
                    found.add(name)
        return found


def parse_pattern_file(data: bytes, source: str) -> list[str]:
    """Parse a file with one pattern per line, ignoring blank lines, lines that start with ``#`` or ``;``, and
    surrounding whitespace. Raises InvalidRequest, which names ``source`` and the line."""
    try:
        lines = text_files.decode(data).split("\n")
    except text_files.NotTextError as error:
        raise InvalidRequest(f"cannot read the patterns in {source}: {error}", outcome="not_applied") from None
    patterns = []
    for number, line in enumerate(lines, 1):
        pattern = line.lstrip("\ufeff").strip()  # concatenated files can have a byte order mark in the middle
        if not pattern or pattern[0] in "#;":
            continue
        try:
            if pattern[0] == "!":
                raise InvalidRequest(
                    f"{pattern!r} is a .gitignore-style negation, which is not supported. Put '+ {pattern[1:]}' "
                    f"before the pattern that it overrides, or use '- {pattern}' to exclude a name that starts "
                    "with '!'"
                )
            _compile_rule(pattern)
        except InvalidRequest as error:
            raise InvalidRequest(f"{source}, line {number}: {error}", outcome="not_applied") from None
        patterns.append(pattern)
    return patterns


def _compile_rule(pattern: str) -> tuple[re.Pattern[str], bool]:
    """Return the regular expression for a pattern, and whether a match excludes the path. The expression expects paths
    to start with a slash, and directory paths to end with one."""
    sign, glob = (pattern[0], pattern[2:]) if pattern[:2] in ("+ ", "- ") else ("-", pattern)
    glob = windows_paths.to_rsync_pattern(glob)
    if not glob.strip("/"):
        raise InvalidRequest(f"the pattern {pattern!r} cannot match any name", outcome="not_applied")
    if re.search(r"\0|//|(^|/)\.\.?(/|\Z)", glob):
        raise InvalidRequest(
            f"the pattern {pattern!r} cannot match any name, because no path has the component ., .. or an empty one: "
            "write /build for the top level of the synced directory, or build for any level",
            outcome="not_applied",
        )
    if not has_wildcard(glob):
        glob = glob.replace("\\", r"\\")  # without a wildcard, a backslash is literal
    if glob.startswith("/"):
        start, glob = "/", glob[1:]
    else:  # an unanchored pattern matches the end of a path
        start = "" if glob.startswith("**") else ".*/"
    if glob.endswith("/***"):
        glob, end = glob[:-4], "/.*"
    else:
        glob, end = glob.removesuffix("/"), "/" if glob.endswith("/") else "/?"
    flags = re.DOTALL | re.IGNORECASE if windows_paths.IGNORES_CASE else re.DOTALL
    return re.compile(f"{start}{_GLOB_TOKEN.sub(_glob_token_to_regex, glob)}(?<!/){end}", flags), sign == "-"


_GLOB_TOKEN: Final = re.compile(rf"\*+|\?|(?P<set>{SET})|\\?(?P<literal>.)", re.DOTALL)


def _glob_token_to_regex(token: re.Match[str]) -> str:
    """Return the regular expression for one token of a pattern. Unlike in a shell, ``**`` matches slashes even within
    a name. Raises InvalidRequest."""
    if token["literal"] is not None:
        return re.escape(token["literal"])
    if token["set"] is not None:
        if is_empty_set(token["set"]):
            raise InvalidRequest(
                f"the pattern {token.string!r} cannot match any name: the range in {token['set']} is reversed",
                outcome="not_applied",
            )
        return f"(?!/){translate(token['set'])}"
    return {"?": "[^/]", "*": "[^/]*"}.get(token[0], ".*")
