"""The methods of a transaction take the arguments of the client's methods, and raise the same errors."""

import inspect
import io
import operator
import os
import pickle
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftfs import AsyncReadingTransaction, Client, ReadingTransaction, Transaction, errors

OTHER_NAMES = {
    "set_public": "shares.set_public",
    "configure_bucket": "buckets.set",
    "set_object_lock_config": "admin.retention.enable",
}
ONLY_IN_TRANSACTIONS = {"require", "set_version_id", "set_imported"}
ONLY_FOR_SINGLE_CALLS = {
    *("lease", "timeout"),  # arguments of the whole transaction
    *("consistency", "max_staleness", "revision", "at"),  # it has one revision
    *("ack", "checksum", "progress", "in_place", "page_size"),  # options of a request, not of an operation
}
NAMES = {"io": io, "os": os, "THIS": __file__}
FAILING_CALLS = {
    "read": ["'AT/none'", "'AT/d'", "'AT/f/x'", "'AT/f', start=9"],
    "read_text": ["'AT/none'"],
    "read_with_stat": ["'AT/d'"],
    "exists": ["'AT//f'"],
    "stat": ["'AT/none'", "'AT/f/x'"],
    "list": ["'AT/none'", "'AT/f'"],
    "write": [
        "'AT/f', b'', if_absent=True",
        "'AT/f', bytes(2_000_000), if_absent=True",
        "'AT/d', b'', if_absent=True",
        "'AT/f', b'', if_match=1",
        "'AT/none', b'', if_match=1",
        "'AT/no/f', b''",
        "'AT/f/x', b''",
        "'AT/new/', b''",
    ],
    "write_text": ["'AT/f', '', if_absent=True", "'AT/d', ''"],
    "put": [
        "THIS, 'AT/f', if_absent=True",
        "io.BytesIO(), 'AT/f', if_absent=True",
        "'/no/file', 'AT/f'",
        "os.sep, 'AT/f'",
    ],
    "append": ["'AT/f', b'x', offset=1", "'AT/d', b'x'", "'AT/no/f', b'x'", "'AT/f', b'x', if_match=1"],
    "compose": ["'AT/f', [b''], if_absent=True", "'AT/new', ['AT/none']", "'AT/new', ['AT/d']", "'AT/no/f', [b'']"],
    "mkdir": ["'AT/d'", "'AT/f', exist_ok=True", "'AT/no/d'", "'AT/f/d'"],
    "rmdir": ["'AT/d'", "'AT/f'", "'AT/none'"],
    "remove": [
        "'AT/none'",
        "'AT/d'",
        "'AT/d', missing_ok=True",
        "'AT/f', if_match=1",
        "'AT/f/x'",
        "'AT/none', missing_ok=True, if_match=1",
    ],
    "rename": ["'AT/none', 'AT/new'", "'AT/f', 'AT/d/x'", "'AT/f', 'AT/d', replace=True", "'AT/d', 'AT/d/e'"],
    "copy": ["'AT/none', 'AT/new'", "'AT/f', 'AT/d/x'", "'AT/f', 'AT/no/f'", "'AT/d', 'AT/f', replace=True"],
    "set_metadata": [
        "'AT/none', {'k': 'v'}",
        "'AT/f', {'k': 'v'}, if_match=1",
        "'AT/none', {'k': 'v'}, if_match=1",
        "'AT/d', content_type='a/b'",
    ],
    "set_public": ["'AT/none'", "'AT/f', if_match=1"],
    "configure_bucket": ["'no-such-bucket', tags={}"],
    "set_object_lock_config": ["'AT/none'", "'AT/f'"],
}


@pytest.fixture
def at(blocking: Client, folder: str) -> str:
    for name in ("f", "d/x"):
        blocking.write(f"{folder}/{name}", b"data", parents=True)
    return folder


def public_methods(kind: type) -> set[str]:
    return {name for name in dir(kind) if not name.startswith("_")}


def test_every_method_is_compared() -> None:
    assert public_methods(ReadingTransaction) - ONLY_IN_TRANSACTIONS == FAILING_CALLS.keys()
    for name in public_methods(ReadingTransaction) | public_methods(AsyncReadingTransaction):
        blocking = inspect.signature(getattr(ReadingTransaction, name))
        assert inspect.signature(getattr(AsyncReadingTransaction, name)) == blocking


@pytest.mark.parametrize("name", FAILING_CALLS)
def test_method_has_the_arguments_and_errors_of_the_client(blocking: Client, at: str, name: str) -> None:
    single = operator.attrgetter(OTHER_NAMES.get(name, name))(blocking)
    own = inspect.signature(getattr(ReadingTransaction, name)).parameters
    for parameter in inspect.signature(single).parameters.values():
        if parameter.name not in ONLY_FOR_SINGLE_CALLS:
            assert (own[parameter.name].kind, own[parameter.name].default) == (parameter.kind, parameter.default)

    def in_block(*args: object, **kwargs: object) -> None:
        with blocking.transaction() as tx:
            tx.mkdir(at, exist_ok=True)
            getattr(tx, name)(*args, **kwargs)

    def in_function(*args: object, **kwargs: object) -> None:
        blocking.transact(lambda tx: getattr(tx, name)(*args, **kwargs))

    for arguments in FAILING_CALLS[name]:
        raised = []
        for call in (single, in_function, in_block if hasattr(Transaction, name) else in_function):
            with pytest.raises((errors.RaftfsError, OSError)) as caught:
                eval(f"call({arguments.replace('AT/', at + '/')})", {**NAMES, "call": call})
            raised.append(caught.value)
        expected, *others = raised
        for error in others:
            assert isinstance(error, type(expected)), arguments
            for field in ("errno", "filename", "filename2", "way_out"):
                if value := getattr(expected, field, None):
                    assert getattr(error, field) == value, (arguments, field)


