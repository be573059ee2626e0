"""Tokens, S3 keys, share links, snapshots and quotas in the dashboard, also as seen with restricted permissions."""

from base64 import b64encode
from urllib.parse import urlsplit

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client, connect
from raftfs.common.net.tokens import s3_token
from raftfs.errors import Unauthorized
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import (
    ROW,
    axe_violations,
    log_in,
    run_action,
    show_details,
    wait_for_dialog_to_close,
)
from tests.server.dashboard.layout_checks import OVERFLOW_PIXELS
from tests.support.clusters import NO_ELECTIONS
from tests.support.http_requests import send
from tests.support.processes import background_process

REQUEST_BEFORE_LOGIN = """
return import(new URL("ui/api/client.js", document.baseURI)).then(({getJson, token}) => {
  const known = token.get();
  token.clear();
  const response = getJson("v1/whoami");
  token.set(known);
  return response;
});
"""


def create_token(browser: Browser, name: str, kind: str, role: str, path: str) -> str:
    """Create a token or an S3 key on the Tokens page, and return its secret."""
    browser.click("main button.main", "New")
    browser.press(name)
    assert axe_violations(browser) == []
    browser.find("dialog .labelled select").send_keys(kind)
    browser.find('[aria-label="Role"]').send_keys(role)
    browser.find('[aria-label="Path"]').send_keys(Keys.CONTROL + "a")
    browser.find('[aria-label="Path"]').send_keys(path, Keys.ENTER)
    secret: str = browser.find("#secret").get_attribute("value") or ""
    assert axe_violations(browser) == []
    browser.click("dialog button", "Done")
    browser.wait_gone("dialog[open]")
    assert secret not in browser.run("return document.documentElement.outerHTML")
    return secret


