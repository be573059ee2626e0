"""Compares the store with the model, and records the identifiers that the store has chosen."""

from __future__ import annotations

import re

from raftfs.models import Entry
from tests.system.interfaces.adapters import HTTP_INTERFACES, Interfaces
from tests.system.interfaces.adapters.http import expect_status
from tests.system.interfaces.adapters.s3 import ListedVersion
from tests.system.interfaces.model import NULL_ID, PATHS, Deletion, HistoryEntry, Model, Version
from tests.system.interfaces.outcomes import Difference, expect_content


def compare(interfaces: Interfaces, model: Model, *, read_all: bool = False) -> None:
    """Raise Difference unless the store matches the model. Files that still have their origin are read only with
    ``read_all``."""
    entries = _list_files(interfaces)
    files = model.files
    if entries.keys() != files.keys():
        raise Difference("wrong files", f"found {sorted(entries)}, expected {sorted(files)}")
    for path, version in files.items():
        entry = entries[path]
        if read_all or entry.contents_revision != version.origin or entry.size != len(version.content):
            expect_content(path, interfaces.library.read(path), version.content)
        if version.origin is None:
            _record_identifiers(interfaces, path, version, entry)
        elif entry.contents_revision != version.origin:
            raise Difference("wrong versions", f"{path} was rewritten at revision {entry.contents_revision}")
    if model.has_versioning and model.knows_versions:
        compare_versions(interfaces.s3.list_versions(), model, check_order=False)


def _list_files(interfaces: Interfaces) -> dict[str, Entry]:
    library = interfaces.library
    entries = library.fs.list(library.root, recursive=True)
    return {entry.path.removeprefix(f"{library.root}/"): entry for entry in entries if entry.type == "file"}


def _record_identifiers(interfaces: Interfaces, path: str, version: Version, entry: Entry) -> None:
    version.origin = entry.contents_revision
    for name in HTTP_INTERFACES:
        headers = expect_status(interfaces[name].request("HEAD", path), 200).headers
        if int(headers["Content-Length"]) != entry.size:
            raise Difference("wrong size", f"{name} reports {headers['Content-Length']} bytes for {path}")
        version.etags[name] = headers["ETag"]
        if name == "s3":
            version.version_id = headers.get("x-amz-version-id", NULL_ID)


def compare_versions(listed: list[ListedVersion], model: Model, *, check_order: bool) -> None:
    """Compare the result of ListObjectVersions with the model. ``check_order`` includes the delete markers."""
    keys = [entry.key for entry in listed]
    if check_order and keys != sorted(keys):
        raise Difference("wrong order of versions", f"the keys are {keys}")
    for path in PATHS:
        found = [entry for entry in listed if entry.key == path]
        expected = model.listed(path)
        _match(path, found, expected, with_markers=False, kind="wrong versions")
        if check_order:
            _match(path, found, expected, with_markers=True, kind="wrong order of versions")
            if [entry for entry in found if entry.is_latest] != found[:1]:
                raise Difference("wrong order of versions", f"IsLatest is not set on exactly the first of {found}")


def _match(
    path: str, found: list[ListedVersion], expected: list[HistoryEntry], *, with_markers: bool, kind: str
) -> None:
    if not with_markers:
        found = [entry for entry in found if not entry.is_marker]
        expected = [entry for entry in expected if not isinstance(entry, Deletion)]
    text = "".join("marker " if entry.is_marker else f"{entry.version_id} " for entry in found)
    pattern = "".join(map(_pattern, expected))
    if not re.fullmatch(pattern, text):
        raise Difference(kind, f"{path} has the versions [{text}], expected [{pattern}]")


def _pattern(entry: HistoryEntry) -> str:
    if isinstance(entry, Version):
        return f"{re.escape(entry.version_id)} "
    if isinstance(entry, Deletion):
        return "marker "
    return r"((?!marker)\S+ )*"
