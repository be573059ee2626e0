"""A wrong guess at a name, at an argument or at the use of a context manager names the right one."""

import re
import traceback

import pytest

from raftfs import AsyncClient, Client, ReadingTransaction, Transaction, errors
from raftfs.common import name_hints

GUESSES = {
    "delete": "remove",
    "move": "rename",
    "listdir": "list",
    "makedirs": "mkdir",
    "rmtree": "remove",
    "upload": "put",
    "download": "get",
    "lock": "lease",
    "is_dir": "isdir",
}


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_client_names_its_method(kind: type) -> None:
    fs = kind("http://127.0.0.1:1")
    for guess, name in GUESSES.items():
        with pytest.raises(AttributeError, match=rf"'{guess}'; use .*\b{name}\b") as caught:
            getattr(fs, guess)
        assert "Did you mean" not in "".join(traceback.format_exception(caught.value))
    assert not {*name_hints.CLIENT} & {*dir(kind)}
    with pytest.raises(AttributeError, match=f"^'{kind.__name__}' object has no attribute 'other'$"):
        _ = fs.other


def test_subclass_keeps_its_own_attributes_and_errors() -> None:
    class Fallback:
        def __getattr__(self, name: str) -> str:
            return name

    class WithFallback(Client, Fallback):
        pass

    class WithProperty(Client):
        @property
        def lock(self) -> None:
            raise AttributeError("mine")

    assert WithFallback("http://127.0.0.1:1").delete == "delete"
    with pytest.raises(AttributeError, match=r"^mine$"):
        _ = WithProperty("http://127.0.0.1:1").lock


def test_transactions_and_entries_name_theirs(blocking: Client) -> None:
    def guess(tx: ReadingTransaction) -> None:
        with pytest.raises(AttributeError, match=r"use read$"):
            _ = tx.download

    blocking.transact(guess)
    with pytest.raises(AttributeError, match=r"use remove$"):
        _ = Transaction().delete
    with pytest.raises(AttributeError, match=r"use fs\.transact\("), blocking.transaction() as tx:
        tx.read("/a")
    with pytest.raises(AttributeError, match="use modified_ms"):
        _ = blocking.stat("/").mtime


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize(
    ("call", "takes"),
    [
        ("lease('job', ttl=5)", "name, ttl_s, holder, timeout"),
        ("lease()", "name, ttl_s, holder, timeout"),
        ("watch('/', recursive=True)", "path, since, timeout"),
        ("transaction(retries=3)", "lease, timeout"),
    ],
)
def test_wrong_argument_lists_the_right_ones(kind: type, call: str, takes: str) -> None:
    with pytest.raises(TypeError, match=rf"^{call.partition('(')[0]}\(\) .*; it takes {re.escape(takes)}$"):
        eval(f"fs.{call}", {"fs": kind("http://127.0.0.1:1")})


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize("call", ["lease('job').acquire()", "lease('job').release()", "transaction().write('/a', b'')"])
def test_use_without_with_says_so(kind: type, call: str) -> None:
    with pytest.raises(AttributeError, match="in a `with` block") as caught:
        eval(f"fs.{call}", {"fs": kind("http://127.0.0.1:1")})
    assert "ContextManager" not in str(caught.value)


@pytest.mark.parametrize("call", ["lease('job')", "transaction()"])
async def test_await_instead_of_with_says_so(fs: AsyncClient, call: str) -> None:
    with pytest.raises(TypeError, match="in a `with` block: `async with fs"):
        await eval(f"fs.{call}", {"fs": fs})


async def test_write_with_a_lease_that_was_not_entered_says_so(fs: AsyncClient, blocking: Client, folder: str) -> None:
    with pytest.raises(errors.LeaseLost, match="`with` block"):
        await fs.mkdir(folder, lease=fs.lease(folder))
    with pytest.raises((TypeError, errors.InvalidRequest), match=r"`with .* not <lease that has not been entered>"):
        blocking.mkdir(folder, lease=blocking.lease(folder))


def test_lease_still_decorates_functions(blocking: Client, folder: str) -> None:
    @blocking.lease(folder)
    def is_held() -> bool:
        return folder in [lease.name for lease in blocking.leases.list()]

    assert is_held()
    assert is_held()
