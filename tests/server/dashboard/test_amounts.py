"""The dashboard's fields for sizes, counts and durations, compared with the command's parsers."""

import itertools
import json
from collections.abc import Callable
from functools import partial

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs import CorsRule, HistoryPolicy, limits
from raftfs.client import Client
from raftfs.common import amounts
from raftfs.errors import InvalidRequest
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import axe_violations, fill, log_in, submit
from tests.support.repository import ROOT

NUMBERS = [
    "0", "1", "10", "007", "1.5", "1.0", "0.1", ".5", "1.", "0.0000000000000000001", "-1", "+1", "1e3", "1,5", "1,000",
    "1 000", "1.2.3", "0x10", "nan", "", "8", "9007199254740992", "9007199254740993", "9" * 19, "9" * 20,
]  # fmt: skip
UNITS = [
    "", "B", "bytes", "K", "k", "KB", "kb", "Ki", "KiB", "M", "MB", "G", "GB", "Gb", "gib", "T", "TB", "P", "PB", "E",
    "iB", "GG", "Mbit", "%", "ms", "s", "sec", "seconds", "m", "min", "MIN", "minutes", "h", "hrs", "d", "D", "days",
    "w", "weeks", "mo", "months", "y", "yr", "years", "constructor",
]  # fmt: skip
TEXTS = [
    *map("".join, itertools.product(NUMBERS, ("", " ", "\N{NO-BREAK SPACE}"), UNITS)),
    "1h30m", "1h30M", "1h30", "2m30s", "1d6m", "1y6m", "1y6m1h", "1y6mo", "1 hour and 30 minutes", "1d, 2h", "1d and",
    "500ms500ms", "1s" * 8, "1s" * 9, "1G 1M", "ten", "1d\n1h", "1G\nx",
]  # fmt: skip
CALL_FOR_EACH = """
return import("./ui/common/amounts.js").then(amounts => VALUES.map(value => {
  try { return amounts.FUNCTION(value, ...EXTRA); } catch (error) { return error.name === "Error" ? null : `${error}`; }
}));
"""


def call_for_each(browser: Browser, function: str, values: list[str] | list[int], *extra: str) -> list[object]:
    """Return the results of a function in amounts.js, with None for each value that it rejects."""
    script = CALL_FOR_EACH.replace("FUNCTION", function).replace("EXTRA", json.dumps(extra))
    results: list[object] = browser.run(script.replace("VALUES", json.dumps(values)))
    return results


def expected(parse: Callable[[str], int], text: str, maximum: int) -> int | None:
    try:
        value = parse(text)
    except InvalidRequest:
        return None
    return value if value <= maximum else None


def test_parsers_agree_with_those_of_the_command(browser: Browser, cluster: LocalCluster) -> None:
    texts = sorted({text.strip() for text in TEXTS})
    seconds_max = limits.CLOCK_MS_MAX // 1000
    log_in(browser, cluster)
    for function, extra, parse, maximum in (
        ("parseSize", (), amounts.parse_size, limits.QUOTA_BYTES_MAX),
        ("parseCount", (), amounts.parse_count, limits.QUOTA_BYTES_MAX),
        ("parseSeconds", (), amounts.parse_whole_seconds, seconds_max),
        ("parseSeconds", ("s",), partial(amounts.parse_whole_seconds, unit="s"), seconds_max),
    ):
        found = dict(zip(texts, call_for_each(browser, function, texts, *extra), strict=True))
        assert found == {text: expected(parse, text, maximum) for text in texts}, function

    values = [0, 1, 59, 60, 1000, 1024, 1536, 5400, 3650 * 86_400, 10**10, 10**10 + 1, 5 * 2**40, 2**53 - 1, 2**53]
    for function, parse in (
        ("formatExactSize", amounts.parse_size),
        ("formatExactSeconds", amounts.parse_whole_seconds),
    ):
        assert [parse(str(text)) for text in call_for_each(browser, function, values)] == values


