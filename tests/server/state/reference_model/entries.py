"""The data types and helpers of the namespace model."""

from dataclasses import dataclass

from raftfs.server.state.commands import ChunkRef, Code

Names = tuple[str, ...]
Content = tuple[bytes | ChunkRef, ...]


@dataclass(frozen=True)
class ModelEntry:
    """A file (``content``: bytes and chunks in order) or directory (None). Each inode must map to one ``identity``.
    ``contents_rev``: the revision of the file's data, if it differs from ``revision``."""

    identity: int
    revision: int
    created_ms: int
    modified_ms: int
    content: Content | None = None
    content_type: str | None = None
    metadata: tuple[tuple[str, str], ...] = ()
    contents_rev: int = 0

    @property
    def is_directory(self) -> bool:
        return self.content is None

    @property
    def contents_revision(self) -> int:
        return self.contents_rev or self.revision

    @property
    def size(self) -> int:
        return sum(len(part) if isinstance(part, bytes) else part.length for part in self.content or ())


def join_parts(*parts: bytes | ChunkRef) -> Content:
    """Return the parts as a content, merging adjacent bytes and dropping empty ones."""
    content: list[bytes | ChunkRef] = []
    for part in parts:
        if isinstance(part, bytes) and content and isinstance(content[-1], bytes):
            content[-1] += part
        elif part != b"":
            content.append(part)
    return tuple(content)


def without_keys(metadata: tuple[tuple[str, str], ...], *names: str) -> tuple[tuple[str, str], ...]:
    return tuple((name, value) for name, value in metadata if name not in names)


@dataclass(frozen=True)
class Upload:
    path: str
    expires_ms: int
    expires_at_ms: int
    name: str | None = None
    chunks: tuple[ChunkRef, ...] = ()

    @property
    def offset(self) -> int:
        return sum(chunk.length for chunk in self.chunks)


@dataclass(frozen=True)
class Expected:
    """The expected result. ``upload``: id and offset. ``snapshot``: name, revision and expiry time. ``done``: the
    expected result of each operation of a transaction."""

    code: Code
    revision: int
    path: str | None = None
    node: ModelEntry | None = None
    upload: tuple[int, int] | None = None
    replayed: bool = False
    snapshot: tuple[str, int, int | None] | None = None
    done: tuple[Expected, ...] = ()


class ModelRejection(Exception):
    def __init__(self, code: Code, upload: tuple[int, int] | None = None) -> None:
        super().__init__(code)
        self.code = code
        self.upload = upload


def split(path: str) -> Names:
    return tuple(path.split("/")[1:]) if path != "/" else ()


def sorted_paths(tree: dict[Names, ModelEntry]) -> list[Names]:
    return sorted(tree, key=lambda names: [name.encode() for name in names])


Quotas = dict[int, tuple[int | None, int | None]]
"""A directory's identity → its limits for files and bytes."""


def subtree_usage(tree: dict[Names, ModelEntry], names: Names) -> tuple[int, int]:
    """Return the number of files and bytes at and below a path."""
    found = [node for path, node in tree.items() if path[: len(names)] == names]
    return sum(not node.is_directory for node in found), sum(node.size for node in found)


def check_quota(
    tree: dict[Names, ModelEntry], quotas: Quotas, names: Names, more: tuple[int, int], source: Names = ()
) -> None:
    """Reject replacing the entry at ``names`` with the usage ``more``, moved from ``source``, if it exceeds a quota."""
    exempt = {tree[source[:depth]].identity for depth in range(len(source))}
    replaced = subtree_usage(tree, names)
    for depth in range(len(names)):
        directory = tree.get(names[:depth])
        if directory is None or directory.identity in exempt:
            continue
        usage = subtree_usage(tree, names[:depth])
        for number, limit in enumerate(quotas.get(directory.identity, ())):
            added = more[number] - replaced[number]
            if limit is not None and added > 0 and usage[number] + added > limit:
                raise ModelRejection(Code.QUOTA_EXCEEDED)


def files_in_copying_order(tree: dict[Names, ModelEntry], top: Names) -> list[Names]:
    """Return a directory's files by name, followed by those of its subdirectories, last subdirectory first."""
    if not tree[top].is_directory:
        return [top]
    entries = sorted_paths({path: node for path, node in tree.items() if path[:-1] == top and path != top})
    files = [path for path in entries if not tree[path].is_directory]
    for path in reversed([path for path in entries if tree[path].is_directory]):
        files += files_in_copying_order(tree, path)
    return files
