"""Tokens, S3 keys, share links, snapshots and quotas in the dashboard, also as seen with restricted permissions."""

from __future__ import annotations

import subprocess
from base64 import b64encode
from urllib.parse import urlsplit

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs.client import Client, connect
from raftfs.errors import Unauthorized
from raftfs.net.tokens import s3_token
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.dashboard.browser import Browser
from tests.dashboard.helpers import ROW, act, browser, client, cluster, log_in, show_details, violations
from tests.support.clusters import CALM
from tests.support.http_requests import ask

__all__ = ["browser", "client", "cluster"]  # fixtures


LATE = """
return import(new URL("ui/api.js", document.baseURI)).then(({read, token}) => {
  const known = token.get();
  token.forget();
  const asked = read("v1/whoami");
  token.keep(known);
  return asked;
});
"""


TOO_WIDE = "return document.querySelector('.view:not([hidden])').scrollWidth - document.documentElement.clientWidth"


def let_in(browser: Browser, name: str, kind: str, role: str, path: str) -> str:
    """Create a token or an S3 key on the Tokens page, and return its secret."""
    browser.click("main button.main", "New")
    browser.press(name)
    assert violations(browser) == []
    browser.one("dialog .labelled select").send_keys(kind)
    browser.one('[aria-label="Role"]').send_keys(role)
    browser.one('[aria-label="Path"]').send_keys(Keys.CONTROL + "a")
    browser.one('[aria-label="Path"]').send_keys(path, Keys.ENTER)
    secret: str = browser.one("#secret").get_attribute("value") or ""
    assert violations(browser) == []
    browser.click("dialog button", "Done")
    browser.gone("dialog[open]")
    assert secret not in browser.run("return document.documentElement.outerHTML")
    return secret


