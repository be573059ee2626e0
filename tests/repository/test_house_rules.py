"""The project's coding rules that can be checked automatically, each verified with a planted violation.

A rule is a function that yields the violations in a parsed source file. The first test runs every rule over the work
tree. The others give each rule a violation that it must detect, and a similar valid example that it must accept.
"""

import ast
import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property

import pytest

from raftfs.common.protocol.routes import ROUTES
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import SERVED_FORMAT_MIN
from raftfs.server.api.protocol.operations import all_operations
from tests.support.repository import ROOT

PRODUCT = ("raftfs", "cli")
ALL_CODE = (*PRODUCT, "tests", "bench", "scripts", "docs")

FUNCTION_LINES_MAX = 70
PACKAGE_DOCSTRING_CHARS_MIN = 200


@dataclass
class SourceFile:
    """One Python file. ``name`` is its path relative to the root of the work tree."""

    name: str
    text: str

    @cached_property
    def tree(self) -> ast.Module:
        return ast.parse(self.text, filename=self.name)

    def nodes(self, *types: type[ast.AST]) -> list[ast.AST]:
        return [node for kind in types for node in self._nodes_by_type[kind]]

    @cached_property
    def _nodes_by_type(self) -> dict[type[ast.AST], list[ast.AST]]:
        """All nodes except the load and store contexts. This is faster than ``ast.walk``."""
        nodes: list[ast.AST] = [self.tree]
        by_type = defaultdict(list)
        for node in nodes:
            by_type[type(node)].append(node)
            for field in vars(node).values():
                if isinstance(field, list):
                    nodes += [item for item in field if isinstance(item, ast.AST)]
                elif isinstance(field, ast.AST) and not isinstance(field, ast.expr_context):
                    nodes.append(field)
        return by_type

    def is_in(self, *folders: str) -> bool:
        return self.name.split("/")[0] in folders


Rule = Callable[[SourceFile], Iterator[str]]


def one_module_owns_fsync(source: SourceFile) -> Iterator[str]:
    """The process must exit after a failed fsync, and only raftfs/common/disk/fsync.py implements that."""
    if not source.is_in(*PRODUCT) or source.name == "raftfs/common/disk/fsync.py":
        return
    for node in source.nodes(ast.Attribute, ast.ImportFrom):
        if isinstance(node, ast.Attribute) and node.attr in ("fsync", "fdatasync") and _root_name(node) == "os":
            yield f"{source.name}:{node.lineno}: os.{node.attr} outside disk/fsync.py"
        if isinstance(node, ast.ImportFrom) and node.module == "os":
            for name in node.names:
                if name.name in ("fsync", "fdatasync", "*"):
                    yield f"{source.name}:{node.lineno}: imports {name.name} from os outside disk/fsync.py"


def nothing_is_pickled(source: SourceFile) -> Iterator[str]:
    """Loading a pickle executes code, so no pickle may be stored on disk or sent over the network."""
    if not source.is_in(*PRODUCT):
        return
    for node in source.nodes(ast.Import, ast.ImportFrom):
        for module in _imported_modules(node):
            if module.split(".")[0] in ("pickle", "cloudpickle", "dill", "marshal", "shelve"):
                yield f"{source.name}:{_line(node)}: imports {module}"


def own_code_is_not_patched(source: SourceFile) -> Iterator[str]:
    """A test that patches our own code no longer tests that code; inject a fake instead."""
    if not source.is_in("tests", "bench") or not re.search("mock|monkeypatch", source.text):
        return
    if source.name == "tests/client/test_namespaces.py":  # it checks that users can patch the clients
        return
    own = _names_from_own_packages(source.nodes(ast.Import, ast.ImportFrom))
    for node in source.nodes(ast.Import, ast.ImportFrom, ast.Call):
        if any(f"{module}.".startswith(("mock.", "unittest.mock.")) for module in _imported_modules(node)):
            yield f"{source.name}:{_line(node)}: imports a mocking library"
        if isinstance(node, ast.Call) and _root_name(node.func) == "monkeypatch" and node.args:
            target = node.args[0]
            is_own_text = isinstance(target, ast.Constant) and str(target.value).startswith(("raftfs.", "raftfs_cli."))
            is_own_name = isinstance(target, ast.Name | ast.Attribute) and _root_name(target) in own
            if is_own_text or is_own_name:
                yield f"{source.name}:{node.lineno}: monkeypatch changes our own code"


