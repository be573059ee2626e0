"""Users and service accounts on the Tokens page, checked with the S3 requests that they can then make."""

import asyncio
import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from botocore.exceptions import ClientError
from selenium.webdriver.common.keys import Keys

from raftfs import AsyncClient
from raftfs.client import Client
from raftfs.common.net.tokens import s3_token
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import axe_violations, log_in, log_out, s3_client, submit, wait_for_dialog_to_close
from tests.server.dashboard.layout_checks import OVERFLOWING, TOO_SMALL_TARGETS
from tests.support.clusters import run_cluster, wait_until

STATEMENT = {"Effect": "Allow", "Action": "s3:Get*", "Resource": "arn:aws:s3:::photos/*"}
POLICY = json.dumps({"Version": "2012-10-17", "Statement": [STATEMENT]})
ALICE = "alice+#1&!@example.org"
THUMBS = "thumbs#2+&"
NAMES = ".credentials th > :first-child"


def secret_of(name: str) -> str:
    return f"secret-of-{name}"


def create_users(cluster: LocalCluster) -> None:
    with cluster.client() as client:
        wait_until("the newest data format", lambda: client.admin.cluster.status().format == FORMAT_VERSION)
        client.write("/photos/cat", b"a cat", parents=True)
        client.admin.policies.set("photos", POLICY)
        client.admin.users.set(ALICE, secret=secret_of(ALICE), policies=["photos", "writeonly"])
        client.admin.users.set("bob", secret=secret_of("bob"))
        client.admin.tokens.create("ci", ["reader:/photos"])
        accounts = client.admin.service_accounts
        accounts.create(THUMBS, secret_of(THUMBS), parent=ALICE, policy=POLICY, label="<b>Web", description="a & b")
        accounts.create("builds", secret_of("builds"), parent="ci")


@pytest.fixture(scope="module")
def cluster(shared_browser: Browser) -> Iterator[LocalCluster]:
    with run_cluster(nodes=1, auth=True, s3=True) as cluster:
        create_users(cluster)
        yield cluster


def can_read(cluster: LocalCluster, name: str) -> bool:
    environment = cluster.s3_environment
    with closing(s3_client(environment["AWS_ENDPOINT_URL"], environment["AWS_REGION"], name, secret_of(name))) as s3:
        try:
            assert s3.get_object(Bucket="photos", Key="cat")["Body"].read() == b"a cat"
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] != 403:
                raise
            return False
    return True


def toggle(browser: Browser, action: str, name: str, text: str = "") -> None:
    """Disable or enable a credential with the keyboard, in a dialog that shows ``text``."""
    browser.find(f'[aria-label="{action} {name}"]').send_keys(Keys.ENTER)
    browser.find("dialog[open]", text)
    browser.press(Keys.TAB, Keys.ENTER)
    wait_for_dialog_to_close(browser)
    opposite = "Enable" if action == "Disable" else "Disable"
    browser.wait("the focus in the new row", lambda: browser.focused_label() == f"{opposite} {name}")


def toggles(browser: Browser) -> list[str | None]:
    browser.find(".credentials tr")
    return [button.get_attribute("aria-label") for button in browser.find_all("[data-toggles]")]


def test_users_and_service_accounts_are_listed_disabled_and_enabled(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster, "tokens")
    browser.find(".credentials .nested th", "<b>Web: a & b")
    assert list(zip(browser.texts(NAMES), browser.texts('.credentials [data-label="Type"]'), strict=True)) == [
        (ALICE, "User with photos, writeonly"),
        (THUMBS, f"Service account of {ALICE}, with its own policy"),
        ("bob", "User with no policy"),
        ("ci", "Token"),
        ("builds", "Service account of ci"),
        ("dev", "S3 key"),
    ]
    assert toggles(browser) == [f"Disable {name}" for name in (ALICE, THUMBS, "bob", "builds")]

    toggle(browser, "Disable", ALICE, "also applies to its 1 service account")
    browser.find(".credentials .nested", "Parent is disabled")
    assert [can_read(cluster, name) for name in (ALICE, THUMBS, "builds")] == [False, False, True]
    assert axe_violations(browser) == []

    toggle(browser, "Disable", THUMBS)
    toggle(browser, "Enable", ALICE)
    assert [can_read(cluster, name) for name in (ALICE, THUMBS)] == [True, False]
    toggle(browser, "Enable", THUMBS)
    assert can_read(cluster, THUMBS)


