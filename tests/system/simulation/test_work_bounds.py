"""No log entry and no query on the event loop does work in proportion to the size of the state."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

import raftfs.server
from raftfs.server.state import Reader, StateMachine
from tests.fault_injection.overrides import override
from tests.system.simulation.work_bounds.check import (
    SMALL_SIZE,
    find_unbounded,
    measure_costs,
)
from tests.system.simulation.work_bounds.metered_store import Cost

SERVER = Path(raftfs.server.__file__).parent
NO_QUERIES = {
    "avoid_disk_waits",
    "transaction",
    "transaction_without_waiting",
    "in_transaction",
    "close",
    "verifies_pages",
}
PARAMETERS = {"lookup"}
"""Stands for ``stat_path`` or ``open_version``."""
SINGLE_PAGES = {"estimate_chunks_after_seq"}
"""These read one page of a fixed size, which is larger than the states of this test."""
INTERRUPTED = {"run_within_budget"}
"""SQLite ends these after a fixed amount of work."""
BEFORE_SERVING = {"load_erasure_progress"}
"""A node runs these once, while it starts."""


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Cost]:
    return measure_costs(tmp_path_factory.mktemp("small") / "state.db", SMALL_SIZE)


@pytest.mark.cluster
@pytest.mark.parametrize("size", [2 * SMALL_SIZE, pytest.param(10 * SMALL_SIZE, marks=pytest.mark.deep)])
def test_work_does_not_grow_with_the_state(small: dict[str, Cost], tmp_path: Path, size: int) -> None:
    large = measure_costs(tmp_path / "state.db", size)
    assert find_unbounded(small, large) == {}


@pytest.mark.deep
def test_planted_scan_is_found(small: dict[str, Cost], tmp_path: Path) -> None:
    def expire_all_uploads_at_once(machine: StateMachine) -> None:
        override(machine._parts.tree._uploads, _rows_per_command=lambda: 2**62)

    large = measure_costs(tmp_path / "state.db", 2 * SMALL_SIZE, expire_all_uploads_at_once)
    assert find_unbounded(small, large).keys() == {"CompleteMultipart", "UploadAbort", "UploadExpire"}


def queries_on_event_loop(path: Path) -> Iterator[str]:
    """Yield the queries of the event loop's reader, which is an attribute. A thread gets its reader as an argument."""
    for node in ast.walk(ast.parse(path.read_text())):
        match node:
            case ast.Call(ast.Attribute(ast.Attribute(attr="reader" | "_reader"), "run_query"), [query, *_]):
                yield ast.unparse(query).rpartition(".")[2]
            case ast.Attribute(ast.Attribute(attr="reader" | "_reader"), method) if method != "run_query":
                if hasattr(Reader, method):
                    yield method


@pytest.mark.cluster
def test_every_query_on_the_event_loop_has_a_probe(small: dict[str, Cost]) -> None:
    """If this fails, move the query to a ``DatabaseReaderThread``, or add it to ``query_probes``."""
    files = [*SERVER.glob("service/**/*.py"), *SERVER.glob("api/**/*.py")]
    used = {query: path.name for path in files for query in queries_on_event_loop(path)}
    assert {"stat_path", "needs_pruning", "list_due_passes"} <= used.keys()
    allowed = {*small, *NO_QUERIES, *PARAMETERS, *SINGLE_PAGES, *INTERRUPTED, *BEFORE_SERVING}
    assert {query: name for query, name in used.items() if query not in allowed} == {}
