"""Model-based testing: the state machine and a dict-based model get the same random commands. Results, paths and
revisions must all agree, and pruning must retain exactly what is required."""

import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any, ClassVar

from blake3 import blake3
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from raftfs.errors import Pruned
from raftfs.server.state import StateMachine
from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.commands import (
    Append,
    Author,
    ChunkRef,
    Code,
    Command,
    CommitChunk,
    CommitFile,
    CompactAppends,
    CompleteMultipart,
    Condition,
    ContentRange,
    Copy,
    CopySource,
    CopyVersion,
    Envelope,
    Forget,
    MakeDirectory,
    ObjectCondition,
    Page,
    Prune,
    Remove,
    Rename,
    Result,
    SetMetadata,
    SetQuota,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    SourceFile,
    Stat,
    Transaction,
    Undelete,
    UploadAbort,
    UploadBegin,
    UploadChunk,
    UploadCopy,
    UploadExpire,
    encode,
)
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.reads.chunks import chunks_by_digest, chunks_in_sequence_order, is_chunk_referenced
from raftfs.server.state.reads.contents import find_compactable_inline_bytes
from raftfs.server.state.reads.entries import open_version, stat_path
from raftfs.server.state.reads.history import list_key_history, list_path_history
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.rules import IDEMPOTENCY_KEY_AGE_MS_MAX
from raftfs.server.state.tables.idempotency import load_stored_result
from raftfs.server.state.tables.patches import find_unpatched_chunks
from tests.fault_injection.simulation.checks.authorship import AuthorshipChecker
from tests.server.state.driver import CheckedDriver, chunk, open_test_machine
from tests.server.state.reference_model.entries import (
    Content,
    Expected,
    ModelEntry,
    Names,
    join_parts,
    sorted_paths,
    split,
    subtree_usage,
)
from tests.server.state.reference_model.event_mirror import Mirror
from tests.server.state.reference_model.namespace import Model
from tests.server.state.reference_model.retention import (
    RetentionGuarantee,
    check_nothing_else_is_left,
    check_nothing_overdue,
)

# "a" < "a-" < "a/b" as bytes, but not as paths.
names = st.sampled_from(["a", "a-", "b", "\u00e9"])
paths = st.lists(names, min_size=1, max_size=3).map(lambda parts: "/" + "/".join(parts))
paths_or_root = st.one_of(paths, paths, paths, st.just("/"))
revisions = st.one_of(st.none(), st.none(), st.integers(0, 30))
times = st.one_of(st.integers(0, 5_000), st.integers(0, 2 * IDEMPOTENCY_KEY_AGE_MS_MAX))
keys = st.one_of(st.none(), st.none(), st.sampled_from(["k1", "k2", "k3"]))
fingerprints = st.sampled_from([b"f", b"f", b"g"])
upload_ids = st.integers(1, 12)
upload_names = st.sampled_from([None, None, None, "s3u-id"])
chunks = st.sampled_from([chunk(1), chunk(2), chunk(3), chunk(1), chunk(2), chunk(50, 200)])
metadata = st.dictionaries(st.sampled_from(["k", "ctime", "mtime"]), st.sampled_from(["v", "w"]), max_size=2)
sizes = st.sampled_from([100, 100, 200, 0])
snapshots = st.sampled_from(["s", "t"])
waits = st.sampled_from([0, 1_000, 500_000, 90_000_000])


@st.composite
def object_conditions(draw: st.DrawFn) -> ObjectCondition | None:
    if draw(st.integers(0, 3)) < 3:
        return None
    etags = draw(st.sampled_from([None, ["*"], [f"{draw(st.integers(1, 10)):032x}-0"]]))
    return ObjectCondition(etags, size=draw(st.sampled_from([None, 0, 100])))


@st.composite
def s3_writes(draw: st.DrawFn, *, is_simple: bool) -> CopyVersion | CompleteMultipart:
    if is_simple:
        return CopyVersion(CommitFile(draw(paths), 0, parents=True), CopySource(draw(paths)))
    fields = draw(st.fixed_dictionaries(commit_fields))
    if draw(st.booleans()):
        return CompleteMultipart(CommitFile(size=1, data=b"x", **fields), "id")
    source = CopySource(draw(paths_or_root), revision=draw(revisions), condition=draw(object_conditions()))
    return CopyVersion(CommitFile(size=0, **fields), source, replace_metadata=draw(st.booleans()))