def functions_fit_a_screen(source: SourceFile) -> Iterator[str]:
    """A signature counts as one line, because the formatter may give each parameter its own."""
    for node in source.nodes(ast.FunctionDef, ast.AsyncFunctionDef):
        signature_end = node.returns.end_lineno if node.returns else node.body[0].lineno - 1
        lines = node.end_lineno - signature_end + 1
        if lines > FUNCTION_LINES_MAX:
            yield f"{source.name}:{node.lineno}: {node.name} has {lines} lines, at most {FUNCTION_LINES_MAX}"


def packages_have_a_docstring(source: SourceFile) -> Iterator[str]:
    """Each package's ``__init__`` has a paragraph on what the package owns and what must never happen in it."""
    if not source.is_in(*PRODUCT) or not source.name.endswith("/__init__.py"):
        return
    docstring = ast.get_docstring(source.tree) or ""
    if len(docstring) < PACKAGE_DOCSTRING_CHARS_MIN:
        yield f"{source.name}: the docstring has {len(docstring)} characters, at least {PACKAGE_DOCSTRING_CHARS_MIN}"


def limits_name_their_unit(source: SourceFile) -> Iterator[str]:
    """A limit's name contains a unit (BYTES, MS, S) or the plural of the things that it counts."""
    if source.name != "raftfs/limits.py":
        return
    for node in source.tree.body:
        if isinstance(node, ast.Assign):
            yield f"{source.name}:{node.lineno}: a limit is declared Final"
        if isinstance(node, ast.AnnAssign) and isinstance(node.target, ast.Name):
            words = node.target.id.split("_")
            has_unit = any(word in ("BYTES", "MS", "S") or (word.endswith("S") and len(word) > 3) for word in words)
            if not has_unit:
                yield f"{source.name}:{node.lineno}: {node.target.id} names no unit"


def no_test_module_is_imported(source: SourceFile) -> Iterator[str]:
    """Changing or deleting a test must not break the tests in other files."""
    for node in source.nodes(ast.Import, ast.ImportFrom) if source.is_in("tests", "bench") else ():
        if any(module.startswith("tests.") and ".test_" in module for module in _imported_modules(node)):
            yield f"{source.name}:{_line(node)}: imports a test module; move the shared code to a support module"


TESTS_WITHOUT_A_PACKAGE = (
    "deploy/",
    "docs/",
    "helm/",
    "interfaces/mount/model_checking/",
    "kubernetes/",
    "repository/",
    "system/",
    "windows/",
)


def directories_of_tests_mirror_the_packages(source: SourceFile) -> Iterator[str]:
    """The directory of a test module is named after a package or a module (tests/README.md)."""
    path = source.name.removeprefix("tests/")
    directory, _, file = path.rpartition("/")
    if not source.is_in("tests") or not file.startswith("test_") or path.startswith(TESTS_WITHOUT_A_PACKAGE):
        return
    subject = directory if path.startswith("cli/") else f"raftfs/{directory}"
    if not (ROOT / subject / "__init__.py").exists() and not (ROOT / f"{subject}.py").exists():
        yield f"{source.name}: there is no {subject}; move the test to the directory of its package"


STATE_MACHINE = "raftfs/server/state/"

READ_ONLY = {
    "history/hold_effects",
    "undo/changes",
    "undo/decisions",
    "undo/lasting",
    "undo/listing",
    "undo/path_states",
    "undo/planning",
    "upkeep/checkpoint_pacing",
    "upkeep/reclamation",
    "upkeep/wal",
    "upkeep/write_back",
    "queries/export",
    "queries/listing",
    "queries/version_export",
    "storage/page_checksums",
    "storage/page_verifier",
    "storage/read_hooks",
    "files/quota_list",
    "lifecycle/candidates",
    "lifecycle/scan",
    "recovery/exports",
    "reads/chunks",
    "reads/connection",
    "reads/contents",
    "reads/entries",
    "reads/exports",
    "reads/paging",
    "reads/resident",
    "storage/page_sources",
}
READ_ONLY |= {"erasure/pack_wiping", "erasure/page_wiping", "erasure/remnants", "space_usage", "wiping"}
"""Modules of ``raftfs/server/state`` that are not involved in applying commands."""

