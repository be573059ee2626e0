"""The table of durations that every run of the tests prints."""

import pytest

from tests.support.durations import duration_table


def report(node_id, when, duration):
    return pytest.TestReport(node_id, ("", 0, ""), {}, "passed", None, when, duration=duration)


def test_durations_include_fixtures_and_are_grouped_by_directory():
    reports = [
        report("tests/interfaces/s3/auth/test_keys.py::test_path[a/b/c]", "call", 1.0),
        report("tests/interfaces/s3/test_body.py::test_empty", "call", 2.0),
        report("tests/system/tls/test_peers.py::test_rotation", "setup", 4.0),
        report("tests/system/tls/test_peers.py::test_rotation", "call", 0.5),
    ]
    assert duration_table(reports) == [
        "    4.5 s     1 tests  tests/system/tls",
        "    3.0 s     2 tests  tests/interfaces/s3",
    ]
