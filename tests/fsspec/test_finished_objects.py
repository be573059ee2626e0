"""A call on a file or transaction that has ended raises an error or takes effect. It is never dropped."""

import contextlib
import contextvars

import pytest

from raftfs.fsspec import RaftfsFileSystem


@pytest.mark.parametrize("options", [{"mode": "wb"}, {"mode": "w"}, {"mode": "wb", "compression": "gzip"}])
@pytest.mark.parametrize("in_transaction", [False, True])
def test_closed_file(fs: RaftfsFileSystem, folder: str, options: dict[str, str], in_transaction: bool) -> None:
    data = b"a" if "b" in options["mode"] else "a"
    with fs.transaction if in_transaction else contextlib.nullcontext():
        with contextlib.suppress(KeyError), fs.open(f"{folder}/stored", **options) as stored:
            stored.close()
            raise KeyError
        with fs.open(f"{folder}/discarded", **options) as discarded:
            discarded.discard()
        for file in (stored, discarded):
            with pytest.raises(ValueError, match="closed"):
                file.write(data)
        stored.discard()  # as in a `finally` clause
    assert fs.ls(folder, detail=False) == [f"{folder}/stored"]


def test_commit_takes_effect_once_and_never_after_discard(fs: RaftfsFileSystem, folder: str) -> None:
    with fs.open(f"{folder}/discarded", "wb", autocommit=False) as file:
        file.write(b"a")
    file.discard()
    with pytest.raises(ValueError, match="discarded"):
        file.commit()
    file = fs.open(f"{folder}/log", "wb", autocommit=False)
    file.write(b"a")
    file.commit()
    with fs.transaction:
        with fs.open(f"{folder}/log", "ab") as file:
            file.write(b"b")
        file.commit()
    assert fs.cat(folder, recursive=True, on_error="omit") == {f"{folder}/log": b"ab"}


def test_file_that_outlives_its_transaction(fs: RaftfsFileSystem, folder: str) -> None:
    with contextlib.suppress(KeyError), fs.transaction:
        file = fs.open(f"{folder}/a", "wb")
        raise KeyError
    for call in (lambda: file.write(b"a"), file.close):
        with pytest.raises(ValueError, match="transaction has ended"):
            call()


def test_transaction_starts_empty_each_time(fs: RaftfsFileSystem, folder: str) -> None:
    transaction = fs.transaction
    with contextlib.suppress(KeyError), transaction:
        fs.pipe_file(f"{folder}/aborted", b"")
        raise KeyError
    for data in (b"a", b"b"):
        with transaction, fs.open(f"{folder}/log", "ab") as file:
            file.write(data)
    assert fs.cat(folder, recursive=True, on_error="omit") == {f"{folder}/log": b"ab"}
    for end in (transaction.complete, fs.end_transaction):
        with pytest.raises(ValueError, match="already ended"):
            end()


def test_task_that_outlives_a_transaction(fs: RaftfsFileSystem, folder: str) -> None:
    with fs.transaction:
        inherited = contextvars.copy_context()  # as a new task does
    with pytest.raises(ValueError, match="transaction has ended"):
        inherited.run(fs.pipe_file, f"{folder}/late", b"")


def test_transaction_that_is_never_ended_is_reported(
    fs: RaftfsFileSystem, folder: str, capsys: pytest.CaptureFixture[str]
) -> None:
    contexts = [contextvars.Context()]
    contexts[0].run(fs.start_transaction).changes.mkdir(f"{folder}/lost")
    contexts.clear()
    assert f"never ended, so its change of {folder}/lost" in capsys.readouterr().err