def test_token_is_created_used_and_revoked(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/shared/plan.txt", b"a plan", parents=True)
    client.write("/private.txt", b"not for all")
    log_in(browser, cluster, "tokens")
    token = create_token(browser, "guest", "Token", "reader", "/shared")
    browser.find(".table tr", "reader:/shared")
    with connect(cluster.url, token=token) as guest:
        assert guest.read("/shared/plan.txt") == b"a plan"

        browser.click("#logout")
        browser.find("#token").send_keys(token, Keys.ENTER)
        browser.find("#account", "guest")
        browser.open(cluster.url)
        show_details(browser, "plan.txt")
        browser.find("#panel .preview pre", "a plan")
        assert browser.find("#crumbs [aria-current]").text == "shared"
        offered = browser.find_all("button:not([hidden]), #views a")
        seen = {element.get_attribute("aria-label") or element.text for element in offered}
        assert not {"Administration", "Upload", "New folder", "Rename plan.txt", "Delete plan.txt"} & seen
        assert {"History", "Download plan.txt"} <= seen

        browser.click("#logout")
        log_in(browser, cluster, "tokens")
        assert browser.texts('tr:has([aria-label="Revoke guest"]) [data-label="Creator"]') == ["root token"]
        browser.click('[aria-label="Revoke guest"]')
        browser.click("dialog button", "Revoke")
        browser.wait_gone(".table tr", "guest")
        with pytest.raises(Unauthorized):
            guest.read("/shared/plan.txt")


@pytest.mark.deep
def test_tokens_page_warns_when_access_control_is_off(browser: Browser) -> None:
    with LocalCluster(nodes=1, **NO_ELECTIONS) as open_to_all:
        browser.open(f"{open_to_all.url}/#tokens")
        browser.find("main .problem", "Tokens, keys and certificates have no effect")
        browser.click("main button.main", "New")
        browser.find("dialog .problem", "have no effect")
        browser.press(Keys.ESCAPE)


@pytest.mark.deep
def test_request_that_started_before_login_does_not_prompt_again(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster, "tokens")
    assert browser.run(REQUEST_BEFORE_LOGIN)["grants"] == [{"role": "admin", "prefix": "/"}]
    assert not browser.find_all("dialog[open]")


@pytest.mark.deep
def test_s3_key_is_created_with_its_secret_and_grants(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    log_in(browser, cluster, "tokens")
    secret = create_token(browser, "robot", "S3 key", "writer", "/bucket")
    browser.find(".table tr", "S3 key")
    for dark, phone in ((True, True), (False, False)):
        browser.emulate(dark=dark, phone=phone)
        assert axe_violations(browser) == []
    assert client.admin.tokens.s3_secret("robot") == secret
    with connect(cluster.url, token=s3_token(secret)) as robot:
        assert [(one.role, one.prefix) for one in robot.auth.whoami().grants] == [("writer", "/bucket")]


@pytest.mark.deep
def test_directory_is_shared_with_a_password_and_the_link_is_revoked(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/trips/<b>north/map.txt", b"a map", parents=True)
    log_in(browser, cluster, "/trips")
    run_action(browser, "<b>north", "Share")
    browser.find("dialog p", "everything in this folder")
    assert axe_violations(browser) == []
    browser.press(Keys.TAB, "open sesame", Keys.ENTER)
    link = browser.find("#secret").get_attribute("value") or ""
    assert axe_violations(browser) == []
    browser.click("dialog button", "Copy")
    browser.find("dialog button", "Copied")

    secret = urlsplit(link).path
    credentials = {"Authorization": f"Basic {b64encode(b':open sesame').decode()}"}
    assert send(cluster.url, "GET", f"{secret}/map.txt").status == 401
    assert send(cluster.url, "GET", f"{secret}/map.txt", headers=credentials).body == b"a map"

    browser.click("dialog a", "Shared")
    browser.wait_gone("dialog[open]")
    browser.find(".table tr", "anyone with the link and the password")
    assert browser.texts(".table th a") == ["/trips/<b>north"]
    assert axe_violations(browser) == []
    browser.click('.table [aria-label^="Revoke"]')
    browser.click("dialog button", "Revoke")
    browser.find(".invite h3", "Nothing is shared")
    assert axe_violations(browser) == []
    assert send(cluster.url, "GET", f"{secret}/map.txt", headers=credentials).status == 404


@pytest.mark.deep
def test_a_public_share_without_listing_is_marked(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.mkdir("/avatars")
    client.shares.create("/avatars", public=True, listing=False)
    log_in(browser, cluster, "shared")
    browser.find(".table tr", "anyone, without listing")
    client.shares.delete("/avatars")


@pytest.mark.deep
def test_snapshot_is_created_and_deleted(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    log_in(browser, cluster, "snapshots")
    browser.click("main button.main", "New")
    browser.press("before <b>", Keys.ENTER)
    browser.find(".table tr", "before <b>")
    assert axe_violations(browser) == []
    assert [one.name for one in client.snapshots.list()] == ["before <b>"]
    browser.wait_gone("dialog[open]")
    browser.click("main button.main", "New")
    browser.press("before <b>", Keys.TAB, "1h", Keys.ENTER)
    browser.find("dialog .problem", "exists already")
    assert [one.expires_ms for one in client.snapshots.list()] == [None]
    browser.click("dialog button", "Cancel")
    browser.wait_gone("dialog[open]")
    browser.click('[aria-label="Delete before <b>"]')
    browser.click("dialog button", "Delete")
    browser.wait_gone(".table tr", "before")
    assert not client.snapshots.list()


@pytest.mark.deep
def test_locked_snapshot_has_no_delete_button(browser: Browser) -> None:
    with LocalCluster(1) as own, own.client() as client:  # the snapshot would stay in a shared cluster
        client.snapshots.create("kept", expires_s=600, locked=True)
        browser.open(f"{own.url}/#snapshots")
        browser.find('.table tr:not(:has([aria-label^="Delete"]))', "Manual, locked")
        browser.open("about:blank")


@pytest.mark.deep
def test_directory_shows_its_size_and_quota(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/site/deep/page", bytes(3 * 1024), parents=True)
    log_in(browser, cluster, "/")
    browser.find(f"{ROW}:has([aria-label='Rename site']) .size", "3 KiB")
    browser.click(f"{ROW} .name a", "site")
    browser.find("#crumbs [aria-current]", "site")
    browser.click("#about")
    browser.find("#panel .quota", "1 file, 3 KiB")
    browser.click("#panel button", "Quota")
    browser.press(Keys.TAB, "10", Keys.ENTER)
    browser.find("#panel .quota", "1 file of 10, 3 KiB")
    browser.wait_gone("dialog[open]")
    assert client.admin.quotas.show("/site").files_max == 10


@pytest.mark.deep
def test_quota_is_created_edited_and_removed(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    odd = "/odd <b> #1%"
    client.write(f"{odd}/f", bytes(3 * 1024), parents=True)
    client.write("/team/inner/f", b"", parents=True)
    client.admin.quotas.set("/team", files_max=1)
    log_in(browser, cluster, "quotas")
    browser.find(".table tr", "1 of 1")
    browser.click("main button.main", "New")
    browser.press(Keys.CONTROL + "a")
    browser.press(odd[1:], Keys.ENTER)
    browser.find("dialog h2", f"Quota for {odd}")
    browser.press("1M", Keys.ENTER)
    browser.find(".table td", "3 KiB of 1 MiB")
    browser.wait_gone("dialog[open]")
    for dark, phone in ((True, True), (False, False)):
        browser.emulate(dark=dark, phone=phone)
        assert axe_violations(browser) == []
        assert browser.run(OVERFLOW_PIXELS) == 0
    browser.click(f'[aria-label="Edit the quota for {odd}"]')
    browser.press(Keys.TAB, "10", Keys.ENTER)
    browser.find(".table td", "1 of 10")
    browser.wait_gone("dialog[open]")
    assert (client.admin.quotas.show(odd).files_max, client.admin.quotas.show(odd).bytes_max) == (10, 1024 * 1024)
    browser.click(f'[aria-label="Remove the quota for {odd}"]')
    browser.click("dialog button", "Remove")
    browser.wait_gone(".table tr", odd)
    wait_for_dialog_to_close(browser)
    assert odd not in [one.path for one in client.admin.quotas.list()]
    browser.click(".table a", "/team")
    browser.find("#crumbs [aria-current]", "team")


@pytest.mark.deep
def test_restricted_admin_can_edit_only_quotas_below_its_prefix(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/bound/inner/f", b"", parents=True)
    client.write("/beside/f", b"", parents=True)
    for path in ("/bound", "/bound/inner", "/beside"):
        client.admin.quotas.set(path, files_max=5)
    token = client.admin.tokens.create("bound", ["admin:/bound"])
    log_in(browser, cluster, "quotas")
    browser.click("#logout")
    browser.find("#token").send_keys(token, Keys.ENTER)
    browser.find("#account", "bound")
    browser.find(".table tr", "/bound/inner")
    assert browser.texts(".table th a") == ["/bound", "/bound/inner"]
    offered = [each.get_attribute("aria-label") for each in browser.find_all(".table button")]
    assert offered == ["Edit the quota for /bound/inner", "Remove the quota for /bound/inner"]
    browser.click("#logout")


@pytest.mark.deep
def test_source_and_standby_both_show_the_replication_lag(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/followed/large", bytes(9 * 1024**2), parents=True)
    with LocalCluster(1) as target, target.client() as other:
        names = f"{client.admin.cluster.status().cluster_id} → {other.admin.cluster.status().cluster_id}"
        words = [
            "replicate",
            "run",
            "--from",
            cluster.url,
            "--token",
            f"@{cluster.token}",
            "--to",
            target.url,
            "--rate",
            "1",
        ]
        # SIGTERM at the end lets the replicator release its hold on the revision.
        with background_process([*raftfs_command(), *words, "/followed"], env=raftfs_environment()):
            browser.open(f"{target.url}/#replication")
            browser.find("#following", "Read-only standby of")
            browser.find("#marker", "the initial copy is not complete")
            assert names in browser.find("#sites li", "9 MiB").text
            assert axe_violations(browser) == []
            log_in(browser, cluster, "replication")
            assert names in browser.find("#sites li", "9 MiB").text
            assert not browser.find_all("#following:not([hidden])")