EXEMPT_CONSTANTS = {
    "access/anonymous_writers": {"_FIRST_TOKEN"},  # never changes
    "access/access_policies": {"_FORMAT_6_COLUMNS", "_USERS_CACHED_MAX"},
    "access/sessions": {"_NAME_DIGITS"},  # never changes
    "access/share_endings": {"_DIRECTORIES_CACHED_MAX"},
    "storage/defragmentation": {"DEFRAGMENT_PRUNED_PERCENTS", "DEFRAGMENT_ROWS_MAX"},
    "queries/events": {"EVENTS_PAGE_MAX", "EVENTS_PAGE_BYTES"},
    "machine": {"STATE_HASH_ENTRIES", "STATE_HASHES_MAX", "STATE_TRANSACTION_BYTES", "STATE_TRANSACTION_ROWS"},
    "tables/version_changes": {"_BACKGROUND", "_EXPORT_EDITION"},  # the latter is only in the cursors of reads
    "storage/released_chunks": {"UNNEEDED_CHUNKS_MAX"},
    "tables/time_index": {"_MINUTE_MS"},  # never changes
    "files/snapshot_schedule": {"_DAY_S", "_LAST_DATE_S"},  # never change
    "object_lock/versions": {"_DAY_MS"},  # never changes
    "storage/database_view": {"STATE_READER_CACHE_BYTES", "_BACKFILL_ATTEMPTED_OFFSET", "_PREFETCH_BYTES"},
    "storage/scratch_view": {"STATE_READER_CACHE_BYTES"},
    "rehearsal": {"_ATTEMPTS_MAX", "_BLOCK_BYTES", "_MISSED_BLOCKS_MAX"},
    "table_scan": {"USAGE_ROWS_PER_READ"},
    "tables/name_prefetch": {"BATCH_MAX"},
    "tables/batch_insert": {"_ROWS_PER_INSERT"},
    "tables/namespace": {
        "GONE_INCOMPLETE",
        "PRUNED_INODE",
        "PRUNED_REVISION",
        "_JOINED_NAMES_MAX",
        "_PATH_DIGEST_BYTES",
    },
    # Results do not depend on packs.
    "storage/pack_writer": {"PACKED_BYTES_MIN", "PACK_BYTES_MAX", "UNREPAIRED_CONTENTS_MAX"},
    "storage/packs": {"_ALIGNMENT", "_LENGTH_BITS", "_OFFSET_BITS", "_FILES_OPEN_MAX", "_READ_BYTES", "NO_PACK"},
    "queries/changed_paths": {"PAGE_ENTRIES_DEFAULT"},
    "queries/key_history": {"PAGE_HISTORIES_MAX"},
    "queries/kept_paths": {"RENAME_CHECK_ROWS_MAX"},
    "files/version_id_source": {"_BUCKETS_CACHED_MAX"},
    "queries/path_history": {"PAGE_SCAN_ENTRIES_MAX", "_ROWS_PER_QUERY"},
    "queries/history_gaps": {"HISTORY_GAP_ROWS_MIN", "HISTORY_GAPS_MAX"},
    "tables/pieces": {"CHUNK_BYTES"},
    "queries/deleted_entries": {"PAGE_SCAN_ENTRIES_MAX"},
    "queries/gradual_deletion": {"UNDELETE_ROWS_MAX", "GRADUAL_DELETION_ROWS_MAX", "GRADUAL_DELETION_PAUSE_S"},
    "storage/repacking": {
        "REPACK_LOW_DEAD_PERCENTS",
        "REPACK_FULL_DEAD_PERCENTS",
        "_DEAD_PERCENTS_MIN",
        "REPACK_URGENT_PACK_PARTS",
        "REPACK_SCANNED_ROWS_MAX",
        "REPACK_FOUND_ROWS_MAX",
        "REPACK_PLANNED_ROWS_MAX",
        "REPACK_CORRUPT_ROUNDS",
        "PACKED_LENGTH_MAX",
    },
    "storage/schema": {
        "STATE_READER_CACHE_BYTES",
        "STATE_SPARE_BYTES",
        "STATE_STARTUP_PAGES",
        "STATE_WAL_BYTES",
        "STATE_WRITER_CACHE_BYTES",
        "ROOT_INODE",
        "INTEGER_MAX",
        "_APPLICATION_ID",
        "_BUSY_TIMEOUT_S",
        "_STATEMENT_CACHE_SIZE",
    },
    "tables/timelines": {"_ID_BYTES", "_ENDED_TERM"},  # the layout of its table
    "storage/wal_checksums": {"LOCAL_READ_FRAMES_MAX"},
    "bucket_history": {"EXPENDABLE_BATCH_VERSIONS_MAX", "EXPENDABLE_BATCH_NAMES_MAX", "PATH_BYTES_MAX"},
    "version_tables/pruned_histories": {"USAGE_BUCKETS_MAX"},
    "upkeep/wiper": {"STATE_CHECKPOINT_S"},
    "database_copies": {"_STEPS_PER_CHECK", "_CONTENT_BYTES_PER_CHECK"},
    "keys/deletion": {"LIGHT_KEY_COMPONENTS_MAX"},
    "files/tree": {"_DIRECTORIES_CACHED_MAX"},
    "writer_priority": {"_PAUSE_S_MAX", "_RUN_TIME_PER_PAUSE"},  # they pause only other threads
}
"""For each remaining module, the constants that affect only its reads, caches and file layout, but no result."""


