"""The Administration section: who sees it, and the pages that monitor and operate a cluster."""

import asyncio
import json
import os
import re
import socket
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import AsyncClient, Client, connect
from raftfs.copying import backup
from raftfs.testing import LocalCluster
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import fill, log_in, submit
from tests.support.clusters import FAST_HOUSEKEEPING, NO_ELECTIONS
from tests.support.http_requests import send

DAY_S = 86_400


@pytest.fixture(scope="module")
def cluster(shared_browser: Browser) -> Iterator[LocalCluster]:
    """Four nodes, so that one can be drained. Locks cannot be undone, so other modules could not share it."""
    with LocalCluster(nodes=4, auth=True, **FAST_HOUSEKEEPING, **NO_ELECTIONS) as cluster:
        yield cluster


def test_history_is_shortened_only_after_a_warning(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    log_in(browser, cluster, "history-settings")
    browser.find(".figures", "30 days")
    browser.click("main button", "Change settings")
    fill(browser, "Keep old versions", "2mo")
    client.admin.cluster.set_settings({"history_versions": 50})  # the open form must not undo this
    submit(browser, "Save")
    browser.find(".figures", "60 days")
    browser.click("main button", "Change settings")
    fill(browser, "Keep old versions", "1w")
    submit(browser, "Save", "kept for 7 days instead of 60 days")
    assert client.admin.cluster.settings().history_age_s == 60 * DAY_S
    submit(browser, "Shorten history")
    settings = client.admin.cluster.settings()
    assert (settings.history_age_s, settings.history_versions) == (7 * DAY_S, 50)


@pytest.mark.deep
def test_snapshots_are_scheduled_and_locked(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.snapshots.create("audit")
    log_in(browser, cluster, "snapshots")
    browser.click('[aria-label="Lock audit"]')
    fill(browser, "Locked for", "3d")
    submit(browser, "Next", "Nobody can delete this snapshot for 3 days")
    browser.find("dialog .warn", "Without the lock, it is kept until you delete it")
    assert [one.locked for one in client.snapshots.list()] == [False]
    submit(browser, "Lock snapshot")
    browser.find('.table tr:not(:has([aria-label^="Delete"]))', "Manual, locked")

    browser.click("main button", "Change schedule")
    fill(browser, "Create a snapshot every", "24h")
    browser.click("dialog[open] [type=checkbox]")
    submit(browser, "Save", "Nobody can delete a scheduled snapshot for 14 days")
    submit(browser, "Save and lock")
    browser.find(".figures", "1 day")
    browser.wait("a snapshot", lambda: [one for one in client.snapshots.list() if one.scheduled and one.locked])


@pytest.mark.deep
def test_directory_administrator_manages_only_its_own_locks(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    odd = "/team/<b> #1%"
    for path in (odd, "/other"):
        client.mkdir(path, parents=True)
    client.admin.retention.enable("/other")
    log_in(browser, cluster)
    browser.click("#logout")
    browser.find("#token")
    log_in(browser, cluster, "object-lock", client.admin.tokens.create("lead", ["admin:/team"]))
    offered = set(browser.texts("#admin-views a"))
    assert {"Object lock", "Quotas", "Lifecycle", "Tokens"} <= offered
    assert not {"Health", "Capacity", "Replication", "Backups", "History settings"} & offered
    browser.find(".invite", "No folder has object lock")
    browser.click("main button", "Enable for a folder")
    browser.find('dialog[open] [aria-label="Folder"]').send_keys(Keys.CONTROL, "a", Keys.NULL, odd)
    submit(browser, "Next", f"Object lock for {odd}")
    fill(browser, "Default retention", "Compliance")
    submit(browser, "Save", "Nobody can permanently delete a new version for 30 days")
    assert client.admin.retention.show(odd) is None
    submit(browser, "Enable object lock")
    browser.find(".table tr", "Compliance for 30 days")
    browser.click(".table button", "Edit")
    fill(browser, "Default retention", "None")
    submit(browser, "Save")
    assert [(one.path, one.mode) for one in client.admin.retention.show_all()] == [("/other", None), (odd, None)]

    browser.click("#logout")
    browser.find("#token")
    log_in(browser, cluster, "health", client.admin.tokens.create("user", ["writer:/"]))
    browser.find("#views a[aria-current]", "Files")
    assert "Administration" not in browser.texts("#views a")
    browser.click("#logout")
    browser.find("#token")


@pytest.mark.deep
def test_age_of_the_last_backup_is_shown(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    async def create_backup() -> None:
        async with AsyncClient(cluster.url, token=token) as reader:
            await backup.create(reader, tmp_path / "nightly", secrets=False)

    token = client.admin.tokens.create("backups", ["reader:/"])
    old = {"destination": "<b>tape", "revision": 1, "files": 1, "bytes": 1, "duration_ms": 3500 * DAY_S}
    log_in(browser, cluster, "backups")
    browser.find(".invite", "No backup has been reported")
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    assert send(cluster.url, "POST", "/v1/backups", body=json.dumps(old).encode(), headers=headers).status == 204
    browser.find(".figures .warn", "3 days ago")
    asyncio.run(create_backup())
    browser.find(".table tr:first-child", f"{socket.gethostname()}: {tmp_path / 'nightly'}")
    browser.find(".table tr:last-child", "<b>tape")
    assert not browser.find_all(".figures .warn")


@pytest.mark.deep
def test_last_use_of_a_token_is_shown(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    def last_use() -> list[str]:
        log_in(browser, cluster, "tokens")
        browser.find('[aria-label="Revoke job"]')
        return browser.texts('tr:has([aria-label="Revoke job"]) [data-label="Last used"]')

    with connect(cluster.url, token=client.admin.tokens.create("job", ["reader:/"])) as job:
        assert last_use() == ["no use recorded"]
        job.exists("/large")
    browser.wait("the use", lambda: re.search("now|ago", last_use()[0]))
    browser.click(".table th a", "job")
    browser.find("#admin-views a[aria-current]", "Changes")


def test_capacity_shows_what_uses_the_disks(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/replaced", os.urandom(3 * 1024**2), ack="all")
    client.write("/replaced", b"")
    log_in(browser, cluster, "capacity")
    browser.find('[aria-label="Disk usage"] tr', "History and trash 3 MiB 3 MiB 3 MiB 3 MiB")
    browser.find('[aria-label="Disk usage"] tr', "Unfinished uploads 0 B")


@pytest.mark.deep
def test_member_is_drained_and_put_back(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/large", bytes(1024**2))
    log_in(browser, cluster, "capacity")
    browser.click('[aria-label="Drain n4"]:enabled')
    browser.find("dialog .warn", "The replication factor changes from all members to 3")
    submit(browser, "Drain")
    browser.find('tr:has([aria-label="Stop draining n4"])', "Drained, can be removed")
    browser.wait("all members", lambda: all(member.lag == 0 for member in client.admin.cluster.status().members))
    browser.click('[aria-label="Drain n3"]:enabled')
    browser.find("dialog h2", "Cannot drain n3")
    submit(browser, "Close")
    browser.click('[aria-label="Stop draining n4"]:enabled')
    submit(browser, "Stop draining")
    browser.find('tr:has([aria-label="Drain n4"])', "Active")


@pytest.mark.deep
def test_witness_is_shown_with_its_space(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    name = min({*cluster.nodes} - {cluster.leader()})
    client.admin.cluster.place(copies=3, witness=name)
    log_in(browser, cluster, "capacity")
    browser.find('[aria-label="Witness"] .figures', "Space for an outage")
    browser.click("#admin-views a", "Cluster")
    browser.find(f'#members [data-id="{name}"] .role', "witness")
    client.admin.cluster.place(copies=0, witness="")


@pytest.mark.deep
def test_leadership_is_transferred(browser: Browser, cluster: LocalCluster) -> None:
    before = cluster.leader()
    log_in(browser, cluster, "cluster")
    browser.click("main button:enabled", "Transfer leadership")
    fill(browser, "New leader", Keys.END)
    chosen = browser.find("dialog select").get_attribute("value")
    assert chosen != before
    submit(browser, "Transfer")
    browser.find(f'#members [data-id="{chosen}"] .role.leader')


def test_health_lists_the_findings_of_the_doctor(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster, "health")
    browser.find(".findings li", "a cluster of 4 voters tolerates no more failures than a cluster of 3")
    browser.find(".findings li", "Fix: add or remove a member")


@pytest.mark.deep
def test_pages_explain_a_lost_quorum_and_recover(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster, "health")
    for name in ("n3", "n4"):
        cluster.kill(name)
    browser.click("main button", "Check again")
    browser.find(".findings li:has(.bad)", "no quorum: only")
    browser.find(".findings li", f"n4: does not respond at {cluster.url_of('n4')}: Connection refused")
    browser.click("#admin-views a", "Capacity")
    browser.find('tr:has([aria-label="Drain n4"]:disabled)', "Unreachable")
    browser.click("#admin-views a", "History settings")
    browser.find(".live .problem", "Could not load this page")
    for name in ("n3", "n4"):
        cluster.start(name, wait=False)
    browser.find(".figures", "Old versions per file")


@pytest.mark.deep
async def test_standby_lists_the_files_that_are_not_replicated(browser: Browser, tmp_path: Path) -> None:
    marker = {"source": "primary", "paths": ["/"], "revision": 7}
    change = {"if_match": 0, "marker": marker, "failures": [{"path": "/<b>lost", "reason": "no intact replica"}]}
    async with InProcessCluster(tmp_path, nodes=1) as standby, aiohttp.ClientSession() as http:
        await http.post(f"{standby.urls[0]}/v1/transactions", json={"do": [], "marker": change}, raise_for_status=True)
        await asyncio.to_thread(browser.open, f"{standby.urls[0]}/#replication")
        await asyncio.to_thread(browser.find, "#marker", "from primary, up to revision 7")
        await asyncio.to_thread(browser.find, ".table tr", "/<b>lost 1 no intact replica")
        await asyncio.to_thread(browser.open, "about:blank")