@pytest.mark.deep
def test_page_fits_a_phone(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster, "tokens")
    browser.emulate(dark=True, phone=True)
    try:
        browser.click(".credentials summary")
        browser.find(".credentials details div", "/photos: get, ")
        assert browser.run(OVERFLOWING) == []
        assert browser.run(TOO_SMALL_TARGETS) == []
        assert axe_violations(browser) == []
    finally:
        browser.emulate()


@pytest.mark.deep
@pytest.mark.parametrize(
    ("grant", "bounds", "note"),
    [
        ("admin:/photos", {}, "shown only with admin:/"),
        ("admin:/", {"expires_s": 3600}, "you cannot disable or enable users"),
        ("admin:/", {"requests_per_s": 1000}, "you cannot disable or enable users"),
    ],
)
def test_limited_administrator_can_disable_only_its_own_service_accounts(
    browser: Browser, cluster: LocalCluster, client: Client, grant: str, bounds: dict[str, int], note: str
) -> None:
    token = client.admin.tokens.create("limited", [grant], **bounds)
    client.admin.service_accounts.create("own", secret_of("own"), parent="limited")
    log_in(browser, cluster)
    log_out(browser)
    log_in(browser, cluster, "tokens", token)
    browser.find(".permission-note", note)
    assert toggles(browser) == ["Disable own"]
    assert can_read(cluster, "own")
    toggle(browser, "Disable", "own")
    assert not can_read(cluster, "own")
    log_out(browser)
    client.admin.tokens.revoke("limited")


@pytest.mark.deep
def test_user_is_warned_before_it_disables_itself(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.admin.users.set("boss", secret=secret_of("boss"), policies=["consoleAdmin"])
    log_in(browser, cluster)
    log_out(browser)
    log_in(browser, cluster, "tokens", s3_token(secret_of("boss"), "boss"))
    browser.click('[aria-label="Disable boss"]')
    browser.find("dialog .warn", "You will be signed out")
    browser.click("dialog button", "Disable")
    browser.find("#token")
    assert not can_read(cluster, "boss")
    client.admin.users.delete("boss")


@pytest.mark.deep
def test_disabling_a_deleted_user_does_not_create_it(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    client.admin.users.set("gone", secret=secret_of("gone"))
    log_in(browser, cluster, "tokens")
    browser.click('[aria-label="Disable gone"]')
    client.admin.users.delete("gone")
    browser.click("dialog button", "Disable")
    browser.find("dialog [role=alert]", "there is no user 'gone'")
    browser.press(Keys.ESCAPE)


@pytest.mark.deep
def test_without_access_control_the_gateway_rejects_a_disabled_user(browser: Browser) -> None:
    with run_cluster(nodes=1, s3=True) as open_to_all:
        create_users(open_to_all)
        browser.open(f"{open_to_all.url}/#tokens")
        assert can_read(open_to_all, ALICE)
        toggle(browser, "Disable", ALICE, "every client that reaches a node has full access")
        assert not can_read(open_to_all, ALICE)
        browser.open("about:blank")


@pytest.mark.deep
async def test_many_users_are_paged_and_filtered(browser: Browser, tmp_path: Path) -> None:
    def disable_the_last(url: str) -> None:
        browser.open(f"{url}/#tokens")
        browser.find(".row-count", "Showing 200 of 450")
        browser.click(".row-count button", "Show more")
        assert (len(browser.texts(NAMES)), browser.focused_label()) == (400, "user0200")
        search = browser.find("main header [type=search]")
        search.send_keys("USER0449x")
        browser.find(".row-count", "Showing 0 of 0 matching")
        assert not browser.find_all(".view:not([hidden]) .inviting:not([hidden])")
        search.send_keys(Keys.BACKSPACE)
        browser.click('[aria-label="Disable user0449"]')
        submit(browser, "Disable")
        browser.find('[aria-label="Enable user0449"]')
        assert browser.texts(NAMES) == ["user0449"]
        browser.open("about:blank")

    async with InProcessCluster(tmp_path, nodes=1) as large, AsyncClient(large.urls[0]) as fs:
        for start in range(0, 450, 50):
            names = [f"user{number:04}" for number in range(start, start + 50)]
            await asyncio.gather(*(fs.admin.users.set(name, secret=secret_of(name)) for name in names))
        await asyncio.to_thread(disable_the_last, large.urls[0])
        assert [user.name for user in await fs.admin.users.list() if not user.enabled] == ["user0449"]
