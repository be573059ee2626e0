"""Long random runs of the state machine and its model: files are created, changed, moved, removed and restored while
history is pruned. They reach deeper states than hypothesis, which finds the simple and the unanticipated cases."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from typing import TypeVar

from raftfs.server.state import (
    Append,
    Command,
    CommitFile,
    Copy,
    MakeDirectory,
    Operation,
    Remove,
    Rename,
    SetMetadata,
    SetQuota,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    Transaction,
    Undelete,
    UploadBegin,
)
from tests.server.state.reference_model.comparison import Comparison

STEPS = 150

T = TypeVar("T")


def a_path(chance: random.Random) -> str:
    return "/" + "/".join(chance.choices(["a", "b", "c"], k=chance.randint(1, 3)))


def there(life: Comparison, chance: random.Random, revision: int | None = None) -> str:
    """Return a path that exists now, or existed at ``revision``."""
    tree = life.model.tree if revision is None else life.model.history[revision]
    return "/" + "/".join(chance.choice(sorted(tree)))


def changes(life: Comparison, chance: random.Random) -> list[tuple[int, Callable[[], Operation]]]:
    """Return (weight, factory) for the operations that a transaction can contain."""
    then = chance.randint(0, life.model.revision)
    data = chance.randbytes(chance.randint(0, 3))
    return [
        (8, lambda: CommitFile(a_path(chance), len(data), data=data, parents=True)),
        (4, lambda: CommitFile(there(life, chance), len(data), data=data)),
        (1, lambda: CommitFile(there(life, chance), len(data), data=data, if_match=then)),
        (3, lambda: Append(there(life, chance), len(data), data=data)),
        (1, lambda: MakeDirectory(a_path(chance), parents=True)),
        (3, lambda: Remove(there(life, chance), recursive=True)),
        (2, lambda: Rename(there(life, chance), a_path(chance), replace=True, parents=True)),
        (2, lambda: Copy(there(life, chance), a_path(chance), replace=True, parents=True)),
        (1, lambda: SetMetadata(there(life, chance), {"k": str(then)})),
    ]


def something(life: Comparison, chance: random.Random) -> Command:
    """Return a command that is likely to have an effect."""
    then = chance.randint(0, life.model.revision)
    makers: list[tuple[int, Callable[[], Command]]] = [
        *changes(life, chance),
        (5, lambda: Transaction([], [drawn(changes(life, chance), chance) for _ in range(chance.randint(1, 4))])),
        (3, lambda: Undelete(there(life, chance, then), None, None, replace=True, parents=True)),
        (2, lambda: Undelete(there(life, chance, then), then, a_path(chance), replace=True, parents=True)),
        (1, lambda: SnapshotCreate(chance.choice("stu"), chance.choice([None, then]), chance.choice([None, 10**5]))),
        (1, lambda: SnapshotDelete(chance.choice("stu"))),
        (1, lambda: SetSettings({"history_age_s": chance.choice([0, 200, 2_000]), "history_versions": then % 4})),
        (1, lambda: UploadBegin("/upload", 10**9)),
        (1, lambda: SetQuota(there(life, chance), chance.choice([None, 5, 20]), chance.choice([None, 10, 100]))),
    ]
    return drawn(makers, chance)


def drawn(makers: Sequence[tuple[int, Callable[[], T]]], chance: random.Random) -> T:
    (make,) = chance.choices([make for _, make in makers], [weight for weight, _ in makers])
    return make()


def live(kind: type[Comparison], seed: int) -> None:
    """Run a long random history, and compare all of it periodically and at the end."""
    life = kind()
    try:
        _live(life, random.Random(seed))
    finally:
        life.close()


def _live(life: Comparison, chance: random.Random) -> None:
    for step in range(STEPS):
        if life.model.uploads and chance.random() < 0.3:
            life.send_chunk(chance.randrange(9), chance.randint(1, 3))
            if life.files:
                life.compose(chance.randrange(9), 0, chance.randrange(9), chance.random() < 0.5)
            life.end_upload(chance.randrange(9), a_path(chance), chance.random() < 0.2, None)
        if life.files and chance.random() < 0.1:
            life.outgrow(chance.randrange(9), a_path(chance), b"more")
            life.seal(chance.randrange(9), chance.choice([50, 100]))
        if chance.random() < 0.1:
            life.forget(chance.randrange(99), chance.randrange(99), chance.randint(1, 4))
        life.one(something(life, chance), chance.choice(["k1", "k2", "k3"]) if chance.random() < 0.1 else None)
        if chance.random() < 0.3:
            life.prune(chance.choice([0, 50_000, 400_000]), whole=chance.random() < 0.3)
        if step % 10 == 0:
            life.restart()
            life.agree()
            life.compare_history()
    life.end()
