"""The reference is up to date and complete, and each claim about security and the mount names an existing test."""

import inspect
import re
from collections.abc import Iterable, Iterator
from itertools import chain
from operator import attrgetter
from typing import Any, Literal, get_args, get_origin

import raftfs
from docs import references
from docs.references import clients, commands, http
from docs.references.clients import namespaces
from docs.references.limits import format_limit
from docs.references.python import attributes
from raftfs import config, limits
from raftfs.client.api.buckets import BucketChanges
from raftfs.client.api.file_objects.open_files import BinaryMode, Opening, TextMode
from raftfs.client.api.file_objects.open_options import OpenOptions
from raftfs.client.api.namespace import coroutine_methods
from raftfs.client.argument_types import AsyncBinaryReader, AsyncSender, BinaryReader, BinaryWriter, HttpMessage
from raftfs.client.blocking.client import ReadWriteMode, ReadWriteTextMode
from raftfs.client.http.body import Body, SeekableBody
from raftfs.client.options import Configured
from raftfs.common.http.request import ConnectionPeer
from raftfs.config import ConfigModel, FrontendConfig, NodeConfig, RaftTimes
from raftfs.server.api.protocol.operations import all_operations
from tests.support.repository import ROOT


def read_reference(name: str) -> str:
    return (ROOT / "docs" / "reference" / name).read_text(encoding="utf-8")


def undocumented_keys(kind: type[object]) -> set[str]:
    """Return the keys without a docstring, which docs/reference/configuration.md could not describe."""
    return {name for name, words in attributes(kind) if not words}


def test_every_configuration_key_is_documented() -> None:
    kinds = [kind for kind in vars(config).values() if isinstance(kind, type) and issubclass(kind, ConfigModel)]
    assert {NodeConfig, FrontendConfig, RaftTimes} < set(kinds)
    assert {kind.__name__: keys for kind in kinds if (keys := undocumented_keys(kind))} == {}
    assert "address" in undocumented_keys(ConnectionPeer)  # it has comments instead of docstrings


def test_generated_parts_of_the_documentation_are_up_to_date() -> None:
    found = list(references.generated_pages())
    assert {path.name for path, text, new in found if text != new} == set(), (
        "make them anew: .venv/bin/python -m docs.references"
    )
    assert sum(text.count("<!-- made by ") for _, text, _ in found) == len(references.PARTS)
    limits = next(text for path, text, _ in found if path.name == "limits.md")
    assert references.regenerate(limits.replace("| 4 KiB |", "| 5 KiB |")) == limits


def test_limits_are_formatted_in_the_unit_of_their_name() -> None:
    shown = {
        "CHUNK_BYTES": "4 MiB",
        "FAILOVER_S": "0.1 s",
        "CLOCK_WRONG_MS": "10 s",
        "EVENT_AGE_MS_MAX": "7 d",
        "SCRUB_PERIOD_DAYS_DEFAULT": "30 d",
        "SCRUB_MB_PER_S_DEFAULT": "20 MB/s",
        "REQUESTS_PER_S_MAX": "1,000,000 a second",
        "DOCTOR_DISK_FREE_PERCENTS_MIN": "15 %",
        "MEMBERS_MAX": "9",
    }
    assert {name: format_limit(name, getattr(limits, name)) for name in shown} == shown


def missing_public_names(text: str) -> set[str]:
    """Return the public names of raftfs that the Python reference omits."""
    headings_and_items = re.findall(r"^(?:##+|-) `(\w+)`", text, flags=re.MULTILINE)
    json_objects = re.findall(r"`(\w+)`", text.split(" objects of the library -->")[1])
    return set(raftfs.__all__) - {*headings_and_items, *json_objects}


def test_each_public_name_is_in_the_python_reference() -> None:
    text = read_reference("python.md")
    assert missing_public_names(text) == {"errors"}  # errors have their own list
    assert missing_public_names(text.replace("## `Node`", "## `Nodes`")) == {"errors", "Node"}


def test_each_method_of_a_namespace_has_its_signature() -> None:
    text = read_reference("python.md")
    for path, namespace in namespaces().items():
        section = text.split(f"\n## `Client.{path}`\n")[1].split("\n## ")[0]
        assert set(re.findall(r"^(?:- `|def )(\w+)\(", section, flags=re.MULTILINE)) == {*coroutine_methods(namespace)}


def test_each_route_is_in_the_reference_unless_it_is_internal() -> None:
    text = read_reference("http.md") + read_reference("http-admin.md")
    operations = [one for one in all_operations() if one.method != "HEAD"]
    missing = {one.route for one in operations if f"### `{one.method} {one.path}`" not in text}
    assert missing == {one.route for one in operations if one.route.startswith(http.INTERNAL_ROUTES)}