def commits(data: bytes | None, upload: int | None, size: int, **fields: Any) -> CommitFile:
    return CommitFile(size=size if data is None else len(data), data=data, upload=upload, **fields)


@st.composite
def chunk_commits(draw: st.DrawFn, *, is_simple: bool) -> CommitChunk:
    ref = draw(chunks)
    fields = {"path": paths, "parents": st.just(True)} if is_simple else commit_fields | {"sources": st.just([])}
    return CommitChunk(CommitFile(size=ref.length, **draw(st.fixed_dictionaries(fields))), ref)


def appends(data: bytes | None, upload: int | None, size: int, **fields: Any) -> Append:
    return Append(size=size if data is None else len(data), data=data, upload=upload, **fields)


append_fields: dict[str, st.SearchStrategy[Any]] = {
    "path": paths_or_root,
    "offset": st.sampled_from([None, None, 0, 8, 100]),
    "if_match": revisions,
    "create": st.booleans(),
    "parents": st.booleans(),
}
commit_fields: dict[str, st.SearchStrategy[Any]] = {
    "path": paths_or_root,
    "metadata": metadata,
    "content_type": st.sampled_from(["text/plain", "application/octet-stream"]),
    "if_match": revisions,
    "condition": object_conditions(),
    "if_absent": st.booleans(),
    "parents": st.booleans(),
    "sources": st.one_of(
        st.just([]), st.just([]), st.lists(st.builds(SourceFile, paths, st.integers(1, 30)), max_size=1)
    ),
}
move_fields: dict[str, st.SearchStrategy[Any]] = {
    "source": paths_or_root,
    "target": paths_or_root,
    "replace": st.booleans(),
    "parents": st.booleans(),
    "if_match": revisions,
}
commands: st.SearchStrategy[Command] = st.one_of(
    st.builds(MakeDirectory, paths_or_root, parents=st.booleans(), exist_ok=st.booleans()),
    st.builds(commits, data=st.binary(max_size=8), upload=st.none(), size=st.none(), **commit_fields),
    st.builds(commits, data=st.none(), upload=upload_ids, size=sizes, **commit_fields),
    chunk_commits(is_simple=False),
    s3_writes(is_simple=False),
    st.builds(appends, data=st.binary(max_size=8), upload=st.none(), size=st.none(), **append_fields),
    st.builds(appends, data=st.none(), upload=upload_ids, size=sizes, **append_fields),
    st.builds(
        Remove, paths_or_root, st.sampled_from(["any", "any", "file", "directory"]), st.booleans(), if_match=revisions
    ),
    st.builds(Rename, **move_fields),
    st.builds(Copy, **move_fields),
    st.builds(
        SetMetadata,
        paths_or_root,
        st.dictionaries(st.sampled_from(["k", "ctime", "mtime"]), st.sampled_from(["v", None]), max_size=2),
        content_type=st.sampled_from([None, "text/html"]),
        if_match=revisions,
    ),
    st.builds(UploadBegin, paths, st.integers(1, 5_000), upload_names),
    st.builds(UploadChunk, upload_ids, st.sampled_from([0, 0, 100, 200]), chunks),
    st.builds(UploadAbort, upload_ids),
    st.builds(UploadExpire),
    st.builds(
        Undelete,
        paths,
        revision=revisions,
        target=st.one_of(st.none(), paths),
        replace=st.booleans(),
        parents=st.booleans(),
    ),
    st.builds(Forget, paths_or_root, st.lists(st.integers(0, 30), min_size=1, max_size=3), if_match=revisions),
    st.builds(Forget, paths, st.lists(st.integers(0, 30), min_size=1, max_size=3), if_absent=st.just(True)),
    st.builds(SnapshotCreate, snapshots, revisions, st.one_of(st.none(), st.integers(1, 5_000))),
    st.builds(SnapshotDelete, snapshots),
    st.builds(SetQuota, paths_or_root, st.sampled_from([None, 0, 1, 3]), st.sampled_from([None, 0, 5, 200])),
)
# Later commands of an entry are more likely to succeed if they are simple.
simple_commands: st.SearchStrategy[Command] = st.one_of(
    st.builds(MakeDirectory, paths, parents=st.just(True), exist_ok=st.just(True)),
    st.builds(lambda path, data: CommitFile(path, len(data), data=data, parents=True), paths, st.binary(max_size=8)),
    st.builds(lambda path, data: Append(path, len(data), data=data, parents=True), paths, st.binary(max_size=8)),
    chunk_commits(is_simple=True),
    s3_writes(is_simple=True),
    st.builds(Rename, paths, paths, replace=st.just(True), parents=st.just(True)),
    st.builds(Copy, paths, paths, replace=st.just(True), parents=st.just(True)),
    st.builds(Remove, paths, recursive=st.just(True)),
    st.builds(UploadBegin, paths, st.integers(1, 5_000), upload_names),
    st.builds(UploadChunk, upload_ids, st.just(0), chunks),
)
changes = (MakeDirectory, CommitFile, Append, Rename, Copy, Remove, SetMetadata)
operations = st.one_of(commands, simple_commands, simple_commands).filter(lambda command: isinstance(command, changes))
conditions = st.builds(Condition, paths_or_root, st.booleans(), revisions, st.sampled_from([None, None, True, False]))
transactions = st.builds(Transaction, st.lists(conditions, max_size=1), st.lists(operations, max_size=4))
picks = st.integers(0, 100)
AUTHORS = (Author("root", "root"), Author("member", "n1"), None)
envelopes = st.builds(
    Envelope,
    st.one_of(commands, simple_commands, transactions),
    times,
    keys,
    fingerprints,
    author=st.sampled_from(AUTHORS),
)


