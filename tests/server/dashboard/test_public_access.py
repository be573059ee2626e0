"""What the dashboard says about public access, compared with what an anonymous client can read."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from raftfs import PublicAccessBlock
from raftfs.client import Client
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import log_in, log_out, row, s3_client, show_details, submit
from tests.support.clusters import run_cluster, wait_until
from tests.support.http_requests import send

pytestmark = pytest.mark.deep

SETTING = ".bucket-settings li"
REPLACE_ANSWERS = """
const realFetch = fetch;
window.fetch = async (target, options) =>
  target.startsWith("v1/public/") ? new Response(...%s) : realFetch(target, options);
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


def is_readable(cluster: LocalCluster, path: str) -> bool:
    return send(cluster.url, "GET", f"/v1/files{path}").status == 200


def go_to(browser: Browser, address: str) -> None:
    browser.run(f"document.getElementById('notices').replaceChildren(); location.hash = {address!r}")


def test_make_private_ends_shares_and_acls(browser: Browser, cluster: LocalCluster, client: Client, s3: Any) -> None:
    client.write("/mixed/<b>site/page", b"x", parents=True)
    client.shares.create("/mixed/<b>site", public=True)
    s3.put_object(Bucket="mixed", Key="logo", Body=b"x", ACL="public-read")
    log_in(browser, cluster, "buckets/mixed")
    browser.find(SETTING, "Public, through the ACL public-read of /mixed/logo and the public share of /mixed/<b>site")
    browser.click("main button", "Make private")
    browser.find("dialog[open]", "This revokes the public share of /mixed/<b>site.")
    submit(browser, "Make private")
    browser.find(".notice", "Made mixed private")
    assert not is_readable(cluster, "/mixed/%3Cb%3Esite/page")
    assert not is_readable(cluster, "/mixed/logo")
    browser.wait_gone("main button", "Make private")
    go_to(browser, "buckets")
    assert "Not by share or policy" in browser.find(".table tr", "mixed").text


def test_suspended_access_is_not_called_public_and_its_activation_is_reported(
    browser: Browser, cluster: LocalCluster, client: Client, s3: Any
) -> None:
    client.write("/held/site/page", b"x", parents=True)
    client.shares.create("/held/site", public=True)
    s3.put_object(Bucket="held", Key="logo", Body=b"x", ACL="public-read")
    client.buckets.set("held", public_access_block=PublicAccessBlock(ignore_public_acls=True))
    assert not is_readable(cluster, "/held/site/page")
    log_in(browser, cluster, "/held")
    assert browser.find(f"{row('site')} .share-mark").text == "Shared"
    show_details(browser, "site")
    browser.find(".object-details", "No, despite the public share of /held/site")
    assert browser.texts(".sharing") == []
    go_to(browser, "shared")
    assert "suspended" in browser.find(".table tr", "/held/site").text

    go_to(browser, "buckets/held")
    browser.find(SETTING, "Private, despite the public share of /held/site")
    browser.click('[aria-label="Edit: Public access block"]')
    browser.click("dialog[open] .checkbox", "IgnorePublicAcls")
    submit(browser, "Save", "including the ACL public-read of /held/logo and the public share of /held/site")
    browser.find("dialog[open] code", "raftfs find /held --public")
    submit(browser, "Close")
    assert is_readable(cluster, "/held/site/page")


def test_revoking_a_share_says_what_keeps_the_path_public(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/nested/inner/page", b"x", parents=True)
    client.shares.create("/nested", public=True)
    client.shares.create("/nested/inner", public=True)
    log_in(browser, cluster, "shared")
    browser.click('[aria-label="Revoke the share of /nested"]')
    browser.find("dialog[open]", "Files in it will stay public through the public share of /nested/inner.")
    submit(browser, "Revoke")
    assert is_readable(cluster, "/nested/inner/page")
    go_to(browser, "shared")
    browser.click('[aria-label="Revoke the share of /nested/inner"]')
    browser.find("dialog[open]", "Reading it will require an access token again")
    submit(browser, "Revoke")
    assert not is_readable(cluster, "/nested/inner/page")


@pytest.mark.parametrize(
    ("status", "code", "reason"),
    [
        (403, "forbidden", "you do not have permission"),
        (200, "", "not all files were checked"),
    ],
)
def test_without_a_complete_answer_it_is_unknown(
    browser: Browser, cluster: LocalCluster, client: Client, status: int, code: str, reason: str
) -> None:
    name = f"unknown-{status}"
    client.write(f"/{name}/it's/page", b"x", parents=True)
    log_in(browser, cluster, f"/{name}")
    response = [
        json.dumps({"sources": [], "is_complete": False}),
        {"status": status, "headers": {"Raftfs-Error": code}},
    ]
    browser.run(REPLACE_ANSWERS % json.dumps(response))
    show_details(browser, "it's")
    shown = browser.find(".object-details", f"Unknown: {reason}").text
    if status == 200:
        assert f"raftfs find '/{name}/it'\\''s' --public" in shown
    go_to(browser, f"buckets/{name}")
    browser.find(SETTING, f"Unknown: {reason}")

    client.shares.create(f"/{name}/it's", public=True)
    go_to(browser, "shared")
    browser.click(f'[aria-label^="Revoke the share of /{name}"]')
    browser.find("dialog[open]", f"It is unknown whether something else keeps it public: {reason}")
    submit(browser, "Revoke")


def test_writer_of_one_bucket_is_told_of_a_public_root(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/scoped/site/page", b"x", parents=True)
    client.shares.create("/scoped/site", public=True)
    client.shares.create("/", public=True)
    log_in(browser, cluster, "buckets")
    log_out(browser)
    log_in(browser, cluster, "buckets/scoped", client.admin.tokens.create("scoped", ["writer:/scoped"]))
    try:
        browser.click("main button", "Make private")
        browser.find("dialog[open]", "The bucket will stay public through the public share of /.")
        submit(browser, "Make private")
        browser.find(".notice", "scoped is still public, through the public share of /")
    finally:
        client.shares.delete("/")
        log_out(browser)
    assert not is_readable(cluster, "/scoped/site/page")
