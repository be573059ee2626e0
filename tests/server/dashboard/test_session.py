"""The dashboard's session in a browser: single sign-on with real providers, tabs, and isolation from other pages."""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import boto3
import pytest
from selenium.common.exceptions import WebDriverException
from selenium.webdriver.common.keys import Keys

from raftfs import connect
from raftfs.client import Client
from raftfs.errors import Forbidden, Unauthorized
from raftfs.testing import LocalCluster
from raftfs.testing.ports import HOST, free_ports
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, axe_violations, log_in, show_details, wait_for_dialog_to_close
from tests.server.dashboard.single_sign_on import sign_in, stored_token, submit_provider_forms
from tests.support.identity_providers import CLIENT_ID, SCOPES, lemonldap, oidc_provider

INTRUDER = Path(__file__).with_name("intruder.js").read_text(encoding="utf-8")
SVG = '<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9">%s</svg>'
EDITOR = "#viewer textarea"


@pytest.fixture(scope="module")
def cluster(shared_browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """A cluster with the providers ``npm`` and ``lemon``, and with ``down``, which does not run."""
    directory, (npm_port, lemon_port, unused_port) = tmp_path_factory.mktemp("providers"), free_ports(3)
    issuers = {"npm": f"{npm_port}", "lemon": f"{lemon_port}/", "down": f"{unused_port}"}
    providers = [
        {"name": name, "issuer": f"http://{HOST}:{end}", "client_id": CLIENT_ID, "scopes": list(SCOPES)}
        for name, end in issuers.items()
    ]
    with (
        LocalCluster(nodes=1, auth=True, s3=True, providers=providers) as cluster,
        oidc_provider(directory, [f"{cluster.url}/"], npm_port),
        lemonldap(directory, [f"{cluster.url}/"], lemon_port),
        cluster.client() as client,
    ):
        client.write("/team/plans 100%/q1.txt", b"a plan", parents=True)
        for name in ("npm", "lemon"):
            client.admin.bindings.create(f"staff-{name}", name, "groups", "staff", ["writer:/team"])
        yield cluster


@pytest.fixture(autouse=True)
def signed_out(browser: Browser) -> None:
    forget_user(browser)


def forget_user(browser: Browser) -> None:
    """Without their cookies, neither the providers nor the dashboard know the user."""
    browser.open("about:blank")
    browser.clear_cookies()


@contextmanager
def other_tab(browser: Browser) -> Iterator[None]:
    first = browser.chrome.current_window_handle
    browser.chrome.switch_to.new_window("tab")
    try:
        yield
    finally:
        browser.chrome.close()
        browser.chrome.switch_to.window(first)


def assert_revoked(cluster: LocalCluster, token: str) -> None:
    with connect(cluster.url, token=token) as client, pytest.raises(Unauthorized):
        client.list("/")


def take_secret(browser: Browser) -> str:
    secret: str = browser.find("#secret").get_attribute("value") or ""
    browser.click("dialog button", "Done")
    wait_for_dialog_to_close(browser)
    return secret


@pytest.mark.parametrize("provider", ["npm", "lemon"])
def test_sign_in_returns_to_the_requested_page_and_sign_out_ends_the_session(
    browser: Browser, cluster: LocalCluster, provider: str
) -> None:
    sign_in(browser, cluster, "/team/plans%20100%25", provider=provider)
    browser.find(ROW, "q1.txt")
    assert browser.find("#account").text == "editor"
    assert browser.chrome.current_url == f"{cluster.url}/#/team/plans%20100%25"
    assert not [url for url in browser.history_urls() if "code=" in url]
    assert browser.run("return sessionStorage.length") == 0
    token = stored_token(browser)
    with connect(cluster.url, token=token) as session:
        assert session.auth.whoami().person == f"{provider}:editor"

    browser.click("#logout")
    browser.find("#providers button")
    assert stored_token(browser) is None
    assert_revoked(cluster, token)
    assert not [each for each in browser.console_errors() if each.startswith(f"{cluster.url}/")]  # the portal logs, too


@pytest.mark.deep
def test_failed_sign_ins_are_explained(browser: Browser, cluster: LocalCluster) -> None:
    browser.open(cluster.url)
    browser.click("#providers button", "down")
    browser.find("#login-problem", "Could not sign in with down")
    assert axe_violations(browser) == []

    browser.click("#providers button", "npm")
    browser.click("a", "Cancel")
    browser.find("#login-problem", "npm reported access_denied (End-User aborted interaction)")

    browser.click("#providers button", "npm")
    browser.find("input[name=login]")
    browser.open(f"{cluster.url}/?state=forged&error=call+this+number")
    assert "number" not in browser.find("#login-problem", "not started in this tab").text

    browser.click("#providers button", "npm")
    submit_provider_forms(browser, "npm", "outsider")
    browser.find("#login-problem", "binding")
    assert (browser.chrome.current_url, stored_token(browser)) == (f"{cluster.url}/", None)


@pytest.mark.deep
def test_single_sign_on_is_disabled_without_https(browser: Browser, cluster: LocalCluster) -> None:
    with other_tab(browser):
        # Browsers treat loopback like HTTPS, so remove what they withhold from other hosts.
        browser.run_before_pages("delete Crypto.prototype.subtle")
        browser.open(cluster.url)
        browser.find("#providers", "Single sign-on requires HTTPS")
        assert not browser.find_all("#providers button:enabled")
        log_in(browser, cluster)


@pytest.mark.deep
def test_signing_in_again_keeps_the_text_in_the_editor(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.write("/team/draft.txt", b"")
    sign_in(browser, cluster, "/team")
    browser.click(f"{ROW} .name a", "draft.txt")
    browser.click("#viewer button", "Edit")
    browser.find(EDITOR).send_keys("unsaved")
    client.admin.tokens.revoke_person("npm:editor")
    browser.find("#login-expired", "Sign in again")

    first = browser.chrome.current_window_handle
    browser.click("#providers button", "npm")
    (popup,) = browser.wait("a new window", lambda: set(browser.chrome.window_handles) - {first})
    browser.chrome.switch_to.window(popup)
    consent = browser.find("button", "Continue")  # the provider still knows the user
    assert browser.run("return opener") is None
    with suppress(WebDriverException):  # the window may close itself before the driver returns
        consent.click()
    browser.chrome.switch_to.window(first)
    browser.wait_gone("#login[open]")
    browser.wait("the window to close", lambda: browser.chrome.window_handles == [first])
    browser.click("#viewer .main", "Save")
    browser.find(".notice", "Saved draft.txt")
    assert client.read("/team/draft.txt") == b"unsaved"
    browser.click("#viewer button", "Done")
    browser.click("#viewer button", "Details")
    browser.find('#panel .facts .author[title="npm:editor"]', "editor (npm)")


@pytest.mark.deep
def test_pasted_token_lasts_across_tabs_until_sign_out_or_restart(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster, "/team")
    with other_tab(browser):
        browser.open(f"{cluster.url}/#/team")
        browser.find(ROW, "plans")
        browser.click("#logout")
        browser.find("#login[open]")
    browser.wait_gone(ROW)
    browser.find("#login[open]")

    with other_tab(browser):
        log_in(browser, cluster)
    browser.find(ROW, "plans")
    browser.wait_gone("#login[open]")

    browser.clear_cookies()  # as quitting the browser does for those without an expiry date
    browser.chrome.refresh()
    browser.find("#login[open]")
    assert stored_token(browser) is None


def test_stored_pages_and_other_origins_can_neither_read_nor_use_the_session(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    script = f"<script>//<![CDATA[\nconst DASHBOARD = '{cluster.url}';\n{INTRUDER}//]]></script>"
    pages = {"page.html": (f"<!doctype html>{script}", "text/html"), "picture.svg": (SVG % script, "image/svg+xml")}
    for name, (text, content_type) in pages.items():
        client.write(f"/team/{name}", text.encode(), content_type=content_type)
    link = client.shares.create("/team")
    log_in(browser, cluster, "/team")
    token = stored_token(browser)

    for name, shown in (("page.html", "pre"), ("picture.svg", "img")):
        show_details(browser, name)
        browser.find(f"#panel .preview {shown}")
        assert browser.chrome.title == "raftfs"
        file = f"v1/files/team/{name}"
        browser.run(f"return import('./ui/files/download.js').then(module => module.setDownloadCookie('{file}'))")
        with other_tab(browser):
            for url in (f"{cluster.url}/{file}", f"{link}/{name}", f"{link}/{name}?view"):
                browser.open(url)
                assert "DASHBOARD" in browser.chrome.page_source or name in browser.chrome.title
                assert not browser.chrome.title.startswith(("running", "{"))

    # Like other S3 servers, the gateway lets stored pages run scripts. Its port is another origin of the same site.
    s3 = s3_client(cluster)
    with other_tab(browser):
        for name in pages:
            url = s3.generate_presigned_url("get_object", {"Bucket": "team", "Key": name})
            browser.open(url)
            browser.wait("the script's results", lambda: browser.chrome.title.startswith("{"))
            results = json.loads(browser.chrome.title)
            assert "raftfs_running" in results["cookies"], "ports share their cookies"
            results["cookies"] = token in results["cookies"]
            assert results == {
                "storage": "{}",
                "cookies": False,
                "frame": None,
                "read": None,
                "embed": None,
                "write": "opaque",
            }
        browser.console_errors()  # the browser reports what it has blocked
    assert not client.exists("/team/forged")


def s3_client(cluster: LocalCluster, key: str = "", secret: str = "") -> Any:
    environment = cluster.s3_environment
    return boto3.client(
        "s3",
        endpoint_url=environment["AWS_ENDPOINT_URL"],
        region_name="us-east-1",
        aws_access_key_id=key or environment["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=secret or environment["AWS_SECRET_ACCESS_KEY"],
    )


@pytest.mark.deep
def test_personal_keys_are_created_used_and_revoked(browser: Browser, cluster: LocalCluster) -> None:
    sign_in(browser, cluster, "keys")
    browser.click("button", "New key")
    browser.find("dialog.form input").send_keys("laptop")
    browser.find('[aria-label="Role"]').send_keys("admin")
    browser.click("dialog button", "Create")
    browser.find("dialog.form .problem", "admin:/team")
    assert axe_violations(browser) == []
    browser.find('[aria-label="Role"]').find_element("xpath", "option[.='reader']").click()
    browser.click("dialog button", "Create")
    token = take_secret(browser)
    with connect(cluster.url, token=token) as key:
        assert key.read("/team/plans 100%/q1.txt") == b"a plan"
        with pytest.raises(Forbidden):
            key.write("/team/new", b"")

    browser.click("button", "New key")
    browser.find("dialog.form input").send_keys("backups")
    browser.find("dialog.form .labelled select").send_keys("S3")
    browser.click("dialog button", "Create")
    key_id = browser.find("#key-id").get_attribute("value") or ""
    s3_client(cluster, key_id, take_secret(browser)).put_object(Bucket="team", Key="by-s3", Body=b"1")
    browser.find(".table tr", key_id)

    browser.click('[aria-label^="Revoke laptop"]')
    browser.click("dialog button", "Revoke")
    browser.wait_gone(".table tr", "laptop")
    assert_revoked(cluster, token)


@pytest.mark.deep
def test_administrator_creates_and_deletes_a_binding_and_revokes_a_person(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.admin.bindings.create("release", "npm", "ref_type", "tag", ["writer:/team"], conditions=["sub^=repo:a/b"])
    log_in(browser, cluster, "bindings")
    browser.click("button", "New binding")
    name = browser.find("dialog.form input")
    name.send_keys("staff-npm")
    browser.find('[placeholder="The name of the group"]').send_keys("guests", Keys.ENTER)
    browser.find("dialog.form .problem", "already exists")
    assert axe_violations(browser) == []
    name.clear()
    name.send_keys("guests", Keys.ENTER)
    browser.find(".table tr", "groups = guests")
    browser.find(".table tr", "ref_type = tag and sub starts with repo:a/b")
    browser.find(".table tr .warn", "also matches")
    client.admin.bindings.delete("release")
    wait_for_dialog_to_close(browser)

    forget_user(browser)
    sign_in(browser, cluster, "/", "viewer")
    browser.find("#account", "viewer")
    token = stored_token(browser)
    forget_user(browser)
    log_in(browser, cluster, "people")
    browser.click('[aria-label="Revoke npm:viewer"]')
    browser.click("dialog button", "Revoke")
    browser.wait_gone(".table tr", "npm:viewer")
    assert_revoked(cluster, token)

    wait_for_dialog_to_close(browser)
    log_in(browser, cluster, "bindings")
    browser.click('[aria-label="Delete guests"]')
    browser.click("dialog button", "Delete")
    browser.wait_gone(".table tr", "guests")
    assert [each.name for each in client.admin.bindings.list()] == ["staff-lemon", "staff-npm"]
