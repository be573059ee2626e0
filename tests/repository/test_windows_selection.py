"""A test that imports the server stops the whole run under Wine, which CI does not include."""

from raftfs.common.client_only import SERVER_LIBRARIES
from tests.repository.collection import collect
from tests.windows.selection import TEST_PATHS


def test_selected_tests_do_not_import_the_libraries_of_servers():
    missing = sorted(SERVER_LIBRARIES - {"PIL"})  # scripts/wine.sh installs Pillow, for Django's image fields
    program = f"import sys, pytest; sys.modules.update(dict.fromkeys({missing})); sys.exit(pytest.main())"
    assert collect("-c", program, "-p", "tests.windows.plugin", *TEST_PATHS)
