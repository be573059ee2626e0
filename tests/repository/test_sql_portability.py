"""No string in raftfs uses SQL that is newer than the oldest supported SQLite (https://www.sqlite.org/changes.html).

This check is quick, and also sees statements that no test executes. ``tests/oldest_sqlite.py`` runs the real library.
"""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.support.repository import ROOT

NEWER_FUNCTIONS = (
    "a?(sin|cos|tan)h?|atan2|ceil|ceiling|degrees|exp|floor|ln|log|log2|log10|mod|pi|pow|power|radians|sqrt|trunc|sign"
    "|format|unixepoch|timediff|unhex|octet_length|concat|concat_ws|string_agg|if|unistr|unistr_quote"
    "|jsonb|jsonb_[a-z_]+|json_error_position|json_pretty"
)
NEWER_SQL = re.compile(
    r"\bON\s+CONFLICT\s+DO\s+UPDATE\b"  # without a target
    r"|\bON\s+CONFLICT\b.*\bDO\b.*\bON\s+CONFLICT\b"
    r"|\b(RETURNING|MATERIALIZED|DROP\s+COLUMN|ALTER\s+COLUMN|DISTINCT\s+FROM)\b"
    r"|\b(RIGHT|FULL)\s+(OUTER\s+)?JOIN\b"
    r"|[),]\s*STRICT\b"
    r"|(\b|_)table_list\b"
    r"|->>|->\s*'\$"
    r"|'subsec(ond)?'",
    re.DOTALL,
)
NEWER_CALL = re.compile(rf"(?<![\w.])({NEWER_FUNCTIONS})\(", re.IGNORECASE)
SQL_KEYWORD = re.compile(r"\b(SELECT|INSERT|UPDATE|DELETE FROM|CREATE|WHERE|SET|AND|ORDER BY)\b")


def newer_sql(source: str) -> Iterator[str]:
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        if not isinstance(node, ast.Constant) or not isinstance(node.value, str) or node in docstrings:
            continue
        found = NEWER_SQL.search(node.value)
        if found is None and ("sqlite3" in source or SQL_KEYWORD.search(node.value)):
            found = NEWER_CALL.search(node.value)
        if found is not None:
            yield f"{node.lineno}: {found[0]}"


def test_all_sql_exists_in_the_oldest_supported_sqlite() -> None:
    found = []
    for path in sorted([*ROOT.glob("raftfs/**/*.py"), *ROOT.glob("cli/**/*.py")]):
        source = path.read_text(encoding="utf-8")
        if "sqlite3" in source or SQL_KEYWORD.search(source):
            found += [f"{path.relative_to(ROOT)}:{each}" for each in newer_sql(source)]
    assert found == []


@pytest.mark.parametrize(
    "statement",
    [
        "INSERT INTO t VALUES ({x}) ON CONFLICT DO UPDATE SET a = 1",
        "INSERT INTO t VALUES (1) ON CONFLICT (a) DO NOTHING ON CONFLICT (b) DO NOTHING",
        "DELETE FROM {table} RETURNING id",
        "ALTER TABLE t DROP COLUMN a",
        "WITH c AS MATERIALIZED (SELECT 1) SELECT * FROM c",
        "CREATE TABLE t (a INTEGER) WITHOUT ROWID, STRICT",
        "SELECT value ->> 0 FROM json_each(?)",
        "SELECT 1 FROM a RIGHT JOIN b",
        "SELECT a IS NOT DISTINCT FROM b",
        "SELECT unixepoch()",
        "SELECT CEIL(size / 2.0) FROM t",
        "SELECT name FROM pragma_table_list",
    ],
)
def test_newer_sql_is_detected(statement: str) -> None:
    assert list(newer_sql(f"db.execute(f{statement!r})"))


@pytest.mark.parametrize(
    "statement",
    [
        "INSERT INTO t VALUES (1) ON CONFLICT (a) DO UPDATE SET b = iif(b, 1, 2)",
        "INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING",
        "SELECT DISTINCT group_concat(a), datetime(b, 'unixepoch') FROM t LEFT JOIN u",
    ],
)
def test_older_sql_is_accepted(statement: str) -> None:
    assert not list(newer_sql(f"db.execute({statement!r})"))
