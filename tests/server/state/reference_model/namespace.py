"""A reference model of the namespace: a dict from path to entry, with a copy for every revision.

It is meant to be obviously correct, not fast: a rename rewrites every key, and history is a list of dicts. It shares
only the commands and result codes with the state machine.

The model never prunes. ``oldest`` and ``whole`` are read from the machine, and ``retention`` checks them.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from raftfs.server.state.commands import (
    Append,
    ChunkRef,
    Code,
    Command,
    CommitChunk,
    CommitFile,
    CompactAppends,
    CompleteMultipart,
    Copy,
    CopyVersion,
    DeleteKeys,
    Envelope,
    Expire,
    Forget,
    MakeDirectory,
    ObjectCondition,
    PutDirectoryKey,
    Remove,
    Rename,
    Result,
    SetLifecycle,
    SetMetadata,
    SetQuota,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    Transaction,
    Undelete,
    UploadAbort,
    UploadBegin,
    UploadChunk,
    UploadCopy,
    UploadExpire,
)
from tests.server.state.reference_model import entries, keys, lifecycle
from tests.server.state.reference_model import history as history_model
from tests.server.state.reference_model.entries import (
    Content,
    Expected,
    ModelEntry,
    ModelRejection,
    Names,
    Quotas,
    Upload,
    join_parts,
    split,
)
from tests.server.state.reference_model.history import HistoryItem


@dataclass
class Model:
    tree: dict[Names, ModelEntry] = field(default_factory=lambda: {(): ModelEntry(0, 0, 0, 0)})
    history: list[dict[Names, ModelEntry]] = field(default_factory=list)
    uploads: dict[int, Upload] = field(default_factory=dict)
    outcomes: dict[str, tuple[bytes, Expected]] = field(default_factory=dict)
    snapshots: dict[str, tuple[int, int | None]] = field(default_factory=dict)
    settings: dict[str, int] = field(default_factory=dict)
    quotas: Quotas = field(default_factory=dict)
    times: list[int] = field(default_factory=list)  # the time of each revision
    jumps: list[range] = field(default_factory=list)  # revisions of one command: a read at any of them sees the last
    oldest: int = 0
    whole: int = 0
    now_ms: int = 0
    identities: int = 0
    next_upload: int = 0  # the machine chooses upload ids; they must be new, and are set here in advance
    last_upload: int = 0
    forgotten: dict[tuple[Names, int], int] = field(default_factory=dict)
    """(path, revision) of a version or removal → the last revision up to which history omits it"""
    reinstated: dict[tuple[Names, int], tuple[int, set[int]]] = field(default_factory=dict)
    """(path, revision) of a version → the revision at which forgetting its successors made it current again, and the
    revisions at which it had become current before"""
    ended: set[int] = field(default_factory=set)  # identities of removed files whose last version was forgotten
    lifecycles: dict[Names, lifecycle.ModelLifecycle] = field(default_factory=dict)
    expired_until: int = 0  # the end of the last version that a lifecycle rule has deleted
    actual: Result = field(default_factory=lambda: Result(Code.OK, 0))  # the machine's result; see ``apply``
    copied: tuple[ChunkRef, ...] = ()  # the chunks of the next UploadCopy, whose content ids only the machine knows

    def __post_init__(self) -> None:
        self.history.append(dict(self.tree))
        self.times.append(0)

    @property
    def revision(self) -> int:
        return len(self.history) - 1

    def shown_revision(self, revision: int) -> int:
        """Return the revision that a read at ``revision`` sees."""
        found = [jump[-1] for jump in self.jumps if revision in jump and revision >= self.oldest]
        return found[0] if found else revision

    @property
    def actual_code(self) -> Code:
        return self.actual.code

    def apply(self, envelope: Envelope, actual: Result) -> Expected:
        """Return the expected result. The machine's ``actual`` result decides where data may have been pruned."""
        self.actual = actual
        self.now_ms = max(self.now_ms, envelope.time_ms)
        key = envelope.key
        if key is not None and key in self.outcomes:
            fingerprint, expected = self.outcomes[key]
            if fingerprint != envelope.fingerprint:
                return Expected(Code.KEY_REUSED, self.revision)
            return replace(expected, replayed=True)
        before = self.revision
        try:
            expected = self.execute(envelope.command)
        except ModelRejection as refuse:
            expected = Expected(refuse.code, self.revision, upload=refuse.upload)
        revisions = range(before + 1, self.revision + 1)
        if isinstance(envelope.command, DeleteKeys):  # each step is in the history by itself
            self.jumps += [range(revision, revision + 1) for revision in revisions]
        else:
            self.jumps.append(revisions)
        if key is not None and expected.code not in (Code.UPLOAD_NOT_FOUND, Code.OFFSET_MISMATCH, Code.SOURCE_CHANGED):
            self.outcomes[key] = (envelope.fingerprint, expected)
        return expected

    def execute(self, command: Command) -> Expected:
        handlers: dict[type, Callable[[Any], Expected]] = {
            MakeDirectory: self.make_directory,
            CommitFile: self.commit_file,
            CommitChunk: lambda command: self.commit_file(command.file, (command.chunk,)),
            CopyVersion: self.copy_version,
            CompleteMultipart: self.complete_multipart,
            Append: self.append,
            CompactAppends: self.compact_appends,
            Remove: self.remove,
            DeleteKeys: lambda command: keys.delete_keys(self, command),
            PutDirectoryKey: lambda command: keys.put_directory_key(self, command),
            Rename: self.rename,
            Copy: self.copy,
            SetMetadata: self.set_metadata,
            Transaction: self.transaction,
            UploadBegin: self.upload_begin,
            UploadChunk: self.upload_chunk,
            UploadCopy: self.upload_copy,
            UploadAbort: self.upload_abort,
            UploadExpire: self.upload_expire,
            Undelete: self.undelete,
            Forget: lambda command: history_model.forget(self, command),
            SnapshotCreate: self.snapshot_create,
            SnapshotDelete: self.snapshot_delete,
            SetSettings: self.set_settings,
            SetQuota: self.set_quota,
            SetLifecycle: lambda command: lifecycle.set_lifecycle(self, command),
            Expire: lambda command: lifecycle.expire(self, command),
        }
        return handlers[type(command)](command)

    def is_retained(self, revision: int) -> bool:
        """Return True if the revision must still be completely readable."""
        return revision >= self.whole or any(revision == kept for kept, _ in self.snapshots.values())

    @property
    def visible(self) -> set[int]:
        """The revisions at which a command ended."""
        return {0, *(jump[-1] for jump in self.jumps if jump)}

    def was_visible(self, names: Names, node: ModelEntry, last: int) -> bool:
        """Return True if the path had this inode at a visible revision of the binding that ends with ``last``."""
        while (there := self.history[last].get(names)) is not None and there.identity == node.identity:
            if last in self.visible:
                return True
            last -= 1
        return False

    def history_of(self, names: Names) -> list[HistoryItem]:
        """Return the history of a path, assuming that nothing was pruned."""
        return [
            one
            for one in history_model.path_history(self.history, self.visible, names)
            if one.since > self.forgotten.get((names, one.revision), -1)
        ]

    def allowed_starts(self, names: Names, item: HistoryItem) -> set[int]:
        """Return the ``since`` values that history may report. A reinstated version keeps its old one while known."""
        back, before = self.reinstated.get((names, item.revision), (0, set()))
        return {item.since, *before} if back == item.since else {item.since}

    def may_be_pruned(self, item: HistoryItem) -> bool:
        if item.node is None:
            return item.revision <= self.whole
        return not any(map(self.is_retained, self.visible.intersection(range(item.since, item.until))))

    def names_changed_ms(self, directory: ModelEntry) -> int | None:
        """Return when a directory's entries last changed, if they have since its own version."""

        def entries_at(revision: int) -> set[tuple[str, int]] | None:
            tree = self.history[revision]
            top = next((names for names, node in tree.items() if node.identity == directory.identity), None)
            if top is None:
                return None
            return {(names[-1], node.identity) for names, node in tree.items() if names and names[:-1] == top}

        after = entries_at(self.revision)
        for revision in range(self.revision, directory.revision, -1):
            before = entries_at(revision - 1)
            if None not in (before, after) and before != after:
                return self.times[revision]
            after = before
        return None

    # Helpers shared by the commands.

    def new_identity(self) -> int:
        self.identities += 1
        return self.identities

    def commit(self, count: int = 1) -> int:
        """Finish a change that takes ``count`` revisions; it becomes visible only at the last."""
        self.history += [self.history[-1]] * (count - 1)
        self.history.append(dict(self.tree))
        self.times += [self.now_ms] * count
        return self.revision

    def check_parent(self, names: Names, parents: bool) -> None:
        missing = False
        for depth in range(len(names)):
            node = self.tree.get(names[:depth])
            if node is not None and not node.is_directory:
                raise ModelRejection(Code.NOT_A_DIRECTORY)
            missing = node is None
        if missing and not parents:
            raise ModelRejection(Code.NOT_FOUND)

    def require(self, names: Names) -> ModelEntry:
        self.check_parent(names, parents=False)
        if names not in self.tree:
            raise ModelRejection(Code.NOT_FOUND)
        return self.tree[names]

    def check_match(self, node: ModelEntry | None, if_match: int | None) -> None:
        if if_match is not None and (node is None or node.revision != if_match):
            raise ModelRejection(Code.PRECONDITION_FAILED)

    def new_directory(self, revision: int) -> ModelEntry:
        return ModelEntry(self.new_identity(), revision, self.now_ms, self.now_ms)

    def add_parents(self, names: Names, revision: int) -> None:
        for depth in range(1, len(names)):
            self.tree.setdefault(names[:depth], self.new_directory(revision))

    def drop(self, names: Names) -> None:
        self.tree = {path: node for path, node in self.tree.items() if path[: len(names)] != names}

    # The commands.

    def make_directory(self, command: MakeDirectory) -> Expected:
        names = split(command.path)
        self.check_parent(names, command.parents)
        node = self.tree.get(names)
        if node is not None:
            if node.is_directory and command.exist_ok:
                return Expected(Code.OK, self.revision, command.path, node)
            raise ModelRejection(Code.ALREADY_EXISTS)
        self.add_parents(names, self.revision + 1)
        self.tree[names] = self.new_directory(self.revision + 1)
        return Expected(Code.CREATED, self.commit(), command.path, self.tree[names])

    def commit_file(self, command: CommitFile, content: Content | None = None) -> Expected:
        names = split(command.path)
        if not names:
            raise ModelRejection(Code.IS_A_DIRECTORY)
        if command.as_key:
            keys.require_bucket(self, names)
        self.check_parent(names, command.parents or command.as_key)
        old = self.tree.get(names)
        if old is not None and old.is_directory:
            raise ModelRejection(Code.IS_A_DIRECTORY)
        self.check_match(old, command.if_match)
        if command.condition is not None:
            self.check_condition(self.require(names), command.condition)
        if command.if_absent and old is not None:
            raise ModelRejection(Code.PRECONDITION_FAILED)
        entries.check_quota(self.tree, self.quotas, names, (1, command.size))
        for source in command.sources:
            there = self.tree.get(split(source.path))
            if there is None or there.revision != source.revision:
                raise ModelRejection(Code.SOURCE_CHANGED)
        if content is None:
            content = self.take_content(command)
        self.add_parents(names, self.revision + 1)
        self.tree[names] = ModelEntry(
            old.identity if old else self.new_identity(),
            self.revision + 1,
            old.created_ms if old else self.now_ms,
            self.now_ms,
            content,
            command.content_type,
            tuple(sorted(command.metadata.items())),
        )
        code = Code.REPLACED if old else Code.CREATED
        return Expected(code, self.commit(), command.path, self.tree[names])

    def check_condition(self, file: ModelEntry, condition: ObjectCondition) -> None:
        if condition.etags not in (None, ["*"], [f"{file.contents_revision:032x}-0"]):
            raise ModelRejection(Code.PRECONDITION_FAILED)
        if condition.size not in (None, file.size):
            raise ModelRejection(Code.PRECONDITION_FAILED)

    def copy_version(self, command: CopyVersion) -> Expected:
        source = self.tree.get(split(command.source.path))
        if source is None or source.is_directory:
            raise ModelRejection(Code.NOT_FOUND)
        if command.source.revision not in (None, source.revision):
            raise ModelRejection(Code.SOURCE_CHANGED)
        if command.source.condition is not None:
            self.check_condition(source, command.source.condition)
        file = msgspec.structs.replace(command.file, size=source.size)
        if not command.replace_metadata:
            file = msgspec.structs.replace(file, content_type=source.content_type, metadata=dict(source.metadata))
        copied = Expected(Code.OK, self.revision, command.source.path, source)
        return replace(self.commit_file(file, source.content), done=(copied,))

    def complete_multipart(self, command: CompleteMultipart) -> Expected:
        for number, upload in self.uploads.items():
            if (upload.name, upload.path) == (f"s3u-{command.multipart_id}", command.file.path):
                expected = self.commit_file(command.file)
                del self.uploads[number]
                return expected
        raise ModelRejection(Code.UPLOAD_NOT_FOUND)

    def take_content(self, command: CommitFile | Append) -> Content:
        if command.upload is None:
            assert command.data is not None
            return join_parts(command.data)
        upload = self.require_upload(command.upload)
        if upload.offset != command.size:
            raise ModelRejection(Code.OFFSET_MISMATCH, (command.upload, upload.offset))
        del self.uploads[command.upload]
        return upload.chunks

    def append(self, command: Append) -> Expected:
        names = split(command.path)
        if not names:
            raise ModelRejection(Code.IS_A_DIRECTORY)
        self.check_parent(names, command.parents)
        old = self.tree.get(names)
        if old is not None and old.is_directory:
            raise ModelRejection(Code.IS_A_DIRECTORY)
        self.check_match(old, command.if_match)
        if old is None and not command.create:
            raise ModelRejection(Code.NOT_FOUND)
        if command.offset not in (None, old.size if old else 0):
            raise ModelRejection(Code.PRECONDITION_FAILED)
        entries.check_quota(self.tree, self.quotas, names, (1, command.size + (old.size if old else 0)))
        content = self.take_content(command)
        if old is not None and command.size == 0:
            return Expected(Code.OK, self.revision, command.path, old)
        revision = self.revision + 1
        if old is None:
            self.add_parents(names, revision)
            new = ModelEntry(self.new_identity(), revision, self.now_ms, self.now_ms, content, command.content_type)
        else:
            new = replace(
                old,
                revision=revision,
                modified_ms=self.now_ms,
                content=join_parts(*(old.content or ()), *content),
                metadata=entries.without_keys(old.metadata, "ctime", "mtime"),
                contents_rev=0,
            )
        self.tree[names] = new
        return Expected(Code.OK if old else Code.CREATED, self.commit(), command.path, new)

    def compact_appends(self, command: CompactAppends) -> Expected:
        return Expected(Code.OK, self.revision)

    def remove(self, command: Remove) -> Expected:
        names = split(command.path)
        if not names:
            raise ModelRejection(Code.INVALID)
        node = self.require(names)
        if node.is_directory and command.kind == "file":
            raise ModelRejection(Code.IS_A_DIRECTORY)
        if not node.is_directory and command.kind == "directory":
            raise ModelRejection(Code.NOT_A_DIRECTORY)
        self.check_match(node, command.if_match)
        if not command.recursive and any(path[:-1] == names for path in self.tree if path):
            raise ModelRejection(Code.NOT_EMPTY)
        self.drop(names)
        return Expected(Code.OK, self.commit(), command.path, node)

    def check_replaced(self, node: ModelEntry, old: ModelEntry | None, replace: bool) -> None:
        if old is not None:
            if not replace:
                raise ModelRejection(Code.ALREADY_EXISTS)
            if old.is_directory != node.is_directory:
                raise ModelRejection(Code.IS_A_DIRECTORY if old.is_directory else Code.NOT_A_DIRECTORY)

    def check_move(self, command: Rename | Copy) -> tuple[Names, Names, ModelEntry]:
        source, target = split(command.source), split(command.target)
        if not source:
            raise ModelRejection(Code.INTO_ITSELF)
        node = self.require(source)
        self.check_match(node, command.if_match)
        if not target:
            raise ModelRejection(Code.INTO_ITSELF)
        self.check_parent(target, command.parents)
        if target != source and target[: len(source)] == source:
            raise ModelRejection(Code.INTO_ITSELF)
        self.check_replaced(node, self.tree.get(target), command.replace)
        if target in self.tree and target != source and source[: len(target)] == target:
            raise ModelRejection(Code.INTO_ITSELF)
        return source, target, node

    def rename(self, command: Rename) -> Expected:
        source, target, node = self.check_move(command)
        if source == target:
            return Expected(Code.OK, self.revision, command.target, node)
        entries.check_quota(self.tree, self.quotas, target, entries.subtree_usage(self.tree, source), source)
        predecessors = self.subtree(self.tree, target) if command.keep_settings else {}
        with_rules = [names for names in predecessors if lifecycle.in_effect(self, (*target, *names))]
        self.check_kept_quotas(predecessors, source, target)
        code = Code.REPLACED if target in self.tree else Code.CREATED
        self.drop(target)
        self.add_parents(target, self.revision + 1)
        moved = {path: entry for path, entry in self.tree.items() if path[: len(source)] == source}
        self.drop(source)
        self.tree.update({target + path[len(source) :]: entry for path, entry in moved.items()})
        revision = self.commit()
        self.pass_settings_on(predecessors, with_rules, target)
        return Expected(code, revision, command.target, node)

    def check_kept_quotas(self, predecessors: dict[Names, ModelEntry], source: Names, target: Names) -> None:
        codes = []
        for names, old in predecessors.items():
            limits = self.quotas.get(old.identity, (None, None))
            new = self.tree.get((*source, *names))
            before, after = (entries.subtree_usage(self.tree, (*top, *names)) for top in (target, source))
            if limits != (None, None) and (new is None or not new.is_directory):
                codes.append(Code.NOT_FOUND)
            elif any(limit is not None and after[n] > max(limit, before[n]) for n, limit in enumerate(limits)):
                codes.append(Code.QUOTA_EXCEEDED)
        if codes:
            raise ModelRejection(self.actual_code if self.actual_code in codes else codes[0])

    def copy(self, command: Copy) -> Expected:
        source, target, node = self.check_move(command)
        if source == target:
            return Expected(Code.OK, self.revision, command.target, node)
        return self.add_copy(self.tree, source, target, command.target)

    def add_copy(
        self,
        tree: dict[Names, ModelEntry],
        source: Names,
        target: Names,
        path_of_target: str,
        *,
        keeps_creation_time: bool = False,
    ) -> Expected:
        entries.check_quota(self.tree, self.quotas, target, entries.subtree_usage(tree, source))
        code = Code.REPLACED if target in self.tree else Code.CREATED
        originals = {path: entry for path, entry in tree.items() if path[: len(source)] == source}
        files = entries.files_in_copying_order(originals, source)
        replaces_directory = target in self.tree and self.tree[target].is_directory
        count = max(1, len(files) + replaces_directory)
        last = self.revision + count
        old = self.tree.get(target)
        self.drop(target)
        self.add_parents(target, last)
        for path, entry in originals.items():
            number = self.revision + 1 + files.index(path) if path in files else last
            copied = replace(
                entry,
                identity=self.new_identity(),
                revision=number,
                created_ms=self.now_ms,
                modified_ms=self.now_ms,
                contents_rev=0,
            )
            if old is not None and not old.is_directory:
                copied = replace(copied, identity=old.identity, created_ms=old.created_ms)
            elif old is not None and path == source and keeps_creation_time:
                copied = replace(copied, created_ms=old.created_ms)
            self.tree[target + path[len(source) :]] = copied
        return Expected(code, self.commit(count), path_of_target, self.tree[target])

    def set_metadata(self, command: SetMetadata) -> Expected:
        names = split(command.path)
        node = self.require(names)
        if command.content_type is not None and node.is_directory:
            raise ModelRejection(Code.INVALID)
        self.check_match(node, command.if_match)
        merged = {**dict(node.metadata), **command.metadata}
        new = replace(
            node,
            metadata=tuple(sorted((key, value) for key, value in merged.items() if value is not None)),
            content_type=command.content_type or node.content_type,
        )
        has_stale_mtime = node.is_directory and self.names_changed_ms(node) is not None
        if new == node and not (has_stale_mtime and command.metadata.get("mtime")):
            return Expected(Code.OK, self.revision, command.path, node)
        if "ctime" not in command.metadata:
            new = replace(new, metadata=entries.without_keys(new.metadata, "ctime"))
        if has_stale_mtime and "mtime" not in command.metadata:
            new = replace(new, metadata=entries.without_keys(new.metadata, "mtime"))
        new = replace(new, revision=self.revision + 1, contents_rev=node.contents_revision)
        self.tree[names] = replace(new, modified_ms=self.now_ms) if node.is_directory else new
        return Expected(Code.OK, self.commit(), command.path, self.tree[names])

    def transaction(self, command: Transaction) -> Expected:
        for condition in command.conditions:
            node = self.tree.get(split(condition.path))
            self.check_match(node, condition.revision)
            is_wrong = node is not None and condition.is_directory not in (None, node.is_directory)
            if is_wrong or condition.exists != (node is not None):
                raise ModelRejection(Code.PRECONDITION_FAILED)
            if condition.unchanged_since is not None:
                self.check_unchanged(split(condition.path), condition.unchanged_since)
        tree, uploads, revision = dict(self.tree), dict(self.uploads), self.revision
        quotas, lifecycles = dict(self.quotas), dict(self.lifecycles)
        done = []
        try:
            for operation in command.operations:
                done.append(self.execute(operation))
        except ModelRejection as refuse:
            self.tree, self.uploads = tree, uploads
            self.quotas, self.lifecycles = quotas, lifecycles
            del self.history[revision + 1 :], self.times[revision + 1 :]
            raise ModelRejection(refuse.code) from None
        return Expected(Code.OK, self.revision, done=tuple(done))

    def check_unchanged(self, names: Names, since: int) -> None:
        """Every revision from ``since`` on must show the same subtree, below the same directories."""

        def seen_in(tree: dict[Names, ModelEntry]) -> object:
            above = [tree[names[:depth]].identity for depth in range(len(names)) if names[:depth] in tree]
            return above, self.subtree(tree, names)

        now = seen_in(self.tree)
        if any(seen_in(tree) != now for tree in self.history[since:]):
            raise ModelRejection(Code.PRECONDITION_FAILED)

    def require_upload(self, upload_id: int) -> Upload:
        if upload_id not in self.uploads:
            raise ModelRejection(Code.UPLOAD_NOT_FOUND)
        return self.uploads[upload_id]

    def upload_begin(self, command: UploadBegin) -> Expected:
        for number, upload in self.uploads.items():
            if command.name is not None and upload.name == command.name:
                return Expected(Code.OK, self.revision, upload=(number, upload.offset))
        assert self.next_upload > self.last_upload
        number = self.last_upload = self.next_upload
        expires_at_ms = self.now_ms + command.expires_ms
        self.uploads[number] = Upload(command.path, command.expires_ms, expires_at_ms, command.name)
        return Expected(Code.CREATED, self.revision, upload=(number, 0))

    def upload_chunk(self, command: UploadChunk) -> Expected:
        upload = self.require_upload(command.upload)
        retained = upload.chunks
        if command.offset != upload.offset:
            offsets = [sum(chunk.length for chunk in retained[:number]) for number in range(len(retained))]
            if command.offset not in offsets:
                raise ModelRejection(Code.OFFSET_MISMATCH, (command.upload, upload.offset))
            number = offsets.index(command.offset)
            if retained[number] == command.chunk:
                return Expected(Code.OK, self.revision, upload=(command.upload, upload.offset))
            if command.offset + command.chunk.length <= upload.offset:
                raise ModelRejection(Code.OFFSET_MISMATCH, (command.upload, upload.offset))
            retained = retained[:number]
        upload = replace(upload, chunks=(*retained, command.chunk), expires_at_ms=self.now_ms + upload.expires_ms)
        self.uploads[command.upload] = upload
        return Expected(Code.OK, self.revision, upload=(command.upload, upload.offset))

    def upload_copy(self, command: UploadCopy) -> Expected:
        upload = self.require_upload(command.upload)
        if command.offset != upload.offset:
            raise ModelRejection(Code.OFFSET_MISMATCH, (command.upload, upload.offset))
        upload = replace(upload, chunks=(*upload.chunks, *self.copied), expires_at_ms=self.now_ms + upload.expires_ms)
        self.uploads[command.upload] = upload
        return Expected(Code.OK, self.revision, upload=(command.upload, upload.offset))

    def upload_abort(self, command: UploadAbort) -> Expected:
        self.require_upload(command.upload)
        del self.uploads[command.upload]
        return Expected(Code.OK, self.revision)

    def upload_expire(self, command: UploadExpire) -> Expected:
        self.uploads = {number: upload for number, upload in self.uploads.items() if upload.expires_at_ms > self.now_ms}
        return Expected(Code.OK, self.revision)

    # History.

    def undelete(self, command: Undelete) -> Expected:
        path_of_target = command.path if command.target is None else command.target
        source, target = split(command.path), split(path_of_target)
        if not source or not target:
            raise ModelRejection(Code.INVALID)
        if command.if_removed_by is not None and self.last_revision_of(source) >= command.if_removed_by:
            raise ModelRejection(Code.PRECONDITION_FAILED)
        if (command.revision or 0) > self.revision:
            raise ModelRejection(Code.INVALID)
        revision = self.last_revision_of(source) if command.revision is None else self.shown_revision(command.revision)
        if not self.is_retained(revision) and (revision < self.oldest or self.actual_code is Code.PRUNED):
            raise ModelRejection(Code.PRUNED)
        tree = self.history[revision]
        if source not in tree:
            raise ModelRejection(Code.NOT_FOUND)
        self.check_parent(target, command.parents)
        self.check_replaced(tree[source], self.tree.get(target), command.replace)
        old = self.tree.get(target)
        predecessors = self.subtree(self.tree, target)
        with_rules = [names for names in predecessors if lifecycle.in_effect(self, (*target, *names))]
        if revision < self.oldest or not self.was_removed(source, revision):
            if old is None and source == target:
                predecessors = self.subtree_in_trash(source, revision)
            expected = self.add_copy(tree, source, target, path_of_target, keeps_creation_time=True)
        else:
            expected = self.relink(tree, source, target, path_of_target)
        self.pass_settings_on(predecessors, with_rules, target)
        return expected

    def pass_settings_on(self, predecessors: dict[Names, ModelEntry], with_rules: list[Names], target: Names) -> None:
        for names, node in self.subtree(self.tree, target).items():
            if not node.is_directory or names not in predecessors:
                continue
            if self.quotas.get(predecessors[names].identity, (None, None)) != (None, None):
                self.quotas[node.identity] = self.quotas.pop(predecessors[names].identity)
            if names in with_rules:
                self.lifecycles[*target, *names] = self.lifecycles[*target, *names]._replace(since=self.revision)

    def subtree(self, tree: dict[Names, ModelEntry], top: Names) -> dict[Names, ModelEntry]:
        """Return the entries at and below ``top``, by their paths relative to it."""
        return {path[len(top) :]: node for path, node in tree.items() if path[: len(top)] == top}

    def subtree_in_trash(self, names: Names, revision: int) -> dict[Names, ModelEntry]:
        """Return the last state of the entry that a path had at ``revision``, if it next lost that name by its own
        deletion, and is still in the trash."""
        parent, identity = self.history[revision][names[:-1]].identity, self.history[revision][names].identity
        for later in range(revision + 1, self.revision + 1):
            tree = self.history[later]
            path = next(((*above, names[-1]) for above, node in tree.items() if node.identity == parent), None)
            if path is None or (path in tree and tree[path].identity == identity):
                continue
            reappears = any(node.identity == identity for after in self.history[later:] for node in after.values())
            return {} if reappears or later <= self.oldest else self.subtree(self.history[later - 1], path)
        return {}

    def relink(self, tree: dict[Names, ModelEntry], source: Names, target: Names, path_of_target: str) -> Expected:
        tree = {path: node for path, node in tree.items() if node.identity not in self.ended}
        entries.check_quota(self.tree, self.quotas, target, entries.subtree_usage(tree, source))
        code = Code.REPLACED if target in self.tree else Code.CREATED
        self.drop(target)
        self.add_parents(target, self.revision + 1)
        self.tree.update(
            {target + path[len(source) :]: node for path, node in tree.items() if path[: len(source)] == source}
        )
        return Expected(code, self.commit(), path_of_target, self.tree[target])

    def last_revision_of(self, names: Names) -> int:
        """Return the last revision at which the path had an entry that was removed or replaced at the next revision."""
        for revision in range(self.revision - 1, -1, -1):
            node, after = self.history[revision].get(names), self.history[revision + 1].get(names)
            if node is not None and (after is None or after.identity != node.identity):
                if not self.was_visible(names, node, revision):
                    continue  # one command created and removed it
                if revision < self.oldest or (
                    revision < self.whole and self.actual_code in (Code.PRUNED, Code.NOT_FOUND)
                ):
                    raise ModelRejection(self.actual_code if self.actual_code is Code.NOT_FOUND else Code.PRUNED)
                if revision <= self.forgotten.get((names, node.revision), -1):
                    raise ModelRejection(Code.PRUNED)
                return revision
        raise ModelRejection(Code.NOT_FOUND)

    def was_removed(self, names: Names, revision: int) -> bool:
        """Return True if the entry was itself removed right after ``revision``, and never reappeared. Undelete then
        restores the same entry; otherwise it creates a copy."""
        tree, later = self.history[revision], self.history[revision + 1 :]
        if not later or tree[names].identity in self.ended:
            return False
        directory = later[0].get(names[:-1])
        if directory is None or directory.identity != tree[names[:-1]].identity:
            return False
        return all(node.identity != tree[names].identity for after in later for node in after.values())

    def snapshot_create(self, command: SnapshotCreate) -> Expected:
        expires_at_ms = None if command.expires_ms is None else self.now_ms + command.expires_ms
        revision = self.revision if command.revision is None else command.revision
        if revision > self.revision:
            raise ModelRejection(Code.INVALID)
        revision = self.shown_revision(revision)
        present = self.snapshots.get(command.name)
        if present is not None and present[0] != revision:
            raise ModelRejection(Code.ALREADY_EXISTS)
        if present is not None and (command.revision is None or (expires_at_ms or math.inf) < (present[1] or math.inf)):
            raise ModelRejection(Code.ALREADY_EXISTS)
        if present is None and not self.is_retained(revision):
            raise ModelRejection(Code.PRUNED)
        self.snapshots[command.name] = (revision, expires_at_ms)
        code = Code.CREATED if present is None else Code.OK
        return Expected(code, self.revision, snapshot=(command.name, revision, expires_at_ms))

    def snapshot_delete(self, command: SnapshotDelete) -> Expected:
        if command.name not in self.snapshots:
            raise ModelRejection(Code.SNAPSHOT_NOT_FOUND)
        return Expected(Code.OK, self.revision, snapshot=(command.name, *self.snapshots.pop(command.name)))

    def expire_snapshots(self) -> None:
        self.snapshots = {
            name: (revision, expires_at_ms)
            for name, (revision, expires_at_ms) in self.snapshots.items()
            if expires_at_ms is None or expires_at_ms > self.now_ms
        }

    def set_quota(self, command: SetQuota) -> Expected:
        node = self.tree.get(split(command.path))
        if node is None or not node.is_directory:
            raise ModelRejection(Code.NOT_FOUND if node is None else Code.NOT_A_DIRECTORY)
        self.quotas[node.identity] = command.files, command.bytes
        return Expected(Code.OK, self.revision)

    def set_settings(self, command: SetSettings) -> Expected:
        self.settings |= {name: value for name, value in command.values.items() if value is not None}
        return Expected(Code.OK, self.revision)
