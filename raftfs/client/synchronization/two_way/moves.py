"""Recognizes renames: one side is to lose some content under one name, and to receive it under another."""

from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterable, Mapping
from itertools import islice
from typing import Final, NamedTuple

from raftfs.client.local.names import ancestor_paths
from raftfs.client.local.stored_links import is_stored_link
from raftfs.client.synchronization.local_sync import file_matches_chunks
from raftfs.client.synchronization.two_way.plan import TwoWaySyncPlan
from raftfs.client.synchronization.two_way.record import whole_file_digest, without_executable_mark

_COMPARISONS_MAX: Final = 4  # of a large file with others of its size, for each kind of resemblance


class _Candidate(NamedTuple):
    name: str
    content: Hashable  # equal for files that may have the same content
    identity: Hashable  # usually survives a rename, and tells duplicates apart


def find_moves_in_store(plan: TwoWaySyncPlan) -> dict[str, str]:
    """Return the new name of each stored file that was renamed locally."""
    tree = plan.local
    sources = []
    for name in (plan.remove_remote | (plan.uploads - plan.downloads)) & plan.remote_files.keys():
        if (known := plan.record.files.get(name)) is not None:
            sources.append(_Candidate(name, without_executable_mark(known.content_id), known.fingerprint[:1]))
    targets = [
        _Candidate(name, without_executable_mark(tree.content_ids[name]), tree.fingerprints[name][:1])
        for name in plan.uploads
    ]
    return _pair(sources, targets, lambda source, target: True)


def find_local_moves(plan: TwoWaySyncPlan) -> dict[str, str]:
    """Return the new name of each local file that was renamed in the store. Blocks.

    The store has no digest of a file with several chunks, so such a file is compared with the local ones of its size.
    """
    tree = plan.local
    entries = {name: plan.remote_files[name] for name in plan.downloads if not is_stored_link(plan.remote_files[name])}
    large_sizes = {entry.size for entry in entries.values() if whole_file_digest(entry) is None}

    def content_key(size: int, digest: str | None) -> Hashable:
        return size if size in large_sizes else digest

    def has_same_content(source: str, target: str) -> bool:
        entry = entries[target]
        try:
            return entry.size not in large_sizes or file_matches_chunks(tree.path / source, entry.chunks)
        except OSError:
            return False

    sources = []
    for name in (plan.remove_local | (plan.downloads - plan.uploads)) & tree.sizes.keys():
        if (known := plan.record.files.get(name)) is not None:
            digest = without_executable_mark(tree.content_ids[name])
            sources.append(_Candidate(name, content_key(tree.sizes[name], digest), known.revision))
    targets = [
        _Candidate(name, content_key(entry.size, whole_file_digest(entry)), entry.revision)
        for name, entry in entries.items()
    ]
    return _pair(sources, targets, has_same_content)


def _pair(
    sources: Iterable[_Candidate], targets: Iterable[_Candidate], has_same_content: Callable[[str, str], bool]
) -> dict[str, str]:
    """Pair files of equal content, the most similar ones first."""
    resemblances: list[Callable[[_Candidate], Hashable]] = [
        lambda file: file.name,  # only the mode has changed, so this is no move
        lambda file: file.identity,
        lambda file: file.name.rpartition("/")[2],
        lambda file: None,
    ]
    pairs: dict[str, str] = {}
    for resemblance in resemblances:
        unpaired: dict[Hashable, deque[str]] = defaultdict(deque)
        for source in sorted(sources):
            if source.name not in pairs:
                unpaired[source.content, resemblance(source)].append(source.name)
        paired = set(pairs.values())
        for target in sorted(one for one in targets if one.name not in paired):
            similar = unpaired.get((target.content, resemblance(target)), deque())
            for name in islice(similar, _COMPARISONS_MAX):
                if has_same_content(name, target.name):
                    pairs[name] = target.name
                    similar.remove(name)
                    break
    return {source: target for source, target in pairs.items() if source != target}


def common_directory_moves(moves: Mapping[str, str]) -> list[tuple[str, str]]:
    """Return the renames of directories that would explain some of these moves, outer directories first."""
    found = set()
    for source, target in moves.items():
        for old, new in zip(ancestor_paths(source), ancestor_paths(target), strict=False):
            if source.removeprefix(old) == target.removeprefix(new):
                found.add((old, new))
    return sorted(found)


def one_source_per_cycle(moves: Mapping[str, str]) -> list[str]:
    """Return a member of each group of files that have swapped their names."""
    found = []
    visited = set()
    for start in sorted(moves):
        name = start
        while name in moves and name not in visited:
            visited.add(name)
            name = moves[name]
            if name == start:
                found.append(start)
    return found