def test_a_token_is_made_used_and_revoked(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/shared/plan.txt", b"a plan", parents=True)
    client.write("/private.txt", b"not for all")
    log_in(browser, cluster, "tokens")
    token = let_in(browser, "guest", "Token", "reader", "/shared")
    browser.one(".table tr", "reader:/shared")
    with connect(cluster.url, token=token) as guest:
        assert guest.read("/shared/plan.txt") == b"a plan"

        browser.click("#logout")
        browser.one("#token").send_keys(token, Keys.ENTER)
        browser.one("#account", "guest")
        browser.open(cluster.url)
        show_details(browser, "plan.txt")
        browser.one("#panel .preview pre", "a plan")
        assert browser.one("#crumbs [aria-current]").text == "shared"
        offered = browser.all("button:not([hidden]), #views a")
        seen = {element.get_attribute("aria-label") or element.text for element in offered}
        assert not {"Tokens", "Upload", "New folder", "Rename plan.txt", "Delete plan.txt"} & seen
        assert {"Snapshots", "Download plan.txt"} <= seen

        browser.click("#logout")
        log_in(browser, cluster, "tokens")
        browser.click('[aria-label="Revoke guest"]')
        browser.click("dialog button", "Revoke")
        browser.gone(".table tr", "guest")
        with pytest.raises(Unauthorized):
            guest.read("/shared/plan.txt")


def test_without_access_control_it_says_that_tokens_protect_nothing(browser: Browser) -> None:
    with LocalCluster(nodes=1, **CALM) as open_to_all:
        browser.open(f"{open_to_all.url}/#tokens")
        browser.one("main .problem", "Tokens, keys and certificates have no effect")
        browser.click("main button.main", "New")
        browser.one("dialog .problem", "have no effect")
        browser.press(Keys.ESCAPE)


def test_who_logs_in_is_not_asked_again_for_what_was_under_way(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster, "tokens")
    assert browser.run(LATE)["grants"] == [{"role": "admin", "prefix": "/"}]
    assert not browser.all("dialog[open]")


def test_a_key_for_s3(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    log_in(browser, cluster, "tokens")
    secret = let_in(browser, "robot", "S3 key", "writer", "/bucket")
    browser.one(".table tr", "S3 key")
    for dark, phone in ((True, True), (False, False)):
        browser.look(dark=dark, phone=phone)
        assert violations(browser) == []
    assert client.token_s3_secret("robot") == secret
    with connect(cluster.url, token=s3_token(secret)) as robot:
        assert [(one.role, one.prefix) for one in robot.whoami().grants] == [("writer", "/bucket")]


def test_a_directory_is_shared(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/trips/<b>north/map.txt", b"a map", parents=True)
    log_in(browser, cluster, "/trips")
    act(browser, "<b>north", "Share")
    browser.one("dialog p", "everything in this folder")
    assert violations(browser) == []
    browser.press(Keys.TAB, "open sesame", Keys.ENTER)
    link = browser.one("#secret").get_attribute("value") or ""
    assert violations(browser) == []
    browser.click("dialog button", "Copy")
    browser.one("dialog button", "Copied")

    secret = urlsplit(link).path
    asked = {"Authorization": f"Basic {b64encode(b':open sesame').decode()}"}
    assert ask(cluster.url, "GET", f"{secret}/map.txt").status == 401
    assert ask(cluster.url, "GET", f"{secret}/map.txt", headers=asked).body == b"a map"

    browser.click("dialog a", "Shared")
    browser.gone("dialog[open]")
    browser.one(".table tr", "anyone with the link and the password")
    assert browser.texts(".table th a") == ["/trips/<b>north"]
    assert violations(browser) == []
    browser.click('.table [aria-label^="Revoke"]')
    browser.click("dialog button", "Revoke")
    browser.one(".invite h3", "Nothing is shared")
    assert violations(browser) == []
    assert ask(cluster.url, "GET", f"{secret}/map.txt", headers=asked).status == 404


def test_snapshots(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    log_in(browser, cluster, "snapshots")
    browser.click("main button.main", "New")
    browser.press("before <b>", Keys.ENTER)
    browser.one(".table tr", "before <b>")
    assert violations(browser) == []
    assert [one.name for one in client.snapshot_list()] == ["before <b>"]
    browser.click('[aria-label="Delete before <b>"]')
    browser.click("dialog button", "Delete")
    browser.gone(".table tr", "before")
    assert not client.snapshot_list()


def test_directories_have_a_size_and_a_quota(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/site/deep/page", bytes(3 * 1024), parents=True)
    log_in(browser, cluster, "/")
    browser.one(f"{ROW}:has([aria-label='Rename site']) .size", "3 KiB")
    browser.click(f"{ROW} .name a", "site")
    browser.one("#crumbs [aria-current]", "site")
    browser.click("#about")
    browser.one("#panel .quota", "1 file, 3 KiB")
    browser.click("#panel button", "Quota")
    browser.press("10", Keys.ENTER)
    browser.one("#panel .quota", "1 file of 10, 3 KiB")
    browser.gone("dialog[open]")
    assert client.quota("/site").files_max == 10


def test_quotas(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    odd = "/odd <b> #1%"
    client.write(f"{odd}/f", bytes(3 * 1024), parents=True)
    client.write("/team/inner/f", b"", parents=True)
    client.set_quota("/team", files_max=1)
    log_in(browser, cluster, "quotas")
    browser.one(".table tr", "1 of 1")
    browser.click("main button.main", "New")
    browser.press(Keys.CONTROL + "a")
    browser.press(odd[1:], Keys.ENTER)
    browser.one("dialog h2", f"Quota for {odd}")
    browser.press(Keys.TAB, "1", Keys.ENTER)
    browser.one(".table td", "3 KiB of 1 MiB")
    browser.gone("dialog[open]")
    for dark, phone in ((True, True), (False, False)):
        browser.look(dark=dark, phone=phone)
        assert violations(browser) == []
        assert browser.run(TOO_WIDE) == 0
    browser.click(f'[aria-label="Edit the quota for {odd}"]')
    browser.press("10", Keys.ENTER)
    browser.one(".table td", "1 of 10")
    browser.gone("dialog[open]")
    assert (client.quota(odd).files_max, client.quota(odd).bytes_max) == (10, 1024 * 1024)
    browser.click(f'[aria-label="Remove the quota for {odd}"]')
    browser.click("dialog button", "Remove")
    browser.gone(".table tr", odd)
    assert odd not in [one.path for one in client.quota_list()]
    browser.click(".table a", "/team")
    browser.one("#crumbs [aria-current]", "team")


def test_quotas_that_bind_who_looks(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/bound/inner/f", b"", parents=True)
    client.write("/beside/f", b"", parents=True)
    for path in ("/bound", "/bound/inner", "/beside"):
        client.set_quota(path, files_max=5)
    token = client.token_create("bound", ["admin:/bound"])
    log_in(browser, cluster, "quotas")
    browser.click("#logout")
    browser.one("#token").send_keys(token, Keys.ENTER)
    browser.one("#account", "bound")
    browser.one(".table tr", "/bound/inner")
    assert browser.texts(".table th a") == ["/bound", "/bound/inner"]
    offered = [each.get_attribute("aria-label") for each in browser.all(".table button")]
    assert offered == ["Edit the quota for /bound/inner", "Remove the quota for /bound/inner"]
    browser.click("#logout")


def test_nothing_complained(browser: Browser) -> None:
    assert browser.complaints() == []


def test_both_sites_show_the_lag(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/followed/large", bytes(9 * 1024**2), parents=True)
    with LocalCluster(1) as target, target.client() as other:
        names = f"{client.cluster_status().cluster_id} → {other.cluster_status().cluster_id}"
        words = ["follow", "--from", cluster.url, "--token", f"@{cluster.token}", "--to", target.url, "--rate", "1"]
        with subprocess.Popen([*raftfs_command(), *words, "/followed"], env=raftfs_environment()) as replicator:
            try:
                browser.open(f"{target.url}/#cluster")
                browser.one("#following", "Read-only standby of")
                browser.one("#marker", "the initial copy is not complete")
                assert names in browser.one("#sites li", "9 MiB").text
                assert violations(browser) == []
                log_in(browser, cluster, "cluster")
                assert names in browser.one("#sites li", "9 MiB").text
                assert not browser.all("#following:not([hidden])")
            finally:
                replicator.terminate()  # SIGTERM lets it release its hold on the revision