def state_limits_come_from_the_format(source: SourceFile) -> Iterator[str]:
    """A number or pattern that affects the state machine's results must belong to a data format (``state/rules.py``).
    Otherwise, nodes of two releases with different values would diverge."""
    module = source.name.removesuffix(".py").removeprefix(STATE_MACHINE)
    if not source.name.startswith(STATE_MACHINE) or module in ("rules", *READ_ONLY):
        return
    found: list[tuple[int, str]] = []
    for node in source.nodes(ast.Attribute, ast.ImportFrom):
        if isinstance(node, ast.Attribute) and _root_name(node) == "limits":
            found.append((node.lineno, node.attr))
        if isinstance(node, ast.ImportFrom) and node.module == "raftfs.limits":
            found += [(node.lineno, name.name) for name in node.names]
    for statement in source.tree.body:
        if isinstance(statement, ast.Assign | ast.AnnAssign) and _is_number_or_pattern(statement.value):
            target = statement.targets[0] if isinstance(statement, ast.Assign) else statement.target
            found.append((statement.lineno, ast.unparse(target)))
    for line, name in found:
        if name not in EXEMPT_CONSTANTS.get(module, ()):
            yield f"{source.name}:{line}: {name} is asked of Meta.rules, or decides nothing and is listed here"


def _is_number_or_pattern(value: ast.expr | None) -> bool:
    parts = [] if value is None else list(ast.walk(value))
    if any(isinstance(part, ast.Attribute) and part.attr == "compile" for part in parts):
        return True
    numbers = (ast.Constant, ast.BinOp, ast.UnaryOp, ast.operator, ast.unaryop)
    return bool(parts) and all(
        isinstance(part, numbers) and isinstance(getattr(part, "value", 0), int | float) for part in parts
    )


CLIENTS = ("raftfs/client/", "raftfs/copying/", "raftfs/interfaces/", "cli/")
OLD_SERVER_ERRORS = {"NoSuchRoute", "UpgradeUnfinished"}


