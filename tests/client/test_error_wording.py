"""The wording that the functions at the end of ``raftfs.errors`` rely on. Released clients rely on it too."""

import pytest

from raftfs import AsyncClient, Transaction, errors
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.models.transactions import Precondition


async def test_failed_transaction_names_its_condition(fs: AsyncClient, folder: str) -> None:
    changes = Transaction()
    changes.conditions = [Precondition(path="/", type="directory"), Precondition(path=folder, type="file")]
    changes.mkdir(folder, exist_ok=True)
    with pytest.raises(errors.PreconditionFailed) as caught:
        await fs._commit(changes)
    assert errors.failed_condition(caught.value) == 1
    assert errors.without_operation_index(caught.value.detail) == caught.value.detail


async def test_failed_transaction_names_its_operation_and_the_missing_directory(fs: AsyncClient, folder: str) -> None:
    changes = Transaction()
    changes.mkdir(folder, exist_ok=True)
    changes.write(f"{folder}/if[0]: x/file", b"")
    with pytest.raises(errors.NotFound) as caught:
        await fs._commit(changes)
    reason = f"there is no directory {folder}/if[0]: x"
    assert caught.value.detail == f"do[1]: {reason}"
    assert errors.without_operation_index(caught.value.detail) == reason
    assert errors.failed_condition(caught.value) is None
    assert errors.is_directory_missing(caught.value)


async def test_missing_file_is_not_a_missing_directory(fs: AsyncClient, folder: str) -> None:
    with pytest.raises(errors.NotFound) as caught:
        await fs.read(f"{folder}/file")
    assert not errors.is_directory_missing(caught.value)


@pytest.mark.parametrize("message", ["", "do[0]", "do[]: x", "do[-1]: x", "do[a]: x", "/do[0]: x", "undo[0]: x"])
def test_message_without_an_index_is_unchanged(message: str) -> None:
    assert errors.without_operation_index(message) == message


async def test_unknown_route_suggests_an_older_server(fs: AsyncClient) -> None:
    with pytest.raises(errors.NoSuchRoute, match="may run an older release"):
        await fs._transport.send(Request("GET", "/v1/future"), read_response)
