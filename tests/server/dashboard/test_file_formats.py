"""The dashboard with data from other programs (tables, times and modes), and with requests that fail."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from selenium.webdriver.common.keys import Keys

from raftfs import connect
from raftfs.client import Client
from raftfs.common.disk.file_attributes import for_new_contents, modification_ms
from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, log_in, row, wait_for_events
from tests.support.clusters import wait_until

TABLES = {
    "0,5;2,25\n1,5;3,75\n": [["0,5", "2,25"], ["1,5", "3,75"]],
    "0,5;2,25": [["0,5", "2,25"]],
    "a;b\n0,5;2,25\n1;2\n": [["a", "b"], ["0,5", "2,25"], ["1", "2"]],
    "0,5\t2,25\n1,5\t3,75\n": [["0,5", "2,25"], ["1,5", "3,75"]],
    "Name, first;Sum, net\nDoe, J;1,5\n": [["Name, first", "Sum, net"], ["Doe, J", "1,5"]],
    "Report, May\n\na;b\n0,5;2,25\n": [["Report, May"], ["a", "b"], ["0,5", "2,25"]],
    "weight\n0,5\n12\n1,25\n": [["weight"], ["0,5"], ["12"], ["1,25"]],
    "1,2\n3,4\n": [["1", "2"], ["3", "4"]],
    "id,tags\n1,a;b;c;d\n2,e;f;g;h\n": [["id", "tags"], ["1", "a;b;c;d"], ["2", "e;f;g;h"]],
    '1,"a;b"\n2,"c;d"\n': [["1", "a;b"], ["2", "c;d"]],
    'a, b\n1, "x, y"\n': [["a", " b"], ["1", "x, y"]],
    'size;name\n5" disk;a,b\n': [["size", "name"], ['5" disk', "a,b"]],
    "a|b\n1,5|\n": [["a", "b"], ["1,5", ""]],
    "a,b\n1,": [["a", "b"], ["1", ""]],
    "sep=;\na,b,c;d\n": [["a,b,c", "d"]],
    '"SEP=,"\na;b,c\n': [["a;b", "c"]],
    "sep=^\na^b\n": [["a", "b"]],
    "sep=\t\na,b\tc\n": [["a,b", "c"]],
    "sep=;\n": [],
    "\n\n": [],
}
TIMES = [
    {"mtime": "1600000000"},
    {"mtime": "1600000000.123456789"},
    {"mtime": "2020-09-13T14:26:40.123456789+02:00"},
    {"mtime": "0"},
    {"mtime": "-2.5"},
    {"mc-attrs": "atime:1#0/gid:0/mode:33188/mtime:1600000000#5000000/uid:0"},
    {"s3cmd-attrs": "atime:1/mtime:1500000000/uid:0"},
    *({"mtime": text} for text in ("", "soon", "1e9", "999999999999", "9" * 400, "2020-13-45T00:00:00Z")),
]


def call_js(browser: Browser, module: str, function: str, *arguments: object) -> object:
    return browser.run(f"return import('./ui/{module}.js').then(found => found.{function}(...{json.dumps(arguments)}))")


@contextmanager
def blocked_requests(browser: Browser, pattern: str) -> Iterator[None]:
    """Make the page's requests that match ``pattern`` fail, as if a proxy rejected them."""
    browser.run(
        "const real = window.realFetch = window.fetch;"
        f"window.fetch = (target, options) => String(target).includes({json.dumps(pattern)})"
        """ ? Promise.resolve(new Response('{"detail": "blocked"}', {status: 403})) : real(target, options)"""
    )
    try:
        yield
    finally:
        browser.run("window.fetch = window.realFetch")


@pytest.mark.deep
def test_csv_separators_are_detected(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster)
    assert {text: call_js(browser, "viewer/csv", "parseTable", text, "a.csv") for text in TABLES} == TABLES


@pytest.mark.sample(1)
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_csv_from_excel_is_displayed_in_each_encoding(
    browser: Browser, cluster: LocalCluster, client: Client, encoding: str
) -> None:
    data = "sep=;\r\nGröße;€\r\n0,5;2,25\r\n".encode(encoding)
    client.write(f"/tables/{encoding}.csv", data, parents=True, content_type="text/csv; charset=undefined")
    log_in(browser, cluster, f"/tables/{encoding}.csv")
    browser.find("#viewer .sheet td")
    assert browser.texts("#viewer .sheet :is(th, td)") == ["Größe", "€", "0,5", "2,25"]


@pytest.mark.deep
def test_preserved_times_are_parsed_as_by_the_command_line(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster)
    for metadata in TIMES:
        found = call_js(browser, "api/file_attributes", "preservedTime", metadata)
        assert (42 if found is None else found) == modification_ms(metadata, 42), metadata