def test_no_field_drops_what_is_typed() -> None:
    """A browser's number field turns "10 GB" into 10."""
    static = ROOT / "raftfs/server/dashboard/static"
    assert [file.name for file in static.rglob("*.js") if 'type: "number"' in file.read_text()] == []


def test_quota_takes_sizes_as_the_command_does(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    def stored() -> tuple[int | None, int | None]:
        quota = client.admin.quotas.show("/team")
        return quota.bytes_max, quota.files_max

    edit = '[aria-label="Edit the quota for /team"]'
    client.mkdir("/team")
    client.admin.quotas.set("/team", bytes_max=123_456_789_012_345)
    log_in(browser, cluster, "quotas")
    browser.click(edit)
    fill(browser, "number of files", "10 GB")
    browser.click("dialog button", "Save")
    browser.find("dialog [role=alert]", "Maximum number of files: “10 GB” is not a number such as")
    assert browser.run("return document.activeElement.value") == "10 GB"
    assert axe_violations(browser) == []
    assert stored() == (123_456_789_012_345, None)
    fill(browser, "number of files", "10K")
    submit(browser, "Save")
    assert stored() == (123_456_789_012_345, 10_240)

    browser.find(".table td", "of 10,240")
    browser.click(edit)
    browser.press("10 GB")
    browser.find("dialog .amount", "= 10,000,000,000 bytes (9.3 GiB)")
    browser.press(Keys.TAB, "none")
    submit(browser, "Save")
    assert stored() == (10**10, None)


@pytest.mark.deep
def test_bucket_settings_take_durations(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    def edit(setting: str) -> None:
        log_in(browser, cluster, "buckets/vault")
        browser.click(f'main button[aria-label="Edit: {setting}"]')

    def enter_invalid(label: str, text: str, problem: str) -> None:
        fill(browser, label, text)
        browser.click("dialog button", "Save")
        browser.find("dialog [role=alert]", problem)

    client.buckets.create("vault", versioning="Enabled")
    client.admin.history_policies.set("/vault", HistoryPolicy(age_s=90_061, versions=3))
    client.admin.retention.enable("/vault", mode="governance", days=365)
    client.buckets.set("vault", cors=[CorsRule(origins=["*"], methods=["GET"], max_age_s=1)])

    edit("History policy")
    fill(browser, "per file", "unlimited")
    submit(browser, "Save")
    assert client.buckets.show("vault").history_policy == HistoryPolicy(age_s=90_061)
    edit("History policy")
    enter_invalid("Keep old versions", "90", "not a duration with a unit")
    enter_invalid("Keep old versions", "6m", "write 6min for minutes, or 6mo for months")
    fill(browser, "Keep old versions", "6mo")
    submit(browser, "Save")
    assert client.buckets.show("vault").history_policy == HistoryPolicy(age_s=180 * amounts.DAY_S)

    edit("CORS")
    fill(browser, "Cache preflight", "1h30m")
    submit(browser, "Save")
    assert [rule.max_age_s for rule in client.buckets.show("vault").cors or ()] == [5400]

    for text, period in ((None, (365, None)), ("7 years", (None, 7)), (None, (None, 7)), ("1y6mo", (545, None))):
        edit("Object lock")
        if text is not None:
            enter_invalid("Period", "36h", "not a number of days or years")
            fill(browser, "Period", text)
        submit(browser, "Save")
        assert [(one.days, one.years) for one in client.admin.retention.show_all()] == [period]


@pytest.mark.deep
def test_token_lifetime_takes_a_duration(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    log_in(browser, cluster, "tokens")
    browser.click("main button.main", "New token")
    fill(browser, "Name", "brief")
    fill(browser, "Expires after", "0d")
    browser.click("dialog button", "Create")
    browser.find("dialog [role=alert]", "The minimum is 1 second")
    fill(browser, "Expires after", "12 hours")
    submit(browser, "Create", "Created token brief")
    submit(browser, "Done")
    [token] = client.admin.tokens.list()
    assert token.expires_ms == token.created_ms + 12 * 3_600_000
