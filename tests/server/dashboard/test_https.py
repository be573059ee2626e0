"""The dashboard as it is deployed: over HTTPS, with an identity provider on another site. Files go in and come out."""

import io
import random
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs import connect
from raftfs.client import Client
from raftfs.testing import LocalCluster
from raftfs.testing.ports import free_ports
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import ROW, choose_folder, log_in, run_action
from tests.server.dashboard.single_sign_on import sign_in, stored_token
from tests.support.identity_providers import CLIENT_ID, SCOPES, oidc_provider
from tests.system.tls.invalid_certificates import valid_certificate

FILES = {
    "empty.txt": b"",
    "lines 100%.txt": b"one\r\ntwo\n",
    "année 2026/deeper/a#b?.bin": bytes(range(256)),
    "année 2026/large.bin": random.Random(1).randbytes(3 * 1024 * 1024),  # too large for a batch
}


@pytest.fixture(scope="module")
def cluster(shared_browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    directory = tmp_path_factory.mktemp("provider")
    tls = valid_certificate(directory / "ca", "provider")
    (port,) = free_ports(1)
    provider = {
        "name": "npm",
        "issuer": f"https://localhost:{port}",
        "ca": str(tls.ca),
        "client_id": CLIENT_ID,
        "scopes": list(SCOPES),
    }
    with (
        LocalCluster(nodes=1, tls=True, auth=True, providers=[provider]) as cluster,
        oidc_provider(directory, [f"{cluster.url}/"], port, tls),
    ):
        yield cluster


@pytest.fixture(autouse=True)
def signed_out(browser: Browser) -> None:
    browser.open("about:blank")
    browser.clear_cookies()


def test_user_signs_in_through_the_provider_and_downloads_a_file(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    client.write("/team/plan.txt", b"a plan", parents=True)
    client.admin.bindings.create("staff", "npm", "groups", "staff", ["reader:/team"])
    sign_in(browser, cluster, "/team")
    browser.find(ROW, "plan.txt")
    assert browser.chrome.current_url == f"{cluster.url}/#/team"
    assert browser.run("return location.protocol") == "https:"
    with connect(cluster.url, token=stored_token(browser), ca=cluster.ca) as session:
        assert session.auth.whoami().person == "npm:editor"
    run_action(browser, "plan.txt", "Download")
    assert browser.take_download() == b"a plan"


@pytest.mark.parametrize("way", ["chosen", "dropped"])
def test_folder_is_uploaded_with_all_its_bytes(
    browser: Browser, cluster: LocalCluster, client: Client, tmp_path: Path, way: str
) -> None:
    folder = tmp_path / "papers"
    for name, data in FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)
    client.mkdir(f"/{way}")
    log_in(browser, cluster, f"/{way}")
    if way == "chosen":
        choose_folder(browser, folder)
    else:
        browser.drop("#files", folder)
    browser.find("#uploads h2", f"{len(FILES)} files uploaded")
    stored = {entry.path: client.read(entry.path) for entry in client.glob(f"/{way}/**/*.*")}
    assert stored == {f"/{way}/papers/{name}": data for name, data in FILES.items()}


def test_file_and_folder_are_downloaded_with_all_their_bytes(
    browser: Browser, cluster: LocalCluster, client: Client
) -> None:
    for name, data in FILES.items():
        client.write(f"/stored/papers/{name}", data, parents=True)
    log_in(browser, cluster, "/stored/papers/année 2026")
    run_action(browser, "large.bin", "Download")
    assert browser.take_download() == FILES["année 2026/large.bin"]

    log_in(browser, cluster, "/stored")
    run_action(browser, "papers", "Download")
    with zipfile.ZipFile(io.BytesIO(browser.take_download())) as archive:
        unpacked = {member.filename: archive.read(member) for member in archive.infolist() if not member.is_dir()}
    assert unpacked == {f"papers/{name}": data for name, data in FILES.items()}
