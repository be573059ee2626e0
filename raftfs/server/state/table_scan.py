"""Scans a table in batches. Each has its own transaction, because a long one makes the WAL grow on a full disk."""

import sqlite3
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final

from raftfs.server.state.reader import Reader
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled

USAGE_ROWS_PER_READ: Final = 20_000


def scan_table(
    reader: Reader,
    table: str,
    key: str,
    query: str,
    parameters: Callable[[], Mapping[str, Any]] = dict,
    scope: str = "TRUE",
) -> Iterator[Any]:
    """Run ``query`` for each batch of the table's rows, and yield its rows. The query has ``{batch}`` in its WHERE
    clause. ``key``: the columns of the primary key, apart from those that the condition ``scope`` fixes."""
    condition = scope
    bounds: dict[str, Any] = {}
    while True:
        raise_if_read_cancelled()
        following = f"SELECT {key} FROM {table} WHERE {condition} ORDER BY {key} LIMIT 1 OFFSET :rows"
        next_keys = reader.run_query(_select, following, {**bounds, **parameters(), "rows": USAGE_ROWS_PER_READ})
        if not next_keys:
            yield from reader.run_query(_select, query.format(batch=condition), {**bounds, **parameters()})
            return
        stop = {f"stop{number}": value for number, value in enumerate(next_keys[0])}
        batch = f"{condition} AND ({key}) < ({_placeholders(stop)})"
        yield from reader.run_query(_select, query.format(batch=batch), {**bounds, **stop, **parameters()})
        bounds = {f"start{number}": value for number, value in enumerate(next_keys[0])}
        condition = f"{scope} AND ({key}) >= ({_placeholders(bounds)})"


def _placeholders(names: Collection[str]) -> str:
    return ", ".join(f":{name}" for name in names)


def _select(db: sqlite3.Connection, query: str, parameters: Mapping[str, Any]) -> list[Any]:
    return db.execute(query, parameters).fetchall()
