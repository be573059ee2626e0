"""Command output: results go to standard output as text or JSON, and messages and errors go to standard error."""

import contextlib
import errno
import json
import os
import re
import sys
import traceback
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Annotated, Any, Final

import typer
lazy from pydantic import BaseModel, ValidationError
lazy from rich.cells import cell_len

from raftfs.client.environment import ENDPOINT_DEFAULT
from raftfs.common.client_only import explain_import_error
from raftfs.common.wording import describe_decode_error
from raftfs.common.wording import human_bytes as human_bytes
from raftfs.errors import ConfigError, NotTrusted, RaftfsError, Unauthorized, Unavailable
from raftfs_cli.terminal import exit_codes
from raftfs_cli.terminal.file_names import printable as printable
lazy from raftfs.models.validation import wrong_fields
lazy from raftfs_cli.terminal.journald import add_priority

DEV_UP_HINT: Final = "`raftfs dev up` starts a cluster on this machine"

_is_json_mode = False
_command_name = ""


def set_json_mode(value: bool) -> None:
    global _is_json_mode
    _is_json_mode = value


def on_json_option(value: bool) -> bool:
    """Turn on JSON output if a command has ``--json``. Never turn it off: ``--json`` may precede the command name."""
    if value:
        set_json_mode(value)
    return value


def set_command_name(command: str) -> None:
    """Set the command, such as ``put``, for which errors are reported from now on."""
    global _command_name
    _command_name = command


Json = Annotated[
    bool, typer.Option("--json", callback=on_json_option, is_eager=True, help="Print results and errors as JSON.")
]


def print_lines(*lines: str) -> None:
    """Print result lines with line breaks escaped. Exit quietly if the reader has closed the pipe."""
    with exit_on_broken_pipe():
        for line in lines:
            sys.stdout.write(printable(line, allowed="\t") + "\n")
        sys.stdout.flush()


def print_nul_terminated(names: Iterable[str]) -> None:
    """Print names unescaped, each terminated by NUL, which no name contains."""
    with exit_on_broken_pipe():
        sys.stdout.flush()
        sys.stdout.buffer.write("".join(f"{name}\0" for name in names).encode())
        sys.stdout.buffer.flush()


def result(value: Any, *lines: str, to_stderr: bool = False) -> None:
    """Print ``value`` as JSON if --json is given, otherwise ``lines``. ``value`` may contain models and dataclasses.
    Pass ``to_stderr`` if standard output carries file content."""
    shown = [json.dumps(value, default=_as_json)] if _is_json_mode else lines
    if to_stderr:
        say("\n".join(shown))
    else:
        print_lines(*shown)


def is_json_mode() -> bool:
    return _is_json_mode


def _as_json(value: Any) -> Any:
    return value.model_dump() if hasattr(value, "model_dump") else asdict(value)


class JsonListPrinter:
    """Streams a JSON document of the form ``{"entries": [...], ...}`` as its entries arrive."""

    def __init__(self) -> None:
        self._prefix = '{"entries": ['

    def add(self, entries: Iterable[Any]) -> None:
        if text := ", ".join(map(json.dumps, entries)):
            self._write(text)
            self._prefix = ", "

    def finish(self, **more: Any) -> None:
        if self._prefix == ", ":
            self._prefix = ""
        self._write(f"], {json.dumps(more)[1:]}\n")

    def _write(self, text: str) -> None:
        with exit_on_broken_pipe():
            sys.stdout.write(self._prefix + text)
            sys.stdout.flush()


@contextlib.contextmanager
def exit_on_broken_pipe() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        # Windows reports a closed pipe as an invalid argument.
        is_closed_on_windows = sys.platform == "win32" and error.errno == errno.EINVAL and error.filename is None
        if not isinstance(error, BrokenPipeError) and not is_closed_on_windows:
            raise
        discard_stdout()
        raise typer.Exit(exit_codes.BROKEN_PIPE) from None