@pytest.mark.deep
def test_the_list_shows_and_sorts_by_preserved_times(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    for name, text in (("nonsense", "999999999999"), ("2020", "1600000000"), ("2001", "1000000000")):
        client.write(f"/times/{name}", b"", metadata={"mtime": text}, parents=True)
    log_in(browser, cluster, "/times")
    browser.find(f'{row("2001")} time[datetime^="2001-09-09"]')
    wait_for_events(browser)
    browser.click("[data-column=changed] button")

    def wait_for_order(*names: str) -> None:
        browser.wait(f"the order {names}", lambda: browser.texts(f"{ROW} .name") == list(names))

    wait_for_order("nonsense", "2020", "2001")
    client.write("/times/2011", b"", metadata={"mc-attrs": "mtime:1300000000#0"})
    wait_for_order("nonsense", "2020", "2011", "2001")
    client.write("/times/2001", b"new")
    wait_for_order("2001", "nonsense", "2020", "2011")


def test_an_edit_keeps_the_owner_but_not_the_time(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    metadata = {"mode": "35264", "uid": "7", "mtime": "5", "note": "ä", "mc-attrs": "mode:1/mtime:5#0", "s3:sums": "1"}
    client.write("/edited/a.txt", b"old", metadata=metadata, parents=True)
    log_in(browser, cluster, "/edited/a.txt")
    browser.click("#viewer button", "Edit")
    browser.find("#viewer textarea").send_keys("new", Keys.CONTROL, "s")
    wait_until("the edit", lambda: b"new" in client.read("/edited/a.txt"))
    expected = {"mode": "0100700", "uid": "7", "note": "ä", "mc-attrs": "mode:1"}
    assert client.stat("/edited/a.txt").metadata == expected == for_new_contents(metadata)


@pytest.mark.deep
def test_file_count_is_hidden_while_an_error_is_shown(browser: Browser, cluster: LocalCluster, client: Client) -> None:
    def assert_only_the_error_is_shown() -> None:
        browser.find("#files-problem:not([hidden])")
        assert browser.texts("#files-note") in ([], [""])
        assert not browser.find_all("#invite *")

    client.write("/counted/a", b"", parents=True)
    log_in(browser, cluster, "/counted")
    browser.find("#files-note", "1 item")
    wait_for_events(browser)
    browser.run("location.hash = '#/missing'")
    assert_only_the_error_is_shown()
    browser.click("[data-column=size] button")  # redraws the list
    assert_only_the_error_is_shown()
    client.mkdir("/missing")
    browser.find("#files-note", "This folder is empty")
    browser.wait_gone("#files-problem:not([hidden])")
    client.rmdir("/missing")
    assert_only_the_error_is_shown()


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("view", "target"),
    [("shared", "shares"), ("snapshots", "snapshots"), ("quotas", "quotas"), ("tokens", "tokens")],
)
def test_empty_table_is_hidden_while_an_error_is_shown(
    browser: Browser, cluster: LocalCluster, view: str, target: str
) -> None:
    shown = ".view:not([hidden]) :is(.inviting, .wide):not([hidden])"
    log_in(browser, cluster, view)
    browser.find(".view:not([hidden]) .inviting:not([hidden])")
    with blocked_requests(browser, f"v1/{target}"):
        browser.click("#views a", "Files")
        browser.find("#views a[aria-current]", "Files")
        browser.open(f"{cluster.url}/#{view}")
        browser.find(".table-state .bad", "blocked")
        assert not browser.find_all(shown)


@pytest.mark.deep
def test_cluster_statistics_are_hidden_while_an_error_is_shown(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster, "cluster")
    browser.find("#missing", "under-replicated")
    with blocked_requests(browser, "v1/cluster"):
        browser.find("#state", "blocked")
        browser.find("#missing", "status is unavailable")
        assert not browser.find_all("#members li")
    browser.find("#members li")


@pytest.mark.deep
@pytest.mark.parametrize("with_shares", [True, False])
def test_revoking_a_token_offers_to_revoke_its_public_shares(
    browser: Browser, cluster: LocalCluster, client: Client, with_shares: bool
) -> None:
    name = f"sharer-{with_shares}"
    path = client.write(f"/{name}", b"").path
    with connect(cluster.url, token=client.admin.tokens.create(name, ["writer:/"])) as sharer:
        sharer.shares.create(path)
        sharer.shares.create(path, public=True)
    log_in(browser, cluster, "tokens")
    browser.click(f'[aria-label="Revoke {name}"]')
    offer = browser.find("dialog[open] label", f"if it was stolen): {path}")
    if with_shares:
        offer.click()
    browser.click("dialog button", "Revoke")
    browser.wait_gone(".table tr", name)
    assert [share.type for share in client.shares.list() if share.path == path] == ([] if with_shares else ["public"])