def clients_have_no_fallbacks_for_old_servers(source: SourceFile) -> Iterator[str]:
    """Servers are upgraded first. A handler that exists only for old servers may reword the error, but must raise."""
    if not source.name.startswith(CLIENTS):
        return
    for node in source.nodes(ast.Call, ast.ExceptHandler):
        if isinstance(node, ast.Call):
            is_fallback = _root_name(node.func) == "suppress" and _are_old_server_errors(node.args)
        else:
            caught = getattr(node.type, "elts", [node.type])
            is_fallback = _are_old_server_errors(caught) and not isinstance(node.body[-1], ast.Raise)
        if is_fallback:
            yield f"{source.name}:{node.lineno}: let the error of an older server reach the user"


def _are_old_server_errors(nodes: list[ast.expr | None]) -> bool:
    return all(node is not None and ast.unparse(node).removeprefix("errors.") in OLD_SERVER_ERRORS for node in nodes)


OLD_FORMAT_READERS = (STATE_MACHINE, "raftfs/server/upgrade/", "raftfs/server/offline/")


def only_stored_data_knows_old_formats(source: SourceFile) -> Iterator[str]:
    """Every format in which a node serves requests has these features, so a check elsewhere is a dead fallback."""
    if not source.is_in(*PRODUCT) or source.name.startswith(OLD_FORMAT_READERS) or "Since" not in source.text:
        return
    for node in source.nodes(ast.Attribute):
        assert isinstance(node, ast.Attribute)
        if _root_name(node) == "Since" and getattr(Since, node.attr) <= SERVED_FORMAT_MIN:
            yield f"{source.name}:{node.lineno}: every served format has {node.attr}"


def sessions_use_keepalive(source: SourceFile) -> Iterator[str]:
    """A NAT forgets an idle connection of aiohttp's own connector, which a session uses unless it is given another."""
    if not source.is_in(*PRODUCT) or "aiohttp" not in source.text:
        return
    for node in source.nodes(ast.Call):
        assert isinstance(node, ast.Call)
        called = ast.unparse(node.func).removeprefix("aiohttp.")
        has_connector = any(keyword.arg == "connector" for keyword in node.keywords)
        if called == "TCPConnector" or (called == "ClientSession" and not has_connector):
            yield f"{source.name}:{node.lineno}: use KeepaliveConnector"


RULES: tuple[Rule, ...] = (
    sessions_use_keepalive,
    one_module_owns_fsync,
    nothing_is_pickled,
    own_code_is_not_patched,
    functions_fit_a_screen,
    packages_have_a_docstring,
    limits_name_their_unit,
    no_test_module_is_imported,
    directories_of_tests_mirror_the_packages,
    clients_have_no_fallbacks_for_old_servers,
    only_stored_data_knows_old_formats,
    state_limits_come_from_the_format,
)


def _root_name(node: ast.expr) -> str | None:
    """Return ``a`` for the expression ``a.b.c``."""
    while isinstance(node, ast.Attribute):
        node = node.value
    return node.id if isinstance(node, ast.Name) else None


def _line(node: ast.AST) -> int:
    return getattr(node, "lineno", 0)


def _imported_modules(node: ast.AST) -> list[str]:
    if isinstance(node, ast.Import):
        return [name.name for name in node.names]
    if isinstance(node, ast.ImportFrom) and node.module and not node.level:
        return [node.module, *(f"{node.module}.{name.name}" for name in node.names)]
    return []


def _names_from_own_packages(nodes: list[ast.AST]) -> set[str]:
    names = set()
    for node in nodes:
        if isinstance(node, ast.Import | ast.ImportFrom):
            module = _imported_modules(node)
            if module and module[0].split(".")[0] in ("raftfs", "raftfs_cli"):
                names |= {(name.asname or name.name).split(".")[0] for name in node.names}
    return names


def _sources() -> Iterator[SourceFile]:
    """Yield one file at a time: the garbage collector would scan the syntax trees of all files repeatedly."""
    for folder in ALL_CODE:
        for path in sorted((ROOT / folder).rglob("*.py")):
            yield SourceFile(str(path.relative_to(ROOT)), path.read_text(encoding="utf-8"))


def test_work_tree_follows_every_rule() -> None:
    violations = [violation for source in _sources() for rule in RULES for violation in rule(source)]
    assert not violations, "\n" + "\n".join(violations)


