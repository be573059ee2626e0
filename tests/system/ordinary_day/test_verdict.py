"""The verdict of the ordinary day can fail, for each kind of incident."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.clusters import wait_until
from tests.system.ordinary_day.activities import LEASE, REPORT
from tests.system.ordinary_day.day import Kind, run_day
from tests.system.ordinary_day.installation import S3_KEY, Site, install


def spoil_the_day(site: Site) -> None:
    fs = site.fs
    wait_until("the lease", lambda: fs.exists("/schedule"))
    wait_until("an old version", lambda: fs.exists(REPORT) and fs.read(REPORT) == b"replaced")
    fs.history.delete(REPORT, min(version.revision for version in fs.history.list(REPORT).versions))
    fs.leases.release(LEASE)
    fs.admin.tokens.revoke(S3_KEY)
    site.cluster.kill(site.cluster.leader())


@pytest.mark.deep
def test_bad_day_has_every_kind_of_incident(tmp_path: Path) -> None:
    with install(tmp_path, minutes=1) as site, ThreadPoolExecutor(1) as pool:
        spoiled = pool.submit(spoil_the_day, site)
        incidents = run_day(site, 60)
        spoiled.result()
    assert {incident.kind for incident in incidents} == set(Kind)
    assert any("RaftfsNodeDown" in text for kind, text in incidents if kind is Kind.ALERT)
