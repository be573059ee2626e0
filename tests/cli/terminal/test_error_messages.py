"""Error messages for common user errors, and the hints that say what to do next."""

import pytest
from pydantic import ValidationError

from raftfs.models import Bookmark
from raftfs.testing import LocalCluster
from raftfs_cli.terminal import exit_codes, output
from tests.cli.conftest import Raftfs

USER_ERRORS = {
    "cat /there": (exit_codes.CONFLICT, "list it with `raftfs ls`, or download it with `raftfs get -r`"),
    "get /there": (exit_codes.CONFLICT, "use -r to copy directories"),
    "rm /there": (exit_codes.CONFLICT, "use -r to delete it and its contents"),
    "get /nothing": (exit_codes.NOT_FOUND, "No such file or directory: /nothing (use `raftfs ls` to list files, "),
    "get /there/f /dev/full": (exit_codes.FAILURE, "no space left on the local disk: /dev/full"),
    "stat /nothing": (exit_codes.NOT_FOUND, "`raftfs trash list` to find deleted ones"),
    "ls /nothing": (exit_codes.NOT_FOUND, "use `raftfs ls` to list files, "),
    "mv /nothing /else": (exit_codes.NOT_FOUND, "use `raftfs ls` to list files, "),
    "put --if-match 0 /dev/null /there/f": (exit_codes.CONFLICT, "`raftfs stat` shows the current revision"),
    "rm --if-match 1 /nothing": (exit_codes.CONFLICT, "/nothing does not exist, so the If-Match precondition failed"),
    "rm --if-match 1 /there/f": (exit_codes.CONFLICT, "`raftfs stat` shows the current revision"),
    "mkdir /no/such/place": (exit_codes.NOT_FOUND, "use -p to create parent directories"),
    "mkdir /there": (exit_codes.CONFLICT, "use -p to ignore existing directories"),
    "history list /never": (exit_codes.NOT_FOUND, "no history for /never"),
    "cluster settings foo=1": (
        exit_codes.USAGE,
        "foo: unknown field; valid fields: history_age_s, history_versions",
    ),
    "cluster settings foo": (exit_codes.USAGE, "is not of the form NAME=NUMBER, such as history_age_s=86400"),
    "cluster add n9 --peer x --url http://127.0.0.1:1": (
        exit_codes.USAGE,
        "invalid member: address 'x' is not host:port",
    ),
    "cluster transfer n9": (exit_codes.NOT_FOUND, "members are n1, n2, n3"),
    "frontend run --listen 127.0.0.1:1 --node y": (exit_codes.USAGE, "raftfs: url 'y' must start with http://"),
    "token create x nonsense": (exit_codes.USAGE, "such as writer:/builds"),
    "snapshot delete never": (exit_codes.NOT_FOUND, "it was deleted, has expired, or never existed"),
    "append /there/f x": (exit_codes.NOT_FOUND, "the first argument is the local file to append"),
    "-e http://127.0.0.1:1 --timeout 1 ls /": (exit_codes.UNAVAILABLE, "127.0.0.1:1: Connection refused (check"),
    "--token @/no ls /": (exit_codes.USAGE, "the token cannot be read from /no: No such file or directory"),
    "snapshot create s --revision -1": (exit_codes.USAGE, "--revision: must be at least 0, but is -1"),
    "token create x --rate 99999999999999999999": (exit_codes.USAGE, "--rate: must be at most "),
    "nonsense": (exit_codes.USAGE, "see `raftfs --help`"),
}


@pytest.fixture(scope="module")
def there(cluster: LocalCluster) -> None:
    with cluster.client() as fs:
        fs.mkdir("/there", exist_ok=True)
        fs.write("/there/f", b"one")
        fs.write("/there/f", b"two")


@pytest.mark.sample(9)
@pytest.mark.parametrize("line", USER_ERRORS)
def test_user_error_is_reported_in_one_line_with_a_hint(raftfs: Raftfs, there: None, line: str) -> None:
    code, step = USER_ERRORS[line]
    done = raftfs(*line.split())
    assert done.out == ""
    assert step in done.err
    assert len(done.err.splitlines()) == 1
    assert "Value error" not in done.err
    assert "returned HTTP 4" not in done.err
    assert done.code == code


def test_an_uncaught_validation_error_is_translated(capfd: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(ValidationError) as caught:
        Bookmark.model_validate({"revision": "x"})
    assert output.report_error(caught.value) == exit_codes.FAILURE
    assert "invalid Bookmark: revision: must be an integer, but is 'x'; " in capfd.readouterr().err


@pytest.mark.parametrize(("value", "lines"), [("1", 2), ("0", 1), ("", 1)])
def test_raftfs_debug_adds_a_traceback_to_internal_errors(
    value: str, lines: int, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("RAFTFS_DEBUG", value)
    assert output.report_error(ZeroDivisionError("oh")) == exit_codes.FAILURE
    assert len(capfd.readouterr().err.splitlines()) == lines
