"""The recorded time of each token's last use, in the column ``token.used_ms``; see ``service.token_use``."""

import json
import sqlite3
from collections.abc import Iterable

from raftfs.server.state.commands import Code, RecordTokenUse, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import check_range
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta


def load_token_uses(db: sqlite3.Connection, tokens: Iterable[int]) -> dict[int, int]:
    """Return the recorded time for those of the token ids that exist; 0 if none is recorded. Requires format 5."""
    query = "SELECT id, used_ms FROM token WHERE id IN (SELECT value FROM json_each(?))"
    return dict(db.execute(query, (json.dumps([*tokens]),)))


def record_token_use(
    db: sqlite3.Connection, meta: StateMeta, _context: CommandContext, command: RecordTokenUse
) -> Result:
    check_range("number of tokens", len(command.uses), 0, meta.rules.tokens_max)
    for token, used_ms in command.uses:
        check_range("token", token, 0, INTEGER_MAX)
        check_range("used_ms", used_ms, 0, meta.rules.clock_ms_max)
    db.executemany(
        "UPDATE token SET used_ms = max(used_ms, ?) WHERE id = ?",
        [(min(used_ms, meta.clock_ms), token) for token, used_ms in command.uses],
    )
    return Result(Code.OK, meta.revision)