def test_every_exempt_module_of_the_state_machine_exists() -> None:
    exempt = {"rules", *READ_ONLY, *EXEMPT_CONSTANTS}
    assert [module for module in exempt if not (ROOT / STATE_MACHINE / f"{module}.py").exists()] == []


def _function_of_length(lines: int) -> str:
    return "def f():\n" + "    pass\n" * (lines - 1)


def _handler(errors: str, body: str) -> str:
    return f"try:\n    send()\nexcept {errors}:\n    {body}\n"


VIOLATIONS = [
    (only_stored_data_knows_old_formats, "raftfs/server/api/x.py", "has_packs = format >= Since.PACKS\n"),
    (sessions_use_keepalive, "raftfs/x.py", "aiohttp.ClientSession()\n"),
    (sessions_use_keepalive, "cli/x.py", "aiohttp.ClientSession(connector=aiohttp.TCPConnector())\n"),
    (no_test_module_is_imported, "tests/x.py", "from tests.client.test_calls import write\n"),
    (no_test_module_is_imported, "tests/x.py", "from tests.client import test_calls\n"),
    (directories_of_tests_mirror_the_packages, "tests/s3/test_x.py", ""),
    (clients_have_no_fallbacks_for_old_servers, "cli/x.py", _handler("errors.NoSuchRoute", "send_otherwise()")),
    (clients_have_no_fallbacks_for_old_servers, "cli/x.py", "with suppress(UpgradeUnfinished):\n    send()\n"),
    (one_module_owns_fsync, "raftfs/server/chunks/store.py", "import os\nos.fsync(3)\n"),
    (one_module_owns_fsync, "cli/main.py", "import os\nsync = os.fdatasync\n"),
    (one_module_owns_fsync, "raftfs/server/state/machine.py", "from os import fsync as f\n"),
    (nothing_is_pickled, "raftfs/server/consensus/core/engine.py", "import pickle\n"),
    (nothing_is_pickled, "raftfs/client/core.py", "def f():\n    from pickle import loads\n"),
    (own_code_is_not_patched, "tests/x.py", "from unittest.mock import patch\n"),
    (own_code_is_not_patched, "tests/x.py", "from unittest import mock\n"),
    (
        own_code_is_not_patched,
        "tests/x.py",
        "def t(monkeypatch):\n    monkeypatch.setattr('raftfs.common.paths.split', None)\n",
    ),
    (
        own_code_is_not_patched,
        "tests/x.py",
        "from raftfs import paths\ndef t(monkeypatch):\n    monkeypatch.setattr(paths, 'split', None)\n",
    ),
    (functions_fit_a_screen, "raftfs/x.py", _function_of_length(FUNCTION_LINES_MAX + 1)),
    (packages_have_a_docstring, "raftfs/server/chunks/__init__.py", '"""Chunks."""\n'),
    (packages_have_a_docstring, "raftfs/server/chunks/__init__.py", ""),
    (limits_name_their_unit, "raftfs/limits.py", "WAIT_MAX: Final = 3\n"),
    (limits_name_their_unit, "raftfs/limits.py", "WAIT_S_MAX = 3\n"),
    (
        state_limits_come_from_the_format,
        "raftfs/server/state/files/tree.py",
        "def f(n):\n    return n > limits.X_MAX\n",
    ),
    (
        state_limits_come_from_the_format,
        "raftfs/server/state/files/tree.py",
        "from raftfs.limits import X_MAX\n",
    ),
    (
        state_limits_come_from_the_format,
        "raftfs/server/state/files/quotas.py",
        "from raftfs.limits import CHUNK_BYTES\n",
    ),
    (state_limits_come_from_the_format, "raftfs/server/state/a/b/rules.py", "from raftfs.limits import X_MAX\n"),
    (state_limits_come_from_the_format, "raftfs/server/state/files/tree.py", "_MOST: Final = 2**53 - 1\n"),
    (state_limits_come_from_the_format, "raftfs/server/state/files/tree.py", "_NAME = re.compile('[a-z]+')\n"),
]