def test_commands_and_methods_with_special_treatment_exist() -> None:
    command_headings = re.findall(r"^#+ `raftfs (.+)`", read_reference("cli.md"), flags=re.MULTILINE)
    assert (commands.DESCRIBED_IN_FULL | commands.RUN_BY_THE_CHART) - {*command_headings} == set()
    method_headings = re.findall(r"^#+ `Client\.(.+)`", read_reference("python.md"), flags=re.MULTILINE)
    assert clients.DESCRIBED_IN_FULL - {*method_headings} == set()


UNEXPORTED_TYPES = {
    BinaryReader,  # protocols, which any binary file satisfies
    BinaryWriter,
    AsyncBinaryReader,
    AsyncSender,
    HttpMessage,
    Body,
    SeekableBody,  # internal wrappers of the data that is passed to calls
    raftfs.errors.RaftfsError,  # exceptions are in raftfs.errors
    Configured,  # the base of both clients
    Opening,  # only for `async with`
    BucketChanges,
    OpenOptions,  # only for keyword arguments
    BinaryMode,
    ReadWriteMode,
    ReadWriteTextMode,
    TextMode,  # the modes of Python's open
}


def types_in_annotation(annotation: Any) -> Iterator[Any]:
    """Yield the raftfs classes and the ``Literal`` types in an annotation."""
    kind = get_origin(annotation) or annotation
    if kind is Literal:
        yield annotation
        return
    if isinstance(kind, type) and kind.__module__.startswith("raftfs"):
        yield kind
    parts = annotation if isinstance(annotation, list) else get_args(annotation)
    yield from chain.from_iterable(map(types_in_annotation, parts))


def types_in_signatures(client: type) -> Iterator[Any]:
    """Yield the types of the arguments and results of a client's public methods."""
    owners = [client, *(attrgetter(path)(client) for path in namespaces())]
    for name, call in chain.from_iterable(inspect.getmembers(owner, inspect.isfunction) for owner in owners):
        if name.startswith("_"):
            continue
        signature = inspect.signature(call, eval_str=True)
        for annotation in [signature.return_annotation, *(each.annotation for each in signature.parameters.values())]:
            yield from types_in_annotation(annotation)


def with_field_types(found: Iterable[Any]) -> set[Any]:
    known: set[Any] = set()
    new = {*found}
    while new - known:
        known |= new
        fields = [field for kind in known for field in getattr(kind, "model_fields", {}).values()]
        new = {
            kind
            for field in fields
            for kind in types_in_annotation(field.annotation)
            if get_origin(kind) is not Literal
        }
    return known


def unexported_types(names: Iterable[str]) -> set[Any]:
    """Return the types in both clients' signatures, and in their fields, that are not among these exported names."""
    exported = [getattr(raftfs, name) for name in names]
    found = with_field_types(chain(types_in_signatures(raftfs.Client), types_in_signatures(raftfs.AsyncClient)))
    return {kind for kind in found if kind not in exported}


def test_types_of_annotations_can_be_imported_from_raftfs() -> None:
    assert unexported_types(raftfs.__all__) == UNEXPORTED_TYPES
    left = {*raftfs.__all__} - {"Entry", "AuthorChange", "Consistency"}
    assert unexported_types(left) - UNEXPORTED_TYPES == {raftfs.Entry, raftfs.AuthorChange, raftfs.Consistency}


def untested_claims(text: str) -> list[str]:
    """Return the list items that name no test in an HTML comment, or one that does not exist."""
    items = re.findall(r"^- (.+)((?:\n  .+)*)", text, flags=re.MULTILINE)
    assert items
    named = [(claim, re.findall(r"<!--(.+?)-->", rest)) for claim, rest in items]
    return [claim for claim, tests in named if not tests or not all(_test_exists(f"`{test}`") for test in tests)]


def _test_exists(text: str) -> bool:
    named = re.fullmatch(r"`(tests/[\w/]+\.py)::(test_\w+)`", text)
    if named is None or not (ROOT / named[1]).exists():
        return False
    source = (ROOT / named[1]).read_text(encoding="utf-8")
    return re.search(rf"^(async )?def {named[2]}\(", source, flags=re.MULTILINE) is not None


def test_each_claim_of_the_threat_model_has_its_test() -> None:
    text = (ROOT / "docs" / "design" / "defenses.md").read_text(encoding="utf-8")
    defenses = text[: text.index("## Residual risks")]
    assert untested_claims(defenses) == []
    assert untested_claims(
        defenses.replace("::test_each_rejection_has_its_status_code_and_outcome-->", "::test_each_refusal-->")
    ) == ["Paths with `..`, NUL or invalid UTF-8 are rejected."]
    assert untested_claims("- A claim without a test.") == ["A claim without a test."]