def discard_stdout() -> None:
    """Call this after a write has failed. Python flushes standard output at exit, and would report the error again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def say(line: str) -> None:
    with contextlib.suppress(BrokenPipeError):
        print(printable(line), file=sys.stderr, flush=True)


def align_columns(rows: Sequence[Sequence[object]], right: Iterable[int] = ()) -> list[str]:
    """Return the rows as lines with aligned columns. ``right`` holds the indexes of the right-aligned columns."""
    texts = [[str(cell) for cell in row] for row in rows]
    widths = [max(map(_width, column)) for column in zip(*texts, strict=True)]
    flush_right = set(right)
    lines = []
    for row in texts:
        cells = []
        for number, (cell, width) in enumerate(zip(row, widths, strict=True)):
            padding = " " * (width - _width(cell))
            cells.append(padding + cell if number in flush_right else cell + padding)
        lines.append("  ".join(cells).rstrip())
    return lines


def _width(text: str) -> int:
    return len(text) if text.isascii() else cell_len(text)  # most commands then need not import rich


def format_table(heads: Sequence[str], rows: Sequence[Sequence[object]], right: Iterable[int] = ()) -> list[str]:
    """Return ``align_columns`` of the rows below the headings ``heads``, or an empty list if there are no rows."""
    return align_columns([heads, *rows], right) if rows else []


def local_time(ms: int | None) -> str:
    """Format milliseconds since the epoch as local time."""
    return "never" if ms is None else datetime.fromtimestamp(ms / 1000).strftime("%Y-%m-%d %H:%M:%S")


def format_local_time_or_dash(ms: int) -> str:
    """Format a timestamp from the cluster as local time, or as a dash if it is 0, as for the root directory."""
    return local_time(ms) if ms else "-"


def utc_date(ms: int | None) -> str:
    return "never" if ms is None else datetime.fromtimestamp(ms / 1000, UTC).strftime("%Y-%m-%d")


def report_error(error: BaseException) -> int:
    """Print an error as one line or as a JSON problem, and return its exit code."""
    code, problem = _exit_code_and_error_json(error)
    if problem is None:
        return code
    if _is_json_mode:
        with contextlib.suppress(BrokenPipeError):
            print(add_priority(json.dumps(problem)), file=sys.stderr, flush=True)
    else:
        say(add_priority(printable(f"raftfs: {problem['detail']}")))
    return code


def report_fast_path_error(command: str, error: BaseException) -> int:
    """Like ``report_error``, for a command that ran without typer. Also handles interrupts and broken pipes."""
    if isinstance(error, KeyboardInterrupt):
        return exit_codes.INTERRUPTED
    set_command_name(command)
    try:
        with exit_on_broken_pipe():
            raise error
    except Exception as left:
        return report_error(left)


def _exit_code_and_error_json(error: BaseException) -> tuple[int, dict[str, Any] | None]:
    if isinstance(error, ImportError) and (reason := explain_import_error(f"`raftfs {_command_name}`", error)):
        error = ConfigError(reason)
    if isinstance(error, RaftfsError):
        return exit_codes.for_error(error), _to_problem_json(error)
    if isinstance(error, typer.Exit):
        return error.exit_code, None
    if isinstance(error, (typer.Abort, KeyboardInterrupt)):
        return exit_codes.INTERRUPTED, {"title": "Interrupted", "detail": "interrupted", "code": "interrupted"}
    if isinstance(error, typer.TyperException):
        return error.exit_code, _usage_error_json(error)
    if isinstance(error, OSError):
        if error.errno in (errno.ENOSPC, errno.EDQUOT):  # make clear that the local disk is full, not the store's
            where = "" if error.filename is None else f": {error.filename}"
            detail = f"no space left on the local disk{where}"
        else:
            where = "" if error.filename is None else f"{error.filename}: "
            detail = f"{where}{error.strerror or error}{_error_hint_suffix('local_error')}"
        return exit_codes.for_error(error), {"title": "Operating system error", "detail": detail, "code": "local_error"}
    if os.environ.get("RAFTFS_DEBUG", "").lower() not in ("", "0", "false", "no", "off"):
        traceback.print_exception(error)
    detail = (
        f"internal error (a bug in raftfs): {_describe_unexpected_error(error)}; "
        "run the command again with RAFTFS_DEBUG=1 and include the output in a bug report"
    )
    return exit_codes.FAILURE, {"title": "Internal error", "detail": detail, "code": "internal"}


def _describe_unexpected_error(error: BaseException) -> str:
    """Describe an unexpected error in one line, without the wording of pydantic or msgspec for validation errors."""
    # Unless pydantic is loaded, it cannot be the source, and importing it is slow.
    if "pydantic" in sys.modules and isinstance(error, ValidationError):
        return f"invalid {error.title}: {wrong_fields(error, BaseModel)}"
    if type(error).__module__.startswith("msgspec"):
        return f"invalid data: {describe_decode_error(error)}"
    return f"{type(error).__name__}: {error}"


def _to_problem_json(error: RaftfsError) -> dict[str, Any]:
    problem = {"type": "about:blank", "title": error.title, "status": error.status}
    problem |= {
        "detail": _detail_with_option_names(error) + _error_hint_suffix(_error_hint_key(error)),
        "code": error.code,
    }
    if error.outcome is not None:
        problem["outcome"] = error.outcome
    return problem


def _detail_with_option_names(error: RaftfsError) -> str:
    """Return the error's detail, with request field names replaced by the options that set them."""
    options = _OPTION_BY_FIELD.get(_command_name, {}) if error.code == "invalid_request" else {}
    return re.sub(r"(^|; |: )(\w+)(?=: must )", lambda found: found[1] + options.get(found[2], found[2]), error.detail)


