"""The tests of ``test_posix``, run with ``-o writeback`` in a directory that the mount created."""

import pytest

from tests.mount.content.test_writeback import place  # noqa: F401
from tests.mount.test_posix import (  # noqa: F401  pytest collects what is here, with the fixtures below
    PATH_CALLS,
    compare,
    pytestmark,
    test_chmod_matches_a_local_disk,
    test_chown_matches_a_local_disk,
    test_create_and_delete_match_a_local_disk,
    test_descriptor_operations_match_a_local_disk,
    test_permission_checks_match_a_local_disk,
    test_rename_over_every_file_type_matches_a_local_disk,
    test_running_executable_is_write_protected_as_on_a_local_disk,
    test_size_and_xattr_limits_match_a_local_disk,
    test_sticky_directories_match_a_local_disk,
    test_timestamp_updates_match_a_local_disk,
    test_unlinked_open_files_match_a_local_disk,
    test_utimensat_matches_a_local_disk,
    test_writes_clear_set_id_bits_as_on_a_local_disk,
)
from tests.mount.test_posix import test_invalid_paths_fail_as_on_a_local_disk as check_paths


@pytest.mark.deep  # the kernel detects most of these errors itself, with or without writeback
@pytest.mark.parametrize("call", PATH_CALLS)
def test_paths_that_do_not_fit(compare, call):  # noqa: F811  compare is the fixture above
    check_paths(compare, call)
