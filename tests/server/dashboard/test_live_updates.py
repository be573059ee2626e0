"""What the dashboard shows follows the cluster without a reload."""

from pathlib import Path

import pytest

from raftfs.client import Client
from raftfs.models.lifecycle import LifecycleRule
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import choose_files, log_in, row, run_action, show_details, wait_for_events
from tests.support.clusters import NO_ELECTIONS, run_cluster

HEALTH_WHEN_DEGRADED = """
const isDegraded = document.querySelector("#state").textContent.includes("Degraded");
return isDegraded && document.querySelector("[aria-label=Health]").innerText;
"""


def test_folder_size_follows_changes_below_it(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/sizes/outer/inner/small", b"abc", parents=True)
    log_in(browser, cluster, "/sizes")
    wait_for_events(browser)
    show_details(browser, "outer")
    browser.find(f"{row('outer')} .size", "3 B")
    browser.find("#panel .quota", "1 file, 3 B")
    client.write("/sizes/outer/inner/large", bytes(2045))
    browser.find(f"{row('outer')} .size", "2 KiB")
    browser.find("#panel .quota", "2 files, 2 KiB")


@pytest.mark.deep
def test_details_follow_an_upload_and_a_new_share(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path
) -> None:
    client.mkdir("/inbox")
    (tmp_path / "letter").write_bytes(b"hello")
    log_in(browser, cluster, "/inbox")
    browser.click("#about")
    browser.find("#panel .quota", "0 files")
    choose_files(browser, tmp_path / "letter")
    browser.find("#panel .quota", "1 file, 5 B")
    run_action(browser, "letter", "Share")
    browser.click("dialog button", "Create link")
    browser.click("dialog button", "Done")
    browser.find("#panel .sharing", "anyone with the link")


@pytest.mark.deep
def test_table_follows_the_cluster_and_keeps_the_focus(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.mkdir("/logs")
    client.admin.lifecycle.set("/logs", [LifecycleRule(id="old", expire_s=1)])
    log_in(browser, cluster, "lifecycle")
    browser.find('[aria-label="Edit the rule old of /logs"]').send_keys("")
    client.write("/logs/a", b"abc")
    client.admin.lifecycle.set("/logs", [LifecycleRule(id="new", expire_s=1), LifecycleRule(id="old", expire_s=1)])
    browser.find(".table tr", "new")
    browser.find('[data-label="Last pass"]', "Deleted")
    assert browser.focused_label() == "Edit the rule old of /logs"


@pytest.mark.deep
def test_health_never_contradicts_the_header(browser: Browser) -> None:
    with run_cluster(**NO_ELECTIONS) as cluster:
        leader = cluster.leader()
        follower = next(name for name in cluster.nodes if name != leader)
        browser.open(f"{cluster.url_of(leader)}/#health")
        browser.find("#state", "Online")
        browser.find("[aria-label=Health]", "Checked by")
        cluster.kill(follower)
        health = browser.wait("the header's warning", lambda: browser.run(HEALTH_WHEN_DEGRADED))
        assert "Checking all members" in health or f"{follower}: does not respond" in health
        browser.find(".findings li", f"{follower}: does not respond")
        browser.open("about:blank")