_OPTION_BY_FIELD: Final = {
    "cluster": {"copies": "--copies"},
    "key": {"expires_s": "--expires"},
    "quota": {"files_max": "--files", "bytes_max": "--bytes"},
    "share": {"expires_s": "--expires", "password": "--password"},
    "snapshot": {"revision": "--revision", "expires_s": "--expires"},
    "token": {"expires_s": "--expires", "requests_per_s": "--rate"},
    "undelete": {"revision": "--revision"},
}
"""For each command, maps request fields to the options that set them."""


def _error_hint_key(error: RaftfsError) -> str:
    """Return the key into ``_HINTS``: the error's code, or a more specific key if the code is ambiguous."""
    if isinstance(error, Unavailable) and error.unreachable_endpoint == ENDPOINT_DEFAULT:
        return "no_answer_here"
    if isinstance(error, NotTrusted) and error.is_expired:
        return "certificate_expired"
    if isinstance(error, Unauthorized) and error.is_session_ended:
        return "session_ended"  # needs no hint
    if error.code == "is_a_directory" and error.outcome == "not_applied" and _command_name != "rm":
        return "replaces_no_directory"
    return error.code


def _error_hint_suffix(code: str) -> str:
    """Return the advice to append to an error with this code. It names CLI options, which the server cannot know."""
    step = _HINTS.get(f"{_command_name} {code}") or _HINTS.get(code)
    return f" ({step})" if step else ""


_COMMANDS_WITH_LS_HINT = (
    "append", "cat", "compose", "cp", "diff", "du", "find", "get", "ls", "meta", "mv", "quota", "rm", "stat", "sync",
    "tree", "undelete",
)  # fmt: skip
_HINTS = {
    f"{command} not_found": "use `raftfs ls` to list files, or `raftfs trash list` to find deleted ones"
    for command in _COMMANDS_WITH_LS_HINT
} | {
    "append local_error": "the first argument is the local file to append, the second is the path in the store",
    "unavailable": "check the members with `raftfs cluster status`, or set another --endpoint or RAFTFS_ENDPOINTS",
    "no_answer_here": f"{DEV_UP_HINT}; to use another cluster, set --endpoint or RAFTFS_ENDPOINTS",
    "unauthorized": "run `raftfs login`, or pass an access token with --token or RAFTFS_TOKEN",
    "no_binding": "ask an administrator to run `raftfs binding rejections`, then `raftfs binding create`",
    "not_trusted": "pass the servers' CA with --ca or RAFTFS_CA, and your client certificate with --cert and --key",
    "certificate_expired": "renew that certificate, for example with the playbook site.yml, or correct the clock",
    "replaces_no_directory": "a file cannot replace a directory: specify a path inside it",
    "put is_a_directory": "use -r to copy directories",
    "get is_a_directory": "use -r to copy directories",
    "cp is_a_directory": "use -r to copy directories",
    "mv directory_not_empty": "merge with `raftfs cp -r`, or first delete the destination with `raftfs rm -r`",
    "rm is_a_directory": "use -r to delete it and its contents",
    "cat is_a_directory": "list it with `raftfs ls`, or download it with `raftfs get -r`",
    "bucket directory_not_empty": "use --force to delete it with its files and versions",
    "bucket precondition_failed": "another client has changed the bucket: run the command again",
    "mkdir not_found": "use -p to create parent directories",
    "mkdir already_exists": "use -p to ignore existing directories",
    "undelete already_exists": "use --replace to overwrite it",
    "lease lease_lost": "if the network or this host is slow, increase --ttl",
    "object_lock_not_enabled": "see `raftfs retention enable`",
    "retention is_a_directory": "object lock applies to files; `raftfs retention set -r` selects all in a directory",
    "rm object_locked": "`raftfs retention list` shows the locked versions",
    "precondition_failed": "`raftfs stat` shows the current revision",
    "unknown_outcome": "check whether the change was applied before you retry",
}


def _usage_error_json(error: typer.TyperException) -> dict[str, Any]:
    context = getattr(error, "ctx", None)
    command = context.command_path if context is not None else "raftfs"
    message = _misplaced_option_message(error) or error.format_message().rstrip(".").replace("Value error, ", "")
    named = "" if command == "raftfs" else f"{command.removeprefix('raftfs ')}: "
    return {"title": "Invalid command line", "detail": f"{named}{message}; see `{command} --help`", "code": "usage"}


def _misplaced_option_message(error: typer.TyperException) -> str | None:
    """Return a message if the unknown option is a global one that must precede the command, otherwise None."""
    option, context = getattr(error, "option_name", None), getattr(error, "ctx", None)
    if option is None or context is None:
        return None
    known = [name for parameter in context.find_root().command.params for name in parameter.opts]
    return f"{option} must come before the command: `raftfs {option} ...`" if option in known else None
