"""Setup for all tests: assigns each test to a stage (tests/README.md), and isolates the clients' state files."""

import gc
import itertools
import logging
import os
import signal
import sys
import tempfile
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest
from hypothesis import settings

from raftfs.client.environment import CLUSTER_VARIABLES
from raftfs.testing import LocalCluster
from tests.support.durations import duration_table
from tests.support.stages import STAGE_BY_SELECTION, cases_outside_samples, may_have_tests, stage_of
lazy from raftfs import Client

TESTS_ROOT = Path(__file__).parent
# These start first, in this order, so that no core idles while a long test finishes at the end of a stage.
SLOWEST_TESTS = tuple(
    f"tests/{name}"
    for name in (
        "system/smoke/",
        "docs/test_documents.py",
        "interfaces/mount/test_faults.py",
        "system/",
        "server/api/files/test_delaying_readers.py",
        "server/dashboard/",
        "embedded/",
        "interfaces/mount/",
    )
)
# These install packages from an index, or run foreign clients that may insist on finding CAs.
SYSTEM_CA_TEST_DIRS = tuple(
    TESTS_ROOT / name
    for name in ("deploy", "repository", "system/ecosystem", "system/install", "system/recovery", "system/s3_clients")
)
SYSTEM_CA_FILE = os.environ.get("SSL_CERT_FILE")
# A directory in memory, which the Makefile offers to the stages whose other files are on a disk. Deleting the 256 chunk
# directories of a node can take a disk half a second.
MEMORY = os.environ.get("RAFTFS_TEST_MEMORY")
DISK = tempfile.gettempdir()
# In all other tests, `tempfile` uses MEMORY, and so does a LocalCluster without a directory.
ALL_ON_DISK_DIRS = tuple(
    TESTS_ROOT / name for name in ("interfaces/csi", "system/corruption", "system/faults", "system/operations")
)
# These create many nodes in `tmp_path`, and test nothing about the disk.
TMP_PATH_IN_MEMORY_DIRS = tuple(
    TESTS_ROOT / name
    for name in ("copying/replication", "system/recovery", "system/retention", "system/security", "system/upgrades")
)

# pytest shows the operands of a failed assertion only in test modules, and in these support modules with many checks.
pytest.register_assert_rewrite(
    "tests.interfaces.s3.gateway_pair",
    "tests.interfaces.s3.operations.version_checks",
    "tests.server.offline.interrupted_recovery",
    "tests.system.s3_clients.migrations",
    "tests.system.security.interface_callers",
)

# Use the same examples in every run: a new example could expose an old bug while an unrelated change is being tested.
# `--hypothesis-profile search` generates new ones.
settings.register_profile("fixed", derandomize=True, deadline=None)  # a busy machine is slow, which is not a failure
settings.register_profile("search", derandomize=False, deadline=None)
settings.load_profile("fixed")

# nohup and background jobs of shells ignore these signals, and every child process would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)
if sys.platform != "win32":
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    signal.signal(signal.SIGQUIT, signal.SIG_DFL)

# The default depends on the machine's cores. `RAFTFS_WORKERS=2 pytest` gives all frontends and gateways two workers.
os.environ.setdefault("RAFTFS_WORKERS", "1")

if MEMORY:
    os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", DISK)  # or the first test would decide where `tmp_path` is

# Spawned processes import their test's module. The clone comes last, so that tox still tests the installed wheel.
sys.path.append(str(TESTS_ROOT.parent))

# With the default threshold, the garbage collector takes a quarter of the time that importing the tests needs.
gc.set_threshold(20_000)


