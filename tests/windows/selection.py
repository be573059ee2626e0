"""Which tests run under Wine. A new test in these paths runs there, too, unless it is listed in ``SKIPPED``."""

TEST_PATHS = [
    "tests/windows",
    "tests/client",
    "tests/fsspec",
    "tests/django",
    "tests/cli/arguments/test_targets.py",
    "tests/cli/commands/files/test_file_commands.py",
    "tests/cli/commands/files/test_pruned_files.py",
    "tests/cli/commands/files/test_sync.py",
    "tests/cli/commands/admin/test_connections.py",
    "tests/cli/terminal/test_file_names.py",
]

SKIPPED: dict[str, list[str]] = {
    "two-way sync is not available on Windows": [
        "client/synchronization/two_way",
        "client/synchronization/test_two_way_sync.py",
    ],
    "needs rsync": ["client/local/test_filters.py"],
    "needs the permissions of POSIX": ["client/local/test_inaccessible_files.py"],
    "imports parts of raftfs that Windows lacks": [
        "client/api/test_long_histories.py",
        "client/http/test_direct_routing.py",
        "client/http/test_member_choice.py",
        "client/http/test_multiplexing.py",
        "client/local/test_remote_spellings.py",
        "client/test_finished_objects.py",
        "client/test_gateway_client.py",
        "client/test_namespaces.py",
    ],
}
"""Directories, files and tests below ``tests/``, by the reason why they cannot run."""
