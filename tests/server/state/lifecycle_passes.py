"""Sets lifecycle rules, lets time pass and applies the rules."""

from typing import Any

from raftfs.server.state.commands import Code, Expire, MakeDirectory, Result, SetLifecycle
from raftfs.server.state.lifecycle.scan import scan_stored_rules
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.lifecycle_records import LifecycleRule, PassTotals
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.driver import Driver

HOUR_MS = 3_600_000
DAY_S = 86_400


def set_rule(driver: Driver, path: str = "/logs", **fields: Any) -> int:
    driver.do(MakeDirectory(path, parents=True, exist_ok=True))
    assert driver.do(SetLifecycle(path, [LifecycleRule("r", **fields)])).code is Code.OK
    return version_of(driver, path)


def version_of(driver: Driver, path: str = "/logs") -> int:
    return driver.reader.run_query(lifecycle_version, path)


def write(driver: Driver, *paths: str, **options: Any) -> None:
    for path in paths:
        driver.put(path, path.encode(), parents=True, **options)


def wait(driver: Driver, seconds: float, path: str = "/logs") -> None:
    """Let time pass as on a running cluster, where a pass ends at least every hour."""
    end_ms = driver.now_ms + int(seconds * 1000)
    while driver.now_ms < end_ms:
        driver.now_ms = min(end_ms, driver.now_ms + HOUR_MS)
        driver.do(Expire(path, version_of(driver, path), totals=PassTotals()))


def run_pass(driver: Driver, path: str = "/logs") -> list[Result]:
    results, after = list[Result](), ""
    while after is not None:
        page = driver.reader.run_query(scan_stored_rules, path, after, driver.now_ms)
        files, histories, after = page.files, page.histories, page.next
        while files or histories:
            results.append(driver.do(Expire(path, version_of(driver, path), files[:200], histories[:200])))
            assert results[-1].code is Code.OK
            files, histories = files[200:], histories[results[-1].pruned :]
    check_tables(driver.reader)
    return results
