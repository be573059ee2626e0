"""Long random runs of the state machine and its model: files are created, changed, moved, removed and restored while
history is pruned. They reach deeper states than hypothesis, which finds the simple and the unanticipated cases."""

import random
from collections.abc import Callable, Sequence

from raftfs.common.disk.file_attributes import MOUNT_MARK
from raftfs.server.state.commands import (
    Append,
    Command,
    CommitFile,
    Copy,
    DeleteKeys,
    Expire,
    KeyDeletion,
    MakeDirectory,
    Operation,
    PutDirectoryKey,
    Remove,
    Rename,
    SetLifecycle,
    SetMetadata,
    SetQuota,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    SourceFile,
    Transaction,
    Undelete,
    UploadBegin,
)
from raftfs.server.state.lifecycle_records import LifecycleRule
from tests.server.state.reference_model.comparison import Comparison, joined_path

STEPS = 150


def random_path(rng: random.Random) -> str:
    return "/" + "/".join(rng.choices(["a", "b", "c"], k=rng.randint(1, 3)))


def existing_path(run: Comparison, rng: random.Random, revision: int | None = None) -> str:
    """Return a path that exists now, or existed at ``revision``."""
    tree = run.model.tree if revision is None else run.model.history[revision]
    return "/" + "/".join(rng.choice(sorted(tree)))


def operation_factories(run: Comparison, rng: random.Random) -> list[tuple[int, Callable[[], Operation]]]:
    """Return (weight, factory) for the operations that a transaction can contain."""
    then = rng.randint(0, run.model.revision)
    data = rng.randbytes(rng.randint(0, 3))
    return [
        (8, lambda: CommitFile(random_path(rng), len(data), data=data, parents=True)),
        (4, lambda: CommitFile(existing_path(run, rng), len(data), data=data)),
        (1, lambda: CommitFile(existing_path(run, rng), len(data), data=data, if_match=then)),
        (3, lambda: Append(existing_path(run, rng), len(data), data=data)),
        (1, lambda: MakeDirectory(random_path(rng), parents=True)),
        (3, lambda: Remove(existing_path(run, rng), recursive=True)),
        (2, lambda: Rename(existing_path(run, rng), random_path(rng), True, True, keep_settings=then % 2 == 1)),
        (2, lambda: Copy(existing_path(run, rng), random_path(rng), replace=True, parents=True)),
        (1, lambda: SetMetadata(existing_path(run, rng), {"k": str(then)})),
    ]


def random_command(run: Comparison, rng: random.Random) -> Command:
    """Return a command that is likely to have an effect."""
    then = rng.randint(0, run.model.revision)
    makers: list[tuple[int, Callable[[], Command]]] = [
        *operation_factories(run, rng),
        (
            5,
            lambda: Transaction(
                [], [draw_weighted(operation_factories(run, rng), rng) for _ in range(rng.randint(1, 4))]
            ),
        ),
        (3, lambda: Undelete(existing_path(run, rng, then), None, None, replace=True, parents=True)),
        (2, lambda: Undelete(existing_path(run, rng, then), then, random_path(rng), replace=True, parents=True)),
        (1, lambda: SnapshotCreate(rng.choice("stu"), rng.choice([None, then]), rng.choice([None, 10**5]))),
        (1, lambda: SnapshotDelete(rng.choice("stu"))),
        (1, lambda: SetSettings({"history_age_s": rng.choice([0, 200, 2_000]), "history_versions": then % 4})),
        (1, lambda: UploadBegin("/upload", 10**9)),
        (1, lambda: SetQuota(existing_path(run, rng), rng.choice([None, 5, 20]), rng.choice([None, 10, 100]))),
    ]
    return draw_weighted(makers, rng)


