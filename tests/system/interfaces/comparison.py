"""Compares the store with the model, and records the identifiers that the store has chosen."""

import re

from raftfs.models import Entry
from tests.system.interfaces.adapters import HTTP_INTERFACES, Interfaces
from tests.system.interfaces.adapters.http import expect_status
from tests.system.interfaces.adapters.s3 import ListedVersion
from tests.system.interfaces.model import NULL_ID, PATHS, BucketSettings, Deletion, HistoryEntry, Model, Version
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
            if (displaced := model.displaced_null_version(path)) is not None:
                _record_new_id(interfaces, path, displaced)
        elif entry.contents_revision != version.origin:
            raise Difference("wrong versions", f"{path} was rewritten at revision {entry.contents_revision}")
        if model.published and entry.public not in model.allowed_public_flags(path):
            raise Difference("wrong public flag", f"{path} is {'public' if entry.public else 'private'}")
    if read_all or model.settings != BucketSettings():
        expect_settings("S3", interfaces.s3.bucket_settings(), model)
    if model.has_versioning and model.knows_versions:
        compare_versions(interfaces.s3.list_versions(), model, check_order=False)


def expect_settings(source: str, found: BucketSettings, model: Model) -> None:
    if found != model.settings:
        raise Difference("wrong settings", f"{source} reports {found}, expected {model.settings}")


def _list_files(interfaces: Interfaces) -> dict[str, Entry]:
    library = interfaces.library
    entries = library.fs.list(library.root, recursive=True)
    return {entry.path.removeprefix(f"{library.root}/"): entry for entry in entries if entry.type == "file"}


def _record_identifiers(interfaces: Interfaces, path: str, version: Version, entry: Entry) -> None:
    version.origin = entry.contents_revision
    record_etags(interfaces, path, version)


def _record_new_id(interfaces: Interfaces, path: str, version: Version) -> None:
    library = interfaces.library
    history = library.fs.history.list(library.absolute(path)).versions
    ids = [past.version_id for past in history if past.contents_revision == version.origin]
    if not ids or ids[0] == NULL_ID:
        raise Difference("wrong versions", f"the null version of {path} was replaced")
    version.version_id = ids[0]


def record_etags(interfaces: Interfaces, path: str, version: Version) -> None:
    """Record the ETags of a current version, which a change of its metadata may affect, and first also its ID."""
    is_new = not version.etags
    for name in HTTP_INTERFACES:
        headers = expect_status(interfaces[name].request("HEAD", path), 200).headers
        if int(headers["Content-Length"]) != len(version.content):
            raise Difference("wrong size", f"{name} reports {headers['Content-Length']} bytes for {path}")
        version.etags[name] = headers["ETag"]
        if name == "s3" and is_new:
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
