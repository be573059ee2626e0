"""Signs in to the dashboard through the pages of an identity provider."""

from typing import Any

from selenium.webdriver.common.keys import Keys

from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.support.identity_providers import PASSWORD


def stored_token(browser: Browser) -> Any:
    return browser.run("return localStorage.getItem('raftfs-token')")


def submit_provider_forms(browser: Browser, provider: str, user: str) -> None:
    browser.find("input[name=login], input[name=user]").send_keys(user)
    browser.find("input[name=password]").send_keys(PASSWORD, Keys.ENTER)
    if provider == "npm":
        browser.click("button", "Continue")


def sign_in(browser: Browser, cluster: LocalCluster, address: str, user: str = "editor", provider: str = "npm") -> None:
    browser.open(f"{cluster.url}/#{address}")
    browser.click("#providers button", provider)
    submit_provider_forms(browser, provider, user)
