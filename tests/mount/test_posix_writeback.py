"""The tests of ``test_posix``, run with ``-o writeback`` in a directory that the mount created."""

import pytest

from tests.mount.content.test_writeback import place  # noqa: F401
from tests.mount.test_posix import (  # noqa: F401  pytest collects what is here, with the fixtures below
    ON_PATHS,
    compare,
    pytestmark,
    test_a_program_that_runs,
    test_chmod,
    test_chown,
    test_limits,
    test_making_and_removing,
    test_open_files,
    test_open_files_without_a_name,
    test_renaming_over_every_kind,
    test_setting_times,
    test_sticky_directories,
    test_times_of_files_and_directories,
    test_what_others_write_loses_its_rights,
    test_who_may_do_what,
)
from tests.mount.test_posix import test_paths_that_do_not_fit as check_paths


@pytest.mark.deep  # the kernel detects most of these errors itself, with or without writeback
@pytest.mark.parametrize("call", ON_PATHS)
def test_paths_that_do_not_fit(compare, call):  # noqa: F811  compare is the fixture above
    check_paths(compare, call)