def test_handlers_for_the_earlier_errors_still_match(blocking: Client, at: str) -> None:
    with pytest.raises(errors.PreconditionFailed) as caught, blocking.transaction() as tx:
        tx.write(f"{at}/f", b"", if_absent=True)
    copy = pickle.loads(pickle.dumps(caught.value))
    assert (copy.code, copy.status, copy.outcome) == ("precondition_failed", 412, "not_applied")
    assert copy.filename == f"{at}/f"
    with pytest.raises(errors.NotFound), blocking.transaction() as tx:
        tx.remove(f"{at}/none", if_match=1)


def test_failed_requirement_is_no_duplicate(blocking: Client, at: str) -> None:
    def create(tx: Transaction) -> None:
        tx.require(f"{at}/f", exists=False)
        tx.write(f"{at}/new", b"", if_absent=True)

    with pytest.raises(errors.PreconditionFailed) as caught, blocking.transaction() as tx:
        create(tx)
    assert not isinstance(caught.value, FileExistsError)


def test_new_arguments_take_effect(blocking: Client, at: str) -> None:
    with blocking.transaction() as tx:
        tx.append(f"{at}/log", b"a,b", content_type="text/csv")
        tx.put(io.BytesIO(b"file"), f"{at}/put")
    assert blocking.stat(f"{at}/log").content_type == "text/csv"
    assert blocking.read(f"{at}/put") == b"file"


@pytest.mark.parametrize(
    "calls",
    [
        "remove('AT/none', OK); remove('AT/f', OK); remove('AT/no/none', OK)",
        "remove('AT/f', OK); remove('AT/f', OK); write('AT/f', bytes(2_000_000))",
        "remove('AT/none', OK); write('AT/none', b''); remove('AT/none', OK)",
        "remove('AT/none', OK); write('AT/e/x', b'', parents=True); remove('AT/e', OK, recursive=True)",
        "rename('AT/d', 'AT/e'); remove('AT/d/x', OK); remove('AT/e/x', OK); remove('AT/e/y', OK)",
        "rename('AT/f', 'AT/d/'); remove('AT/f', OK); remove('AT/d/f', OK)",
        "mkdir('AT/e'); copy('AT/e', 'AT/d', replace=True); remove('AT/d/x', OK)",
        "remove('AT/d', recursive=True); mkdir('AT/d'); remove('AT/d/x', OK)",
    ],
)
def test_missing_ok_has_the_effect_of_single_calls(blocking: Client, at: str, calls: str) -> None:
    def run(target: Client | Transaction, top: str) -> None:
        for call in calls.replace("AT", top).replace("OK", "missing_ok=True").split("; "):
            eval(f"target.{call}", {"target": target})

    def tree(top: str) -> list[tuple[str, int]]:
        return [(entry.path.removeprefix(top), entry.size) for entry in blocking.list(top, recursive=True)]

    blocking.copy(at, f"{at}-single")
    run(blocking, f"{at}-single")
    with blocking.transaction() as tx:
        run(tx, at)
    assert tree(at) == tree(f"{at}-single")
    assert len(tx.result.results) == len(tx.operations)


def test_missing_ok_keeps_the_indexes_of_results_and_errors(blocking: Client, at: str) -> None:
    with blocking.transaction() as tx:
        tx.remove(f"{at}/none", missing_ok=True)
        tx.write(f"{at}/new", b"new")
    assert [one.revision for one in tx.result.results] == [0, blocking.stat(f"{at}/new").revision]

    def remove_both(tx: Transaction) -> None:
        tx.remove(f"{at}/none", missing_ok=True)
        tx.remove(f"{at}/other")

    with pytest.raises(errors.NotFound, match=r"^do\[1\]: ") as caught:
        blocking.transact(remove_both)
    assert caught.value.filename == f"{at}/other"


def test_missing_ok_is_atomic_beside_a_writer_of_the_file(blocking: Client, at: str) -> None:
    def create_now_and_then() -> None:
        for _ in range(40):
            blocking.write(f"{at}/f", b"")
            blocking.remove(f"{at}/f", missing_ok=True)

    with ThreadPoolExecutor(1) as pool:
        rival = pool.submit(create_now_and_then)
        while not rival.done():
            with blocking.transaction() as tx:
                tx.remove(f"{at}/f", missing_ok=True)
                tx.write(f"{at}/f", b"mine", if_absent=True)
            blocking.remove(f"{at}/f", missing_ok=True)
        rival.result()