MOUNT_FEATURES = {
    "`close`, `fsync`, `msync`": [
        "handlers/test_files.py::test_closed_file_is_immediately_readable_on_other_mounts",
        "handlers/test_files.py::test_synced_data_is_visible_to_open_readers",
    ],
    "`O_EXCL`": ["handlers/test_files.py::test_o_excl_create_succeeds_on_only_one_mount"],
    "`O_APPEND`": ["content/test_concurrent_writers.py::test_append_is_saved_atomically"],
    "Concurrent writers": ["content/test_concurrent_writers.py::test_concurrent_writes_to_different_pages_are_merged"],
    "`O_TRUNC`": ["handlers/test_overwrites.py::test_shell_redirection_makes_one_version"],
    "New files": ["handlers/test_directories.py::test_created_and_deleted_entries_are_visible_on_other_mounts"],
    "Open readers": ["cache/test_remote_overwrites.py::test_open_reader_of_an_uploaded_file_sees_changes_in_place"],
    "`rename`, `unlink`": [
        "handlers/test_files.py::test_open_file_stays_usable_after_it_is_replaced_or_deleted",
        "handlers/test_files.py::test_open_file_follows_a_remote_rename",
        "handlers/test_renamed_directories.py::test_calls_reach_a_just_renamed_directory",
    ],
    "Directory entries": ["handlers/test_directories.py::test_created_and_deleted_entries_are_visible_on_other_mounts"],
    "Symbolic links": ["handlers/test_files.py::test_symlinks_and_fifos_work_but_hard_links_are_rejected"],
    "`stat`": ["cache/test_kernel_cache.py::test_open_sees_the_last_closed_version_despite_the_kernel_cache"],
    "`flock`, `fcntl`": [
        "locking/test_file_locks.py::test_flock_is_shared_or_exclusive_across_machines",
        "locking/test_file_locks.py::test_range_locks_are_released_when_their_holder_is_killed",
        "locking/test_file_locks.py::test_ofd_lock_is_released_when_its_last_descriptor_is_closed",
        "locking/test_file_locks.py::test_lock_follows_its_file_through_a_rename",
        "locking/test_file_locks.py::test_sqlite_writers_on_two_machines_lose_no_rows",
        "locking/test_fencing.py::test_a_file_is_fenced_until_the_last_descriptor_is_closed",
        "locking/test_directory_locks.py::test_the_flock_command_excludes_other_machines",
    ],
    "Random writes": ["handlers/test_files.py::test_random_writes_to_a_large_file_are_saved"],
    "`truncate`, holes, `mmap`, named pipes": [
        "handlers/test_files.py::test_truncate_and_seek_create_zero_filled_holes",
        "handlers/test_files.py::test_mmap_reads_and_writes_a_large_file",
        "handlers/test_files.py::test_symlinks_and_fifos_work_but_hard_links_are_rejected",
    ],
    "Modes, owners, times": ["handlers/test_files.py::test_modes_owners_and_times_are_visible_on_other_mounts"],
    "Directory mtime": ["handlers/test_directories.py::test_directory_mtime_follows_name_changes_and_utime"],
    "Extended attributes": ["handlers/test_xattrs.py::test_all_xattr_names_survive_a_write_and_a_rename"],
    "File names": ["handlers/test_files.py::test_unusual_names_work_and_overlong_names_are_rejected"],
    "`df`": [
        "handlers/test_files.py::test_statvfs_reports_free_space_and_the_name_limit",
        "handlers/test_statfs.py::test_a_mount_shows_its_quota_and_follows_changes",
    ],
    "ID-mapped mounts": ["test_id_mapping.py::test_the_store_has_the_ids_that_the_container_sees"],
}
"""The tests in tests/interfaces/mount that verify each row of the POSIX compatibility table."""


def test_each_posix_feature_of_the_mount_has_its_tests() -> None:
    text = (ROOT / "docs" / "how-to" / "mount.md").read_text(encoding="utf-8")
    section = text.split("## POSIX compatibility\n")[1].split("\n#")[0]
    _header, _rule, *features = re.findall(r"^\| (.+?) \|", section, flags=re.MULTILINE)
    assert features == list(MOUNT_FEATURES)
    assert [
        test for test in chain(*MOUNT_FEATURES.values()) if not _test_exists(f"`tests/interfaces/mount/{test}`")
    ] == []
