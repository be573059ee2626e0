"""Changes the file of named connections, which ``raftfs.client.connections`` reads."""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from raftfs.client import connections
from raftfs.client.connections import Connection, SavedConnections
from raftfs.common.disk.private_files import open_private, replace_private
from raftfs.errors import ConfigError, RaftfsError


@contextmanager
def editing() -> Iterator[SavedConnections]:
    """Yield the saved connections, and save them unless the block raises. Raises ConfigError."""
    try:
        path = connections.file_path().resolve()  # a symbolic link stays one
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with open_private(path.with_suffix(".lock"), "ab") as lock:
            if sys.platform != "win32":
                import fcntl

                fcntl.flock(lock, fcntl.LOCK_EX)
            saved = connections.load()
            before = _to_toml(saved)
            yield saved
            after = _to_toml(saved)
            if after != before:
                _replace_file(path, after)
    except RaftfsError:  # from the block; some of these are an OSError, too
        raise
    except (OSError, RuntimeError) as error:
        raise ConfigError(
            f"cannot save the connections: {error}; set XDG_CONFIG_HOME to a writable directory"
        ) from error


def save_automatically(connection: Connection) -> bool:
    """Save the connection of a server that has started, if possible. Return whether it was saved.

    It replaces only what the same command has saved, and never the default: commands would reach another cluster."""
    with suppress(ConfigError):
        with editing() as saved:
            earlier = saved.by_name.get(connection.name)
            if earlier not in (None, connection) and saved.default == connection.name:
                return False
            if earlier is not None and earlier.saved_by != connection.saved_by:
                return False
            saved.by_name[connection.name] = connection
        return True
    return False


def _replace_file(path: Path, text: str) -> None:
    try:
        replace_private(path, text.encode())
    except UnicodeEncodeError:
        raise ConfigError("cannot save a connection with a file name that is not UTF-8") from None


def _to_toml(saved: SavedConnections) -> str:
    lines = ["# Written by `raftfs connection`, which does not keep comments."]
    if saved.default is not None:
        lines.append(f"default = {_to_toml_value(saved.default)}")
    for name, connection in sorted(saved.by_name.items()):
        lines += ["", f"[connections.{name}]"]
        for field, value in connection._asdict().items():
            if field != "name" and value is not None:
                lines.append(f"{field} = {_to_toml_value(value)}")
    return "\n".join(lines) + "\n"


def _to_toml_value(value: object) -> str:
    """JSON's strings and arrays are valid TOML, except that TOML forbids a literal DEL."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