def joined_path(names: Names) -> str:
    return "/" + "/".join(names)


def open_with_small_prune_steps(path: Path) -> StateMachine:
    return open_test_machine(path, prune_rows_max=3)


class Comparison(RuleBasedStateMachine):
    """Runs the state machine and the model side by side."""

    open_machine: ClassVar[Callable[[Path], StateMachine]] = open_with_small_prune_steps

    def __init__(self) -> None:
        super().__init__()
        self.directory = tempfile.TemporaryDirectory()
        self.driver = CheckedDriver(Path(self.directory.name) / "state.db", type(self).open_machine)
        self.model = Model()
        self.inodes: dict[int, int] = {}
        self.compacted: dict[ChunkRef, bytes] = {}
        self.retention = RetentionGuarantee()
        self.authors = AuthorshipChecker()
        self.mirrors = [Mirror(), Mirror("/a"), Mirror("/a/b")]

    def teardown(self) -> None:
        try:
            self.check_and_prune_all()
        finally:
            self.close()

    def check_and_prune_all(self) -> None:
        """Compare the whole history, and then prune all of it."""
        self.compare_history()
        self.prune(500_000, whole=True)
        self.compare_history()
        for name in list(self.model.snapshots):
            self.apply_command(SnapshotDelete(name))
        self.apply_command(SetSettings({"history_age_s": 0}))
        self.prune(0, whole=True)
        check_nothing_else_is_left(self.driver.reader, self.model)

    def close(self) -> None:
        self.driver.close()
        self.directory.cleanup()

    @rule(batch=st.lists(envelopes, min_size=1, max_size=4))
    def entry(self, batch: list[Envelope]) -> None:
        results = self.driver.apply_entry(*(encode(envelope) for envelope in batch))
        assert len(results) == len(batch)
        for envelope, result in zip(batch, results, strict=True):
            self.model.next_upload = result.upload.id if result.upload else 0
            self.compare_result(result, self.model.apply(envelope, result))
            self.authors.observe(self.driver.reader, envelope, result)
        self.read_pruning_progress()  # a forgotten old version may be deleted at once
        for mirror in self.mirrors:
            mirror.follow(self.driver.reader)
            mirror.compare(self.model.tree)

    def read_pruning_progress(self) -> None:
        self.model.oldest, self.model.whole = self.driver.reader._db.execute(
            "SELECT oldest, whole FROM pruning"
        ).fetchone()

    # Rules that pick existing entries, so that long sequences of commands succeed.

    def apply_command(self, command: Command, key: str | None = None) -> None:
        author = AUTHORS[self.model.now_ms % len(AUTHORS)]
        self.entry([Envelope(command, self.model.now_ms + 1, key, b"f" if key else b"", author=author)])

    def pick(self, choices: Sequence[Names], number: int) -> str:
        return joined_path(choices[number % len(choices)])

    @precondition(lambda self: len(self.model.uploads) < 2)
    @rule(path=paths)
    def start_upload(self, path: str) -> None:
        self.apply_command(UploadBegin(path, 1_000_000))

    @precondition(lambda self: self.model.uploads)
    @rule(number=picks, chunk_number=st.integers(1, 9))
    def send_chunk(self, number: int, chunk_number: int) -> None:
        upload_id = sorted(self.model.uploads)[number % len(self.model.uploads)]
        self.apply_command(UploadChunk(upload_id, self.model.uploads[upload_id].offset, chunk(chunk_number)))

    @precondition(lambda self: self.model.uploads)
    @rule(number=picks, path=paths, abort=st.booleans(), key=keys)
    def end_upload(self, number: int, path: str, abort: bool, key: str | None) -> None:
        upload_id = sorted(self.model.uploads)[number % len(self.model.uploads)]
        size = self.model.uploads[upload_id].offset
        self.apply_command(
            UploadAbort(upload_id) if abort else CommitFile(path, size, upload=upload_id, parents=True), key
        )

    @precondition(lambda self: len(self.model.tree) > 1)
    @rule(number=picks, right=st.booleans(), data=st.binary(max_size=8))
    def replace_file(self, number: int, right: bool, data: bytes) -> None:
        path = self.pick(sorted_paths(self.model.tree)[1:], number)
        revision = self.model.tree[split(path)].revision
        self.apply_command(CommitFile(path, len(data), data=data, if_match=revision + (not right)))

    @property
    def files(self) -> list[Names]:
        return [path for path in sorted_paths(self.model.tree) if not self.model.tree[path].is_directory]

    @precondition(lambda self: self.files)
    @rule(number=picks, data=st.binary(min_size=1, max_size=8), upload=st.booleans())
    def append(self, number: int, data: bytes, upload: bool) -> None:
        path, uploads = self.pick(self.files, number), sorted(self.model.uploads)
        if upload and uploads:
            self.apply_command(Append(path, self.model.uploads[uploads[0]].offset, upload=uploads[0]))
        else:
            self.apply_command(Append(path, len(data), data=data, offset=self.model.tree[split(path)].size))

    @precondition(lambda self: self.files)
    @rule(number=picks, to=paths, data=st.binary(min_size=1, max_size=8))
    def append_to_diverging_copies(self, number: int, to: str, data: bytes) -> None:
        """Copy a file, and then append to the original and the copy in turn."""
        path = self.pick(self.files, number)
        self.apply_command(Copy(path, to, replace=True, parents=True))
        for each in (path, to, path):
            self.apply_command(Append(each, len(data), data=data))

    @precondition(lambda self: self.files)
    @rule(number=picks, percents=st.sampled_from([50, 100]))
    def compact_appends(self, number: int, percents: int) -> None:
        """Convert inline bytes to a chunk, as a leader does when they accumulate."""
        stat = self.driver.stat(self.pick(self.files, number))
        found = self.driver.reader.run_query(find_compactable_inline_bytes, stat.inode, stat.size * percents // 100)
        if found is not None:
            ref = ChunkRef(blake3(found.data).digest(), len(found.data))
            self.compacted[ref] = found.data
            self.apply_command(CompactAppends(found.content, found.offset, ref))

    @precondition(lambda self: self.files and self.model.uploads)
    @rule(number=picks, to=picks, first=picks, also_own=st.booleans())
    def compose(self, number: int, to: int, first: int, also_own: bool) -> None:
        """Copy a chunk of a file into an upload, optionally followed by one of the upload's own chunks."""
        found = self.driver.reader.run_query(open_version, self.pick(self.files, number))
        upload = sorted(self.model.uploads)[to % len(self.model.uploads)]
        ranges, copied = [], ()
        for content in (found.content, upload) if also_own else (found.content,):
            stop = 2**40 if content == upload else found.stat.size
            chunks, _ = self.driver.reader.run_query(find_unpatched_chunks, content, 0, stop, 9)
            if chunks:
                _, offset, chunk = chunks[first % len(chunks)]
                ranges.append(ContentRange(content, offset, chunk.length))
                copied = (*copied, chunk)
        if ranges:
            self.model.copied = copied
            self.apply_command(UploadCopy(upload, self.model.uploads[upload].offset, ranges))

    @precondition(lambda self: len(self.model.tree) > 1)
    @rule(number=picks)
    def remove(self, number: int) -> None:
        self.apply_command(Remove(self.pick(sorted_paths(self.model.tree)[1:], number), recursive=True))

    @precondition(lambda self: len(self.model.tree) > 1)
    @rule(number=picks, to=paths, move=st.sampled_from([Rename, Copy]))
    def move(self, number: int, to: str, move: type[Rename] | type[Copy]) -> None:
        self.apply_command(move(self.pick(sorted_paths(self.model.tree)[1:], number), to, replace=True, parents=True))

    @precondition(lambda self: self.model.revision > 0)
    @rule(number=picks, back=picks, to=st.one_of(st.none(), paths))
    def undelete(self, number: int, back: int, to: str | None) -> None:
        revision = back % self.model.revision
        if len(self.model.history[revision]) > 1:
            path = self.pick(sorted_paths(self.model.history[revision])[1:], number)
            at = None if back % 3 else revision
            removed_by = revision + 2 if back % 5 == 4 else None
            self.apply_command(Undelete(path, at, to, replace=True, parents=True, if_removed_by=removed_by))

    @rule(number=picks, back=picks, count=st.integers(1, 4))
    def forget(self, number: int, back: int, count: int) -> None:
        """Forget some entries of a path's history, usually the newest."""
        then = self.model.history[max(0, self.model.revision - back % 10)]
        path = sorted_paths(then)[number % len(then)]
        listed = self.model.history_of(path)[(number % 3 == 0) * (back % 3) :]
        self.apply_command(Forget(joined_path(path), [one.revision for one in listed[:count]] or [1]))

    @rule(number=picks, back=st.integers(0, 8))
    def require_unchanged(self, number: int, back: int) -> None:
        since = sorted(self.model.visible)[-1 - back :][0]
        condition = Condition(self.pick(sorted_paths(self.model.tree), number), unchanged_since=since)
        self.entry([Envelope(Transaction([condition], []), self.model.now_ms)])

    @rule(age_s=st.sampled_from([0, 100, 86_400, 10**8]), versions=st.integers(0, 3))
    def change_retention(self, age_s: int, versions: int) -> None:
        self.apply_command(SetSettings({"history_age_s": age_s, "history_versions": versions}))

    @rule(wait_ms=waits, whole=st.booleans())
    def prune(self, wait_ms: int, whole: bool) -> None:
        """Run one prune step or, with ``whole``, all that are due."""
        self.model.now_ms += wait_ms
        while True:
            due = self.driver.reader.run_query(needs_pruning, self.model.now_ms)
            (result,) = self.driver.apply_entry(encode(Envelope(Prune(), self.model.now_ms)))
            assert (result.code, result.revision, result.pruned > 0) == (Code.OK, self.model.revision, due), result
            self.model.expire_snapshots()
            self.read_pruning_progress()
            self.retention.record_prune(self.model)
            if not whole or not due:
                break
        if not due:
            check_nothing_overdue(self.driver.reader, self.model)
        self.retention.check(self.driver.reader, self.model)

    @rule()
    def restart(self) -> None:
        before = self.driver.machine.state_hash
        self.driver.reopen()
        assert self.driver.machine.state_hash == before

    @rule(
        back=st.integers(0, 5), limit=st.integers(1, 4), recursive=st.booleans(), batch=st.lists(envelopes, max_size=2)
    )
    def list_while_things_change(self, back: int, limit: int, recursive: bool, batch: list[Envelope]) -> None:
        revision = max(0, self.model.revision - back)
        if not self.model.is_retained(revision):
            return
        tree = self.model.history[self.model.shown_revision(revision)]
        expected = [path for path in sorted_paths(tree) if path and (recursive or len(path) == 1)]
        page = self.driver.reader.run_query(list_entries, "/", limit=limit, recursive=recursive, revision=revision)
        pages: list[Page] = [page]
        if batch:
            self.entry(batch)
        while page.next is not None:
            page = self.driver.reader.run_query(list_entries, "/", limit=limit, recursive=recursive, cursor=page.next)
            pages.append(page)
        assert [split(stat.path) for page in pages for stat in page.entries] == expected
        assert {page.revision for page in pages} == {revision}

    @rule(path=paths_or_root, back=st.integers(0, 10))
    def read_one(self, path: str, back: int) -> None:
        revision = max(0, self.model.revision - back)
        self.compare_path(path, None, self.model.tree)
        with self.allowing_for_pruned(revision):
            self.compare_path(path, revision, self.model.history[self.model.shown_revision(revision)])

    @invariant()
    def check_agreement(self) -> None:
        applied = self.driver.reader.applied_position()
        assert applied.revision == self.driver.machine.revision == self.model.revision
        self.compare_tree(None)
        held = {ref for _, ref in self.driver.reader.run_query(chunks_in_sequence_order, 0, 100)}
        assert held == set(self.driver.reader.run_query(chunks_by_digest, b"", 100))
        self.compare_quotas()
        assert all(
            self.driver.reader.run_query(is_chunk_referenced, chunk(n).digest) == (chunk(n) in held) for n in (1, 2, 3)
        )
        for number in range(self.model.last_upload + 2):
            upload, expected = self.driver.reader.run_query(load_upload, number), self.model.uploads.get(number)
            assert (upload is None) == (expected is None)
            if upload is not None and expected is not None:
                assert (upload.path, upload.offset, upload.expires_at_ms) == (
                    expected.path,
                    expected.offset,
                    expected.expires_at_ms,
                )
        for key in ("k1", "k2", "k3"):
            stored = self.driver.reader.run_query(load_stored_result, key)
            assert (stored and stored[0]) == (self.model.outcomes[key][0] if key in self.model.outcomes else None)

    def compare_quotas(self) -> None:
        for names, node in self.model.tree.items():
            quota = self.driver.reader.run_query(load_quota, joined_path(names))
            if not node.is_directory:
                assert quota is None
                continue
            assert quota is not None
            assert (quota.files, quota.bytes) == subtree_usage(self.model.tree, names), names
            assert (quota.files_max, quota.bytes_max) == self.model.quotas.get(node.identity, (None, None))

    def compare_result(self, result: Result, expected: Expected) -> None:
        assert (result.code, result.revision, result.replayed) == (
            expected.code,
            expected.revision,
            expected.replayed,
        ), (result, expected)
        assert (result.stat is None) == (expected.node is None), (result, expected)
        if result.stat is not None and expected.node is not None:
            assert expected.path is not None
            self.compare_stat(result.stat, expected.path, expected.node)
        upload = (result.upload.id, result.upload.offset) if result.upload else None
        assert upload == expected.upload, (result, expected)
        snapshot = result.snapshot and (result.snapshot.name, result.snapshot.revision, result.snapshot.expires_at_ms)
        assert snapshot == expected.snapshot, (result, expected)
        for done, one in zip(result.operations, expected.done, strict=True):
            if one.node is None:  # the deletion of a key
                assert done.code is one.code
                continue
            assert (done.code, done.is_directory, done.size, done.revision) == (
                one.code,
                one.node.is_directory,
                one.node.size,
                one.node.revision,
            )

    @contextmanager
    def allowing_for_pruned(self, revision: int) -> Iterator[None]:
        """Allow Pruned only for a revision that may have been pruned, and success only for one that may remain."""
        try:
            yield
        except Pruned:
            assert not self.model.is_retained(revision)
        else:
            assert revision >= self.model.oldest or self.model.is_retained(revision)

    def check_versions(self) -> None:
        """Assert that every version in a path's history can be read."""
        for path in map(joined_path, sorted_paths(self.model.tree)):
            for version in self.driver.reader.run_query(list_path_history, path, limit=1_000).entries:
                assert self.driver.stat(path, version.at) == version.stat

    def compare_key_history(self) -> None:
        """Assert that the history of all files lists nothing that was forgotten, and everything else not pruned."""
        page = self.driver.reader.run_query(list_key_history, "/", limit=10_000)
        assert page.after is None
        versions = [
            (split(one.stat.path), one.stat.revision, one.since) for one in page.entries if one.stat.content_type
        ]
        found = versions + [(split(one.path), one.revision, one.revision) for one in page.removals]
        assert len(set(found)) == len(found)
        for one, older in pairwise(versions):
            assert one[0] != older[0] or one[2] > older[2], "the newest comes first"
        expected = {
            (names, one.revision, position): one
            for names in {names for tree in self.model.history for names in tree}
            for one in self.model.history_of(names)
            for position in self.model.allowed_starts(names, one)
        }
        assert set(found) <= expected.keys(), "history tells what it must not"
        names_found = {position[:2] for position in found}
        missing = [
            one
            for position, one in expected.items()
            if position[:2] not in names_found and not self.model.may_be_pruned(one)
        ]
        assert not missing, f"history does not tell {missing}"

    def compare_history(self) -> None:
        self.check_versions()
        self.authors.check(self.driver.reader)
        self.compare_key_history()
        for revision in range(self.model.revision + 1):
            with self.allowing_for_pruned(revision):
                self.compare_tree(revision)

    def compare_tree(self, revision: int | None) -> None:
        tree = self.model.tree if revision is None else self.model.history[self.model.shown_revision(revision)]
        found = self.driver.all_entries("/", revision=revision)
        expected = [path for path in sorted_paths(tree) if path]
        assert [split(stat.path) for stat in found] == expected
        for stat, path in zip(found, expected, strict=True):
            self.compare_stat(stat, stat.path, tree[path])
            if not stat.is_directory:
                self.compare_content(stat.path, revision, tree[path])
            elif revision is None:
                assert stat.names_changed_ms == (self.model.names_changed_ms(tree[path]) or 0), stat
        self.compare_path("/", revision, tree)

    def compare_path(self, path: str, revision: int | None, tree: dict[Names, ModelEntry]) -> None:
        stat, node = self.driver.reader.run_query(stat_path, path, revision), tree.get(split(path))
        assert (stat is None) == (node is None), (path, revision)
        if stat is not None and node is not None:
            self.compare_stat(stat, path, node)

    def compare_content(self, path: str, revision: int | None, node: ModelEntry) -> None:
        assert self.expand_compacted(self.driver.parts(path, revision)) == self.expand_compacted(node.content), (
            path,
            revision,
        )

    def expand_compacted(self, content: Content) -> Content:
        """Replace compacted chunks with their bytes, as a reader sees them. The last chunk may be used only in part."""
        known = {ref.digest: data for ref, data in self.compacted.items()}
        return join_parts(
            *(
                known[part.digest][: part.length] if not isinstance(part, bytes) and part.digest in known else part
                for part in content
            )
        )

    def compare_stat(self, stat: Stat, path: str, node: ModelEntry) -> None:
        assert (stat.path, stat.is_directory, stat.size, stat.revision, stat.created_ms, stat.modified_ms) == (
            path,
            node.is_directory,
            node.size,
            node.revision,
            node.created_ms,
            node.modified_ms,
        )
        assert node.is_directory or stat.contents_revision == node.contents_revision
        assert (stat.content_type, stat.metadata) == (node.content_type, dict(node.metadata)), (stat, node)
        assert self.inodes.setdefault(stat.inode, node.identity) == node.identity, "one inode, two entries"
