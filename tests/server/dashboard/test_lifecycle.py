"""Lifecycle rules in the dashboard: the view of all rules, a folder's details, and the preview."""

import asyncio
import time
from itertools import batched
from pathlib import Path

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import AsyncClient, Client
from raftfs.models.lifecycle import LifecycleRule
from raftfs.server.state import lifecycle_records
from raftfs.server.state.commands import Envelope, SetLifecycle, encode
from raftfs.server.state.lifecycle.scan import LIFECYCLE_PAGE_FILES_MAX
from raftfs.testing import LocalCluster
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import axe_violations, log_in
from tests.server.dashboard.layout_checks import OVERFLOW_PIXELS
from tests.support.clusters import wait_until

DAY_S = 86_400


def test_rule_is_previewed_before_it_deletes_files(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    odd = "/odd <b> #1%"
    for name in ("logs/a", "logs/b", "other"):
        client.write(f"{odd}/{name}", bytes(1024), parents=True)
    due = [LifecycleRule(id="all", expire_s=1)]
    log_in(browser, cluster, "lifecycle")
    browser.click(".invite button", "Add a rule")
    browser.press(Keys.CONTROL + "a")
    browser.press(odd, Keys.ENTER)
    browser.find("dialog h2", f"Lifecycle rule for {odd}")
    browser.press("logs", Keys.TAB, "logs/", Keys.ENTER)
    browser.find("dialog .problem", "Enter an age")
    browser.press(Keys.TAB, "1d")
    browser.find(".rule-preview", "would delete nothing now.")
    wait_until("the files are a second old", lambda: client.admin.lifecycle.preview(odd, due).files == 3)
    browser.run("""
        const age = document.querySelector("dialog .amount input");
        age.value = "1s";
        age.dispatchEvent(new Event("input", {bubbles: true}));
        age.form.requestSubmit();
    """)  # saves before the preview can appear
    browser.find("dialog .problem", "Check the preview")
    browser.find(".rule-preview", "would delete 2 files (2 KiB) now.")
    assert browser.texts(".rule-preview li") == [f"{odd}/logs/a", f"{odd}/logs/b"]
    assert client.admin.lifecycle.show(odd).rules == []
    assert axe_violations(browser) == []
    browser.click("dialog button", "Save")
    browser.find(".table tr", "Delete after 1 second.")
    browser.wait_gone("dialog[open]")
    wait_until("the first pass", lambda: client.admin.lifecycle.show(odd).last_pass)
    assert [entry.name for entry in client.list(odd)] == ["other"]
    log_in(browser, cluster, "lifecycle")
    browser.find(".table td", "Deleted ")
    for dark, phone in ((True, True), (False, False)):
        browser.emulate(dark=dark, phone=phone)
        assert axe_violations(browser) == []
        assert browser.run(OVERFLOW_PIXELS) == 0
    browser.click(f'[aria-label="Remove the rule logs of {odd}"]')
    browser.click("dialog button", "Remove")
    browser.find(".invite", "No lifecycle rules yet")


@pytest.mark.deep
def test_editing_a_rule_keeps_all_else(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.mkdir("/site")
    tagged = LifecycleRule(id="tagged", tags={"a": "b"}, expire_s=5400, noncurrent_keep=2, s3_form="Filter")
    client.admin.lifecycle.set("/site", [tagged])
    log_in(browser, cluster, "/site")
    browser.click("#about")
    browser.find("#panel .rule", "Delete after 90 minutes.")
    browser.click("#panel .rule button", "Edit")
    browser.find("dialog p", "Files tagged a=b. Delete old versions, except the newest 2.")
    client.admin.lifecycle.set("/site", [added := LifecycleRule(id="added", expire_s=DAY_S), tagged])
    browser.press(Keys.TAB * 3, "90d", Keys.ENTER)
    browser.find("dialog .problem", "history_age_s")
    browser.press(Keys.BACKSPACE * 2, "d", Keys.ENTER)
    browser.find("#panel .rule", "Delete old versions after 9 days")
    browser.wait_gone("dialog[open]")
    assert client.admin.lifecycle.show("/site").rules == [added, tagged.model_copy(update={"noncurrent_s": 9 * DAY_S})]
    client.admin.lifecycle.set("/site", [tagged])
    browser.click('[aria-label="Remove the rule tagged of /site"]')
    browser.click("dialog button", "Remove")
    browser.find("dialog .problem", "changed or removed this rule meanwhile")
    browser.click("dialog button", "Cancel")
    browser.click("#logout")
    log_in(browser, cluster, "lifecycle", client.admin.tokens.create("reader", ["reader:/site"]))
    browser.find(".table tr", "tagged")
    assert browser.find_all(".table button") == []
    browser.click("#logout")
    client.admin.lifecycle.set("/site", [])


@pytest.mark.deep
async def test_overdue_pass_and_paused_rules_are_shown(browser: Browser, tmp_path: Path) -> None:
    async with InProcessCluster(tmp_path, nodes=1) as idle:  # its leader runs no passes
        command = SetLifecycle("/", [lifecycle_records.LifecycleRule("r", expire_s=1000)])
        await idle.nodes["n1"].consensus.propose(
            encode(Envelope(command, int(time.time() - 1800) * 1000)), timeout_s=60
        )
        await asyncio.to_thread(browser.open, f"{idle.urls[0]}/#lifecycle")
        await asyncio.to_thread(browser.find, ".table .warn", "Files may be overdue by ")
        await asyncio.to_thread(browser.open, "about:blank")
        async with AsyncClient(idle.urls[0]) as client:
            await client.admin.lifecycle.pause("/")
        await asyncio.to_thread(browser.open, f"{idle.urls[0]}/#lifecycle")
        await asyncio.to_thread(browser.find, ".table .warn", "Paused until ")
        await asyncio.to_thread(browser.open, "about:blank")


@pytest.mark.deep
def test_preview_lists_every_path(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    paths = [f"/previewed/{number:04}" for number in range(LIFECYCLE_PAGE_FILES_MAX + 7)]
    client.write(paths[0], b"old", parents=True)
    for batch in batched(paths, 500, strict=False):
        with client.transaction() as txn:
            for path in batch:
                txn.write(path, b"x")
    due = [LifecycleRule(id="all", expire_s=1)]
    wait_until("the files are old", lambda: client.admin.lifecycle.preview("/previewed", due).files == len(paths))
    log_in(browser, cluster, "lifecycle")
    browser.click("main button.main", "New rule")
    browser.press(Keys.CONTROL + "a")
    browser.press("/previewed", Keys.ENTER)
    browser.find("dialog h2", "Lifecycle rule for /previewed")
    browser.press("all", Keys.TAB, "1", Keys.TAB, "1s", Keys.TAB, "1s")
    browser.find(".rule-preview", "would delete 7 files")
    assert browser.texts(".rule-preview li") == paths[-7:]

    browser.find('dialog [placeholder="all files"]').send_keys(Keys.BACKSPACE)
    browser.find(".rule-preview", "1 to 200 of 1,008")
    listed = browser.texts(".rule-preview li")
    while browser.find(".rule-preview button", "Next").is_enabled():
        browser.click(".rule-preview button", "Next")
        listed += browser.texts(".rule-preview li")
    assert sorted(listed) == sorted([*paths, f"{paths[0]} (old versions)"])
    browser.click("dialog button", "Cancel")
