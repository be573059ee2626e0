"""A server adopts new certificate files only if they work where the previous ones did."""

import asyncio
import os
import shutil
import signal
import subprocess

import pytest

from raftfs import AsyncClient
from raftfs.client.doctor import diagnose
from raftfs.common.net import certificates, tls
from raftfs.config import ClientTLS, FrontendTLS, NodeConfig
from raftfs.errors import ConfigError
from raftfs.server.offline.check import check_files
from raftfs.testing.processes import raftfs_command
from tests.support.clusters import run_cluster, wait_until
from tests.system.tls.invalid_certificates import BOTH_USAGES, issue_with_validity, valid_certificate

LOADERS = {
    "peer": lambda files: tls.peer_credentials(files, "n1"),
    "node": lambda files: tls.node_credentials(files, ask=True, host="n1"),
    "frontend": tls.frontend_credentials,
    "gateway": lambda files: tls.frontend_credentials(FrontendTLS(cert=files.cert, key=files.key), files.ca),
    "dialing": tls.dialing_credentials,
}
RENEWALS = {  # the differences from a good certificate, the reason, and who rejects it
    "good": ({}, "", ()),
    "expired": ({"end_days": -1}, "has expired", LOADERS),
    "not yet valid": ({"start_days": 1}, "not yet valid", LOADERS),
    "no clientAuth": ({"usages": BOTH_USAGES[:1]}, "client authentication", ("peer", "node", "dialing")),
    "no serverAuth": ({"usages": BOTH_USAGES[1:]}, "server authentication", ("peer", "node", "frontend", "gateway")),
    "other name": ({"name": "n2"}, "not valid for 'n1'", ("peer", "node")),
    "unknown CA": ({"issuer": "other"}, "issuer", LOADERS),
}


@pytest.fixture
def files(tmp_path):
    certificates.make_ca(tmp_path / "other", subject="another CA")
    return ClientTLS(**valid_certificate(tmp_path / "ca", "n1").model_dump())


def renew(files, issuer=None, name="n1", **options):
    folder = files.ca.parent
    options = {"start_days": -30, "end_days": 30} | options
    new = issue_with_validity(folder.with_name(issuer or folder.name), folder / "new", name, **options)
    shutil.copyfile(new.cert, files.cert)
    shutil.copyfile(new.key, files.key)


@pytest.mark.parametrize("server", LOADERS)
@pytest.mark.parametrize("renewal", RENEWALS)
def test_renewal_is_tried_for_each_use(files, server, renewal):
    options, reason, rejecting = RENEWALS[renewal]
    credentials = LOADERS[server](files)
    assert not credentials.failed_uses
    before = credentials.expires_ms
    renew(files, **options)
    assert credentials.reload() == (server not in rejecting)
    assert (credentials.expires_ms == before) == (server in rejecting)
    if server in rejecting:
        assert reason in credentials.reload_problem


def test_use_that_never_worked_prevents_no_renewal(files):
    credentials = tls.node_credentials(files, host="proxy.example")
    renew(files)
    assert credentials.reload()
    renew(files, end_days=-1)
    assert not credentials.reload()


def test_gateway_may_change_to_a_ca_of_the_system(files, tmp_path, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "other" / "ca.crt"))
    credentials = LOADERS["gateway"](files)
    renew(files, issuer="other")
    assert credentials.reload()


async def test_certificate_is_adopted_when_it_becomes_valid(files):
    credentials = tls.peer_credentials(files, "n1")
    before = credentials.expires_ms
    renew(files, start_days=3 / 86_400)
    async with asyncio.timeout(60):
        while credentials.expires_ms == before:
            await credentials.reload_if_changed()
            await asyncio.sleep(0.2)
    assert credentials.reload_problem is None
    assert credentials.reload_failures <= 1


def test_doctor_and_the_check_of_files_name_the_cause(tmp_path):
    with run_cluster(tmp_path, nodes=1, tls=True) as cluster:
        config = NodeConfig.load(cluster.dir / "n1" / "raftfs.toml")
        renew(config.peer_tls, usages=BOTH_USAGES[:1])
        cluster.kill("n1", signal.SIGHUP)
        wait_until("the rejection", lambda: "fails client authentication" in cluster.log_path("n1").read_text())
        environment = os.environ | cluster.environment
        doctor = subprocess.run([*raftfs_command(), "doctor"], env=environment, capture_output=True, check=False)
        assert b"fails client authentication" in doctor.stdout
        with pytest.raises(ConfigError, match="fails client authentication"):
            check_files(config)
        cluster.kill("n1")
        cluster.start("n1")
        wait_until("the error", lambda: "other members may reject" in cluster.log_path("n1").read_text())


def test_doctor_checks_frontends_and_gateways(tmp_path):
    servers = ("frontend", "s3")

    async def run_doctor():
        token = cluster.token.read_text().strip()
        async with AsyncClient(cluster.url, ca=ca, token=token) as client:
            return await diagnose(client)

    async def find_problems():
        diagnosis = await run_doctor()
        return [(one.where, one.what) for one in diagnosis.findings if one.about == "certificate"]

    def install(server, **options):
        new = issue_with_validity(ca.parent, tmp_path / "new", server, start_days=-300, **options)
        shutil.copyfile(new.cert, ca.with_name(f"{server}.crt"))
        shutil.copyfile(new.key, ca.with_name(f"{server}.key"))
        cluster.kill(server, signal.SIGHUP)

    def only_reports(text):
        problems = asyncio.run(find_problems())
        return {(where, text in what) for where, what in problems} == {(cluster.url_of(one), True) for one in servers}

    with run_cluster(tmp_path / "cluster", nodes=1, tls=True, auth=True, s3=True) as cluster:
        ca = NodeConfig.load(cluster.dir / "n1" / "raftfs.toml").peer_tls.ca
        assert not asyncio.run(find_problems())
        for server in servers:
            install(server, end_days=-1)
        wait_until("the rejections", lambda: only_reports("authentication: certificate has expired"))
        for server in servers:
            install(server, end_days=2)
        wait_until("the warnings", lambda: only_reports("expires in 2.0 days"))
        assert not asyncio.run(run_doctor()).notes
        cluster.kill("s3")
        (note,) = asyncio.run(run_doctor()).notes
        assert f"the certificates of {cluster.url_of('s3')} were not checked" in note
        cluster.start("s3")
        install("s3", end_days=-1)
        cluster.kill("s3")
        cluster.start("s3", wait=False)
        wait_until(
            "the expiry", lambda: "has expired" in dict(asyncio.run(find_problems())).get(cluster.url_of("s3"), "")
        )


def test_expiry_includes_only_the_issuing_ca(tmp_path):
    left_over = certificates.make_ca(tmp_path / "old", days=1)
    (issuer,) = certificates.read(certificates.make_ca(tmp_path / "ca", days=2))
    files = issue_with_validity(tmp_path / "ca", tmp_path, "n1", start_days=-1, end_days=300)
    files.ca.write_bytes(left_over.read_bytes() + files.ca.read_bytes())
    assert tls.peer_credentials(files).expires_ms == issuer.not_after_ms


@pytest.mark.parametrize(("days_left", "warns"), [(6, False), (2, False), (1, True)])
def test_short_lived_certificate_warns_only_near_its_end(files, caplog, days_left, warns):
    renew(files, start_days=days_left - 6.5, end_days=days_left)
    tls.peer_credentials(files)
    assert ("expires in" in caplog.text) == warns
