"""Buckets, the properties of objects and new S3 keys in the dashboard, compared with what an S3 client sees."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs import AsyncClient, CorsRule, HistoryPolicy, PublicAccessBlock
from raftfs.client import Client
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import (
    axe_violations,
    fill,
    log_in,
    log_out,
    row,
    s3_client,
    show_details,
    submit,
    wait_for_events,
)
from tests.server.dashboard.layout_checks import OVERFLOWING, TOO_SMALL_TARGETS
from tests.support.clusters import run_cluster, wait_until
from tests.support.expendable_history import prune_expendable_history
from tests.support.http_requests import send

DAY_S = 86_400
SETTING = ".bucket-settings li"
PROPERTIES = """
return Object.fromEntries([...document.querySelectorAll('.object-details dt')]
  .map(name => [name.innerText, name.nextSibling.innerText]));
"""


@pytest.fixture(scope="module")
def cluster(shared_browser: Browser) -> Iterator[LocalCluster]:
    with run_cluster(nodes=1, auth=True, s3=True) as cluster, cluster.client() as client:
        wait_until("the newest data format", lambda: client.admin.cluster.status().format == FORMAT_VERSION)
        yield cluster


@pytest.fixture(scope="module")
def s3(cluster: LocalCluster) -> Iterator[Any]:
    names = ("AWS_ENDPOINT_URL", "AWS_REGION", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
    client = s3_client(*(cluster.s3_environment[name] for name in names))
    yield client
    client.close()


def press(browser: Browser, label: str) -> None:
    browser.run("document.getElementById('notices').replaceChildren()")  # they would cover buttons until they expire
    browser.click(f'main button[aria-label="{label}"]')
    browser.find("dialog[open]")


def toggle(browser: Browser, label: str) -> None:
    browser.click("dialog[open] .checkbox", label)


def offered(browser: Browser) -> list[str]:
    browser.find(SETTING)
    return [one.get_attribute("aria-label") or one.text for one in browser.find_all(".view:not([hidden]) button")]


def create_s3_key(browser: Browser) -> None:
    browser.click("main button.main", "New token")
    fill(browser, "Name", "app")
    fill(browser, "Type", "S3 key")
    browser.click("dialog[open] button.main", "Create")


def test_bucket_is_created_configured_and_deleted(
    browser: Browser, cluster: LocalCluster, client: Client, s3: Any
) -> None:
    log_in(browser, cluster, "buckets")
    browser.click("main button", "New bucket")
    browser.press("site", Keys.TAB, Keys.SPACE, Keys.ENTER)
    browser.find(".table tr", "Enabled Unlimited Not by share or policy")
    assert s3.get_bucket_versioning(Bucket="site")["Status"] == "Enabled"
    for body in (b"old", b"new"):
        s3.put_object(Bucket="site", Key="page", Body=body)
    browser.click(".table a", "site")

    press(browser, "Edit: History policy")
    fill(browser, "Old versions per file", "5")
    submit(browser, "Save", "from “Unlimited” to “5 versions”")
    assert client.buckets.show("site").history_policy == HistoryPolicy()
    submit(browser, "Shorten history")
    assert client.buckets.show("site").history_policy == HistoryPolicy(versions=5)

    press(browser, "Edit: CORS")
    browser.click("dialog button", "Add rule")
    browser.press("https://a.example, https://b.example")
    toggle(browser, "PUT")
    submit(browser, "Save")
    [rule] = s3.get_bucket_cors(Bucket="site")["CORSRules"]
    assert rule["AllowedOrigins"] == ["https://a.example", "https://b.example"]
    assert rule["AllowedMethods"] == ["GET", "HEAD", "PUT"]

    press(browser, "Make public: Public access")
    submit(browser, "Make public")
    assert send(cluster.url, "GET", "/v1/files/site/page").status == 200
    press(browser, "Make private: Public access")
    submit(browser, "Make private")
    assert send(cluster.url, "GET", "/v1/files/site/page").status == 401

    browser.click("main button", "Delete bucket")
    browser.find("dialog[open]", "1 file and 1 kept version")
    browser.press("other", Keys.ENTER)
    browser.find("dialog .problem", "enter its name")
    fill(browser, "to confirm", "site")
    submit(browser, "Delete everything")
    browser.find("main button", "New bucket")
    assert browser.run("return location.hash") == "#buckets"
    assert not client.exists("/site")


@pytest.mark.deep
def test_edits_keep_what_someone_else_changed_meanwhile(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.buckets.create("team", versioning="Enabled")
    client.admin.history_policies.set("/team", HistoryPolicy(age_s=DAY_S, versions=3))
    client.write("/team/plan", b"123")
    client.write("/team/plan", b"45")
    log_in(browser, cluster, "buckets/team")

    press(browser, "Edit: Public access block")
    client.buckets.set("team", tags={"a": "b"}, public_access_block=PublicAccessBlock(block_public_policy=True))
    toggle(browser, "IgnorePublicAcls")
    submit(browser, "Save")

    press(browser, "Edit: History policy")
    client.admin.history_policies.set("/team", HistoryPolicy(age_s=90 * DAY_S, versions=3))
    fill(browser, "Old versions per file", "7")
    submit(browser, "Save")

    press(browser, "Edit: Quota")
    client.admin.quotas.set("/team", bytes_max=1000)
    fill(browser, "number of files", "10")
    submit(browser, "Save")
    browser.find(SETTING, "2 of 10 files and 5 B of 1,000 B used, including kept versions")

    press(browser, "Edit: CORS")
    theirs = [CorsRule(origins=["https://theirs.example"], methods=["GET"])]
    client.buckets.set("team", cors=theirs)
    browser.click("dialog button", "Add rule")
    browser.press("https://mine", Keys.ENTER)
    browser.find("dialog .problem", "Someone else has changed the CORS rules")
    browser.press(Keys.ESCAPE)

    bucket = client.buckets.show("team")
    assert bucket.public_access_block == PublicAccessBlock(ignore_public_acls=True, block_public_policy=True)
    assert bucket.history_policy == HistoryPolicy(age_s=90 * DAY_S, versions=7)
    assert (bucket.quota.files_max, bucket.quota.bytes_max) == (10, 1000)
    assert (bucket.tags, bucket.cors) == ({"a": "b"}, theirs)


@pytest.mark.deep
def test_history_size_is_shown_and_expendable_history_is_turned_off(
    browser: Browser, cluster: LocalCluster, client: Client, s3: Any
) -> None:
    s3.create_bucket(Bucket="metrics")
    for body in (bytes(123), b""):
        s3.put_object(Bucket="metrics", Key="block", Body=body)
    log_in(browser, cluster, "buckets")
    browser.find(".table tr", "123 B Off Expendable No")
    browser.click(".table a", "metrics")
    press(browser, "Turn off: Expendable history")
    submit(browser, "Turn off")
    browser.find(SETTING, "even if they fill the disks")
    assert client.buckets.show("metrics").expendable_history is False
    client.buckets.delete("metrics", force=True)


def test_only_permitted_actions_are_offered(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for name in ("read", "write", "hidden"):
        client.buckets.create(name)
    log_in(browser, cluster, "buckets")
    log_out(browser)
    log_in(browser, cluster, "buckets", client.admin.tokens.create("scoped", ["reader:/read", "writer:/write"]))
    try:
        browser.find(".live .table")
        assert browser.texts(".live tbody th") == ["read", "write"]
        assert browser.texts(".live button") == []
        browser.click(".live .table a", "read")
        assert offered(browser) == []
        browser.click(".live a", "All buckets")
        browser.click(".live .table a", "write")
        assert offered(browser) == [
            "Delete bucket",
            "Enable: Versioning",
            "Turn off: Expendable history",
            "Make public: Public access",
            "Edit: Public access block",
            "Edit: CORS",
        ]
    finally:
        log_out(browser)


def test_details_show_what_s3_clients_see(browser: Browser, cluster: LocalCluster, client: Client, s3: Any) -> None:
    client.buckets.create("media", versioning="Enabled", tags={"team": "web"})
    first = s3.put_object(Bucket="media", Key="logo", Body=b"old")
    second = s3.put_object(
        Bucket="media",
        Key="logo",
        Body=b"new",
        ContentType="image/x-logo",
        CacheControl="no-cache",
        Metadata={"note": "<b>50% & more</b>"},
        Tagging="stage=in+review&a%2Fb=",
        ACL="public-read",
    )
    client.write("/media/plain", b"not through S3")
    client.set_metadata("/media/plain", {"Größe": "groß"})
    log_in(browser, cluster, "/media")
    browser.click("#about")
    browser.find(".object-details a", "Bucket settings")
    assert browser.run(PROPERTIES) == {
        "Public": "Not the folder, but files in it, through the ACL public-read of /media/logo"
    }

    show_details(browser, "logo")
    browser.find(".object-details", "image/x-logo")
    assert browser.run(PROPERTIES) == {
        "Content type": "image/x-logo",
        "S3 ETag": second["ETag"].strip('"'),
        "Version ID": second["VersionId"],
        "Public": "Yes, with the ACL public-read",
        "Metadata": "note: <b>50% & more</b>",
        "HTTP headers": "Cache-Control: no-cache",
        "Tags": "stage: in review\na/b: ",
    }
    assert browser.texts("#panel .version-id code") == [second["VersionId"], first["VersionId"]]

    client.buckets.set("media", public_access_block=PublicAccessBlock(ignore_public_acls=True))
    show_details(browser, "plain")
    browser.find(".object-details", "Größe: groß")
    shown = browser.run(PROPERTIES)
    plain = s3.head_object(Bucket="media", Key="plain")
    assert (f'"{shown["S3 ETag"]}"', shown["Version ID"], shown["Public"]) == (plain["ETag"], plain["VersionId"], "No")
    show_details(browser, "logo")
    browser.find(".object-details", "No: its ACL public-read is ignored")


def test_new_s3_key_comes_with_all_that_a_client_needs(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/keyed/file", b"data", parents=True)
    log_in(browser, cluster, "tokens")
    create_s3_key(browser)
    fields = ("#s3-endpoint", "#s3-region", "#key-id", "#secret")
    s3 = s3_client(*(browser.find(field).get_attribute("value") or "" for field in fields))
    assert s3.get_object(Bucket="keyed", Key="file")["Body"].read() == b"data"
    s3.close()


def test_editor_keeps_the_file_identity_and_folders_show_their_last_change(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.mkdir("/notes/inner", parents=True)
    client.set_metadata("/notes/inner", {"mtime": "1000000000"})
    before = client.write("/notes/todo.txt", b"one")
    log_in(browser, cluster, "/notes")
    wait_for_events(browser)

    def shown_ms() -> Any:
        browser.find(f"{row('inner')} time")
        return browser.run(f"return Date.parse(document.querySelector('{row('inner')} time').dateTime)")

    assert shown_ms() == 10**12
    client.write("/notes/inner/new", b"")
    changed_ms = client.stat("/notes/inner").names_changed_ms
    browser.wait("the time of the event", lambda: shown_ms() == changed_ms)
    log_in(browser, cluster, "/notes")
    assert shown_ms() == changed_ms

    browser.click(f"{row('todo.txt')} .name a")
    browser.click("#viewer button", "Edit")
    browser.find("textarea.editor").send_keys(" two", Keys.CONTROL, "s")
    browser.find(".notice", "Saved todo.txt")
    after = client.stat("/notes/todo.txt")
    assert (after.size, after.file_id) == (7, before.file_id)


@pytest.mark.deep
def test_object_lock_needs_a_confirmation_and_prevents_suspending(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    log_in(browser, cluster, "buckets")
    browser.click("main button", "New bucket")
    browser.press("vault")
    toggle(browser, "Object lock")
    submit(browser, "Create", "Neither object lock nor versioning can be disabled")
    assert not client.exists("/vault")
    submit(browser, "Enable object lock")
    assert client.buckets.show("vault").object_lock is not None

    client.buckets.create("ledger", versioning="Enabled")
    log_in(browser, cluster, "buckets/ledger")
    press(browser, "Suspend: Versioning")
    submit(browser, "Suspend versioning")
    assert client.buckets.show("ledger").versioning == "Suspended"
    press(browser, "Enable: Object lock")
    submit(browser, "Save", "It also enables the bucket's versioning")
    submit(browser, "Enable object lock")
    browser.find(SETTING, "It cannot be suspended")

    press(browser, "Edit: Object lock")
    client.admin.retention.enable("/ledger", mode="governance", days=3)
    browser.click("dialog[open] button.main", "Save")
    browser.find("dialog .problem", "Someone else has changed the object lock settings")
    assert client.buckets.show("ledger").object_lock.days == 3  # type: ignore[union-attr]


@pytest.mark.deep
def test_policies_are_removed_and_hidden_contents_need_a_second_confirmation(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.buckets.create("open", versioning="Enabled")
    client.mkdir("/open/empty")
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::open/*"}
    client.buckets.set_policy("open", json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    client.shares.create("/open", public=True)
    log_in(browser, cluster, "buckets/open")
    browser.find(SETTING, "Public, through a public share and a bucket policy")
    press(browser, "Make private: Public access")
    browser.find("dialog pre", "s3:GetObject")
    submit(browser, "Make private")
    press(browser, "Edit: History policy")
    toggle(browser, "its own history policy")
    submit(browser, "Save", "from “Unlimited” to “None”")
    submit(browser, "Shorten history")
    bucket = client.buckets.show("open")
    assert (bucket.is_public, bucket.policy, bucket.history_policy) == (False, None, None)

    browser.click("main button", "Delete bucket")
    submit(browser, "Delete", "empty folders or old versions")
    assert client.exists("/open/empty")


@pytest.mark.deep
def test_bucket_pages_fit_a_phone_and_are_accessible(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    name = "long" * 15
    rule = CorsRule(id="<i>web", origins=[f"https://{name}.example.org"], methods=["GET"])
    client.buckets.create(name, versioning="Enabled", cors=[rule], tags={"team": name})
    log_in(browser, cluster, f"buckets/{name}")
    browser.emulate(phone=True, dark=True)
    try:
        for label in ("", "Edit: History policy", "Edit: Public access block", "Edit: CORS"):
            browser.find(SETTING)
            if label:
                press(browser, label)
            assert (browser.run(OVERFLOWING), browser.run(TOO_SMALL_TARGETS), axe_violations(browser)) == ([], [], [])
            if label:
                submit(browser, "Save")
                assert browser.focused_label() == label
    finally:
        browser.emulate()


@pytest.mark.deep
async def test_trash_says_that_a_history_was_pruned_for_space(browser: Browser, tmp_path: Path) -> None:
    def read_trash(url: str) -> None:
        browser.open(f"{url}/#deleted/metrics")
        browser.find(".pruned-notices", "The history of the bucket metrics was pruned for space, up to ")
        browser.open("about:blank")

    async with InProcessCluster(tmp_path, nodes=1) as cluster, AsyncClient(cluster.urls[0]) as fs:
        await fs.buckets.create("metrics")
        await fs.write("/metrics/block", b"data")
        await fs.remove("/metrics/block")
        await prune_expendable_history(cluster)
        await asyncio.to_thread(read_trash, cluster.urls[0])