def apply_lifecycle_rules(run: Comparison, rng: random.Random) -> None:
    """Perhaps change a rule, and then apply one to the files of a recent revision, as a slow leader would."""
    if not run.model.lifecycles or rng.random() < 0.4:
        ages = {name: rng.choice([None, 1, 100]) for name in ("expire_s", "noncurrent_s")}
        rule = LifecycleRule("r", prefix=rng.choice(["", "", "a", "b/"]), **ages)
        run.apply_command(SetLifecycle(rng.choice(["/", "/", "/a", "/a/b"]), [rule]))
    if not run.model.lifecycles:
        return
    top, lifecycle = rng.choice(sorted(run.model.lifecycles.items()))
    path, version = joined_path(top), lifecycle.version - (rng.random() < 0.1)
    tree = run.model.history[max(0, run.model.revision - rng.randrange(20))]
    files = [SourceFile(joined_path(names), node.revision) for names, node in sorted(tree.items())]
    for file in files:
        run.apply_command(Expire(path, version, histories=[file.path]))
    run.apply_command(Expire(path, version, rng.sample(files, min(3, len(files)))))


def change_keys(run: Comparison, rng: random.Random) -> None:
    run.apply_command(CommitFile(random_path(rng) + rng.choice(["", "/key"]), 1, b"x", as_key=True))
    run.apply_command(PutDirectoryKey(random_path(rng), {rng.choice("kl"): "v"}, if_absent=rng.random() < 0.2))
    paths = [random_path(rng), *(existing_path(run, rng) for _ in range(3))]
    run.apply_command(
        DeleteKeys([KeyDeletion(one, rng.random() < 0.4, may_lift_quota=rng.random() < 0.5) for one in paths])
    )


def save_open_file(run: Comparison, rng: random.Random) -> None:
    """Save a file several times, as a mount does while a program has it open."""
    path = existing_path(run, rng)
    mark = {MOUNT_MARK: str(run.model.revision)}
    for _ in range(rng.randint(1, 5)):
        run.apply_command(CommitFile(path, 1, rng.randbytes(1), metadata=mark, in_place=True))


def draw_weighted[T](makers: Sequence[tuple[int, Callable[[], T]]], rng: random.Random) -> T:
    (make,) = rng.choices([make for _, make in makers], [weight for weight, _ in makers])
    return make()


def run_random_history(kind: type[Comparison], seed: int, *, has_rules: bool = False) -> None:
    """Run a long random history, and compare all of it periodically and at the end."""
    run = kind()
    try:
        _run_steps(run, random.Random(seed), has_rules=has_rules)
    finally:
        run.close()


def _run_steps(run: Comparison, rng: random.Random, *, has_rules: bool) -> None:
    for step in range(STEPS):
        if run.model.uploads and rng.random() < 0.3:
            run.send_chunk(rng.randrange(9), rng.randint(1, 3))
            if run.files:
                run.compose(rng.randrange(9), 0, rng.randrange(9), rng.random() < 0.5)
            run.end_upload(rng.randrange(9), random_path(rng), rng.random() < 0.2, None)
        if run.files and rng.random() < 0.1:
            run.append_to_diverging_copies(rng.randrange(9), random_path(rng), b"more")
            run.compact_appends(rng.randrange(9), rng.choice([50, 100]))
        if rng.random() < 0.1:
            run.forget(rng.randrange(99), rng.randrange(99), rng.randint(1, 4))
        if step % 25 == 5:
            save_open_file(run, random.Random(step))
        if has_rules and rng.random() < 0.15:
            apply_lifecycle_rules(run, rng)
            change_keys(run, rng)  # both remove the directories that they leave empty
        run.apply_command(random_command(run, rng), rng.choice(["k1", "k2", "k3"]) if rng.random() < 0.1 else None)
        if rng.random() < 0.3:
            run.prune(rng.choice([0, 50_000, 400_000]), whole=rng.random() < 0.3)
        run.require_unchanged(number=step * 7, back=step % 9)
        if step % 10 == 0:
            run.restart()
            run.check_agreement()
            run.compare_history()
    run.check_and_prune_all()