@pytest.fixture(autouse=True, scope="session")
def state_of_clients(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep the upload records, connections and sessions of clients under test, and of their child processes, apart from
    those of the user's own clients."""
    with pytest.MonkeyPatch.context() as patch:
        for name in CLUSTER_VARIABLES:
            patch.delenv(name, raising=False)
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        patch.setenv("XDG_CONFIG_HOME", str(tmp_path_factory.mktemp("config")))
        yield


@pytest.fixture(autouse=True, scope="session")
def caller_of_direct_calls() -> Iterator[None]:
    """Tests that call a node's services directly do so as a client without access control. No request inherits this
    caller: HTTP requests, those of peers and simulated processes start without one."""
    callers = sys.modules.get("raftfs.server.service.caller")  # not every platform can import the server
    with nullcontext() if callers is None else callers.CallerScope(callers.TRUSTED_CLIENT):
        yield


@pytest.fixture(autouse=True)
def restore_logging() -> Iterator[None]:
    """A server's command that runs in this process logs to the test's captured stream. Once that is closed, each record
    of a later test would print a traceback."""
    root = logging.getLogger()
    level = root.level
    handlers = set(root.handlers)
    yield
    root.setLevel(level)
    for handler in set(root.handlers) - handlers:
        root.removeHandler(handler)


@pytest.fixture
def tmp_path(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Path]:
    if MEMORY and _is_below(request.path, TMP_PATH_IN_MEMORY_DIRS):
        with tempfile.TemporaryDirectory(dir=MEMORY, ignore_cleanup_errors=True) as parent:
            path = Path(parent, tmp_path.name)
            path.mkdir(mode=0o700)
            yield path
    else:
        yield tmp_path


@pytest.fixture(scope="session")
def raftfs_cluster() -> Iterator[LocalCluster]:
    """Replaces the fixture of ``raftfs.pytest_plugin``, which would set RAFTFS_ENDPOINTS for all later tests."""
    with LocalCluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def raftfs_client(raftfs_cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """Replaces the fixture of ``raftfs.pytest_plugin``. Deleting the files takes less CPU time than a reset."""
    monkeypatch.setenv("RAFTFS_ENDPOINTS", raftfs_cluster.url)
    with raftfs_cluster.client() as client:
        for entry in client.list("/"):
            client.remove(entry.path, recursive=True)
        yield client


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    _choose_system_cas(item)
    if MEMORY:
        tempfile.tempdir = DISK if _is_below(item.path, ALL_ON_DISK_DIRS) else MEMORY


def _choose_system_cas(item: pytest.Item) -> None:
    """Spare the processes that tests start from loading the system's CAs, which takes each 0.1 s with OpenSSL 3.0."""
    if not _is_below(item.path, SYSTEM_CA_TEST_DIRS):
        os.environ["SSL_CERT_FILE"] = os.devnull
    elif SYSTEM_CA_FILE is None:
        os.environ.pop("SSL_CERT_FILE", None)
    else:
        os.environ["SSL_CERT_FILE"] = SYSTEM_CA_FILE


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import tests that would all be deselected."""
    stage = STAGE_BY_SELECTION.get(config.option.markexpr)
    if stage is None or TESTS_ROOT not in collection_path.parents:
        return None
    return not may_have_tests(collection_path, stage) or None


def _is_below(path: Path, folders: tuple[Path, ...]) -> bool:
    return not set(folders).isdisjoint(path.parents)


def pytest_collection_finish() -> None:
    gc.freeze()  # modules and test items live until the end, so full collections can skip them


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(key=_start_rank)
    for item in items:
        stage = stage_of(item.nodeid)
        if stage != "quick":
            item.add_marker(stage)
    for item in cases_outside_samples(items):
        item.add_marker(pytest.mark.deep)


def _start_rank(item: pytest.Item) -> int:
    ranks = (rank for rank, prefix in enumerate(SLOWEST_TESTS) if item.nodeid.startswith(prefix))
    return next(ranks, len(SLOWEST_TESTS))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    results = itertools.chain.from_iterable(terminalreporter.stats.values())
    lines = duration_table(result for result in results if isinstance(result, pytest.TestReport))
    if len(lines) > 1:
        terminalreporter.section("duration by directory, summed over all workers")
        for line in lines:
            terminalreporter.line(line)