VALID_EXAMPLES = [
    (only_stored_data_knows_old_formats, "raftfs/server/state/x.py", "has_packs = format >= Since.PACKS\n"),
    (sessions_use_keepalive, "raftfs/x.py", "aiohttp.ClientSession(connector=KeepaliveConnector())\n"),
    (no_test_module_is_imported, "tests/x.py", "from aiohttp.test_utils import RawTestServer\n"),
    (directories_of_tests_mirror_the_packages, "tests/interfaces/s3/test_x.py", ""),
    (clients_have_no_fallbacks_for_old_servers, "cli/x.py", _handler("NoSuchRoute", "raise UpgradeUnfinished('x')")),
    (clients_have_no_fallbacks_for_old_servers, "cli/x.py", _handler("(Forbidden, NoSuchRoute)", "pass")),
    (one_module_owns_fsync, "raftfs/common/disk/fsync.py", "import os\nos.fsync(3)\n"),
    (
        one_module_owns_fsync,
        "raftfs/server/chunks/store.py",
        "from raftfs.common.disk import fsync\nfsync.sync_data(3, 'x')\n",
    ),
    (nothing_is_pickled, "tests/client/test_pickle.py", "import pickle\n"),
    (own_code_is_not_patched, "tests/x.py", "def t(monkeypatch):\n    monkeypatch.setenv('RAFTFS_ENDPOINTS', 'x')\n"),
    (
        own_code_is_not_patched,
        "tests/x.py",
        "import os\ndef t(monkeypatch):\n    monkeypatch.setattr(os, 'fsync', None)\n",
    ),
    (functions_fit_a_screen, "raftfs/x.py", _function_of_length(FUNCTION_LINES_MAX)),
    (functions_fit_a_screen, "raftfs/x.py", "def f(\n    a,\n) -> None:\n" + "    pass\n" * (FUNCTION_LINES_MAX - 1)),
    (packages_have_a_docstring, "raftfs/server/chunks/__init__.py", f'"""{"story " * 40}"""\n'),
    (packages_have_a_docstring, "tests/server/chunks/__init__.py", ""),
    (limits_name_their_unit, "raftfs/limits.py", "WAIT_S_MAX: Final = 3.0\nUPLOADS_AT_ONCE_MAX: Final = 8\n"),
    (
        state_limits_come_from_the_format,
        "raftfs/server/state/tables/pieces.py",
        "from raftfs.limits import CHUNK_BYTES\n",
    ),
    (
        state_limits_come_from_the_format,
        "raftfs/server/state/files/tree.py",
        "_ALL = 'SELECT 1'\nPAIR = (1, 'a')\n",
    ),
    (state_limits_come_from_the_format, "raftfs/server/state/rules.py", "from raftfs.limits import X_MAX\n"),
    (state_limits_come_from_the_format, "raftfs/server/service/x.py", "from raftfs.limits import X_MAX\n"),
]


@pytest.mark.parametrize(("rule", "name", "text"), VIOLATIONS)
def test_rule_detects_a_planted_violation(rule: Rule, name: str, text: str) -> None:
    assert list(rule(SourceFile(name, text)))


@pytest.mark.parametrize(("rule", "name", "text"), VALID_EXAMPLES)
def test_rule_accepts_a_similar_valid_example(rule: Rule, name: str, text: str) -> None:
    assert not list(rule(SourceFile(name, text)))


def test_every_rule_has_a_violation_and_a_valid_example() -> None:
    assert {rule for rule, _, _ in VIOLATIONS} == set(RULES) == {rule for rule, _, _ in VALID_EXAMPLES}


def test_every_route_has_an_openapi_operation() -> None:
    known = {(found.route, found.method) for found in all_operations()}
    expected = {(name, method): route.path for name, route in ROUTES.items() for method in route.methods}
    missing = [f"{method} {path}" for (name, method), path in expected.items() if (name, method) not in known]
    assert not missing, (
        f"nobody says what {', '.join(missing)} does. Write above the handler: @operation('METHOD /v1/path', "
        "'What it does.', query=..., body=Model, responses={200: ResponseSpec('The result.', Model)}, raises=(...)). "
        "raftfs/server/api/protocol/operations.py explains it"
    )
