"""The client library and the CLI over TLS: which servers they trust, and which errors they report."""

import asyncio
import pickle
import re
import ssl
from pathlib import Path

import pytest

from raftfs import AsyncClient, connect
from raftfs.common.net import certificates
from raftfs.common.net.tls import client_context, frontend_credentials
from raftfs.config import FrontendTLS
from raftfs.errors import ConfigError, InvalidRequest, NotTrusted, Unavailable
from raftfs.testing.processes import raftfs_command
from raftfs_cli.main import run
from raftfs_cli.terminal import exit_codes
from tests.support.ports import free_address
from tests.system.tls.invalid_certificates import issue_with_validity, valid_certificate
from tests.system.tls.server import running_server, server_credentials

LONG_DEADLINE_S = 3600.0
"""A client that retried until this deadline would exceed the test's timeout."""


def client(url: str, **files: Path) -> AsyncClient:
    return AsyncClient(url, deadline_s=LONG_DEADLINE_S, **files)  # type: ignore[arg-type]


async def test_server_with_a_certificate_from_the_configured_ca_is_trusted(tmp_path: Path) -> None:
    ca = tmp_path / "ca"
    async with running_server(server_credentials(ca)) as url, client(url, ca=ca / "ca.crt") as fs:
        assert (await fs.list_page("/")).entries == []


@pytest.mark.parametrize("named", ["no CA", "another CA", "its CA, for another host"])
async def test_untrusted_server_fails_reads_and_writes_immediately(tmp_path: Path, named: str) -> None:
    ca, other = valid_certificate(tmp_path / "ca", "server").ca, valid_certificate(tmp_path / "other", "server").ca
    message, credentials = "self-signed certificate in certificate chain", server_credentials(tmp_path / "ca")
    if named == "its CA, for another host":
        crt = certificates.issue(tmp_path / "ca", "elsewhere")
        message = "IP address mismatch"
        credentials = frontend_credentials(FrontendTLS(cert=crt, key=crt.with_suffix(".key")))
    files = {} if named == "no CA" else {"ca": other if named == "another CA" else ca}
    async with running_server(credentials) as url, client(url, **files) as fs:
        for call in (lambda: fs.list_page("/"), lambda: fs.write("/a", b"x")):
            with pytest.raises(NotTrusted, match=f"its certificate failed verification: {message}"):
                await call()


@pytest.mark.parametrize(
    ("days", "says"), [((-2, -1), "certificate has expired"), ((1, 2), "certificate is not yet valid")]
)
async def test_expired_or_not_yet_valid_server_certificate_is_not_trusted(
    tmp_path: Path, days: tuple[int, int], says: str
) -> None:
    ca = valid_certificate(tmp_path / "ca", "x").ca
    files = issue_with_validity(tmp_path / "ca", tmp_path, "server", start_days=days[0], end_days=days[1])
    credentials = frontend_credentials(FrontendTLS(cert=files.cert, key=files.key))
    async with running_server(credentials) as url, client(url, ca=ca) as fs:
        with pytest.raises(NotTrusted, match=says):
            await fs.list_page("/")


async def test_command_and_server_log_name_an_expired_certificate(tmp_path: Path, caplog) -> None:
    ca = valid_certificate(tmp_path / "ca", "x").ca
    files = issue_with_validity(tmp_path / "ca", tmp_path, "server", start_days=-2, end_days=-1)
    async with running_server(frontend_credentials(FrontendTLS(cert=files.cert, key=files.key))) as url:
        words = [*raftfs_command(), "ls", "/", "--endpoint", url, "--ca", ca]
        command = await asyncio.create_subprocess_exec(*words, stderr=asyncio.subprocess.PIPE)
        _, message = await command.communicate()
    assert b"renew that certificate" in message
    assert b"--ca" not in message
    assert re.search(r"rejected a connection .* certificate expired on \d{4}-", caplog.text)


async def test_error_explains_a_wrong_url_scheme(tmp_path: Path) -> None:
    ca = tmp_path / "ca"
    async with running_server(server_credentials(ca)) as url, client(url.replace("https", "http")) as fs:
        with pytest.raises(InvalidRequest, match="This port requires TLS: the URL must begin with https://"):
            await fs.list_page("/")
        with pytest.raises(InvalidRequest, match="This port requires TLS"):
            await fs.write("/a", b"x" * 3_000_000)
    async with running_server(None) as url, client(url.replace("http", "https"), ca=ca / "ca.crt") as fs:
        with pytest.raises(NotTrusted, match="it does not use TLS on that port"):
            await fs.list_page("/")


async def test_server_that_requires_a_client_certificate_accepts_only_valid_ones(tmp_path: Path) -> None:
    ca = tmp_path / "ca"
    mine, other = valid_certificate(ca, "me"), valid_certificate(tmp_path / "other", "me")
    expired = issue_with_validity(ca, tmp_path, "me", start_days=-2, end_days=-1)
    async with running_server(server_credentials(ca, require_client_cert=True)) as url:
        async with client(url, ca=mine.ca, cert=mine.cert, key=mine.key) as fs:
            assert (await fs.list_page("/")).entries == []
        both = tmp_path / "both.pem"
        both.write_bytes(mine.cert.read_bytes() + mine.key.read_bytes())
        async with client(url, ca=mine.ca, cert=both) as fs:
            assert (await fs.list_page("/")).entries == []
        for files, message in (
            ({}, "certificate required"),
            ({"cert": other.cert, "key": other.key}, "unknown ca"),
            ({"cert": expired.cert, "key": expired.key}, "certificate expired"),
        ):
            async with client(url, ca=mine.ca, **files) as fs:
                for call in (lambda fs=fs: fs.list_page("/"), lambda fs=fs: fs.write("/a", b"x")):
                    with pytest.raises(NotTrusted, match=f"requires one: {message}") as caught:
                        await call()
            assert caught.value.outcome == "not_applied"


async def test_client_skips_an_untrusted_endpoint(tmp_path: Path) -> None:
    ca, other = tmp_path / "ca", tmp_path / "other"
    async with running_server(server_credentials(other)) as wrong, running_server(server_credentials(ca)) as right:
        async with AsyncClient([wrong, right], deadline_s=LONG_DEADLINE_S, ca=ca / "ca.crt") as fs:
            assert (await fs.list_page("/")).entries == []
        async with AsyncClient([wrong, wrong.replace("127.0.0.1", "localhost")], ca=ca / "ca.crt") as fs:
            with pytest.raises(NotTrusted):
                await fs.list_page("/")


async def test_client_reloads_a_changed_ca_file(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    bundle = tmp_path / "ca.crt"
    async with running_server(server_credentials(old)) as before, running_server(server_credentials(new)) as after:
        bundle.write_bytes((old / "ca.crt").read_bytes())
        async with AsyncClient([before], ca=bundle) as fs:
            await fs.list_page("/")
        async with AsyncClient([after], ca=bundle) as fs:
            with pytest.raises(NotTrusted):
                await fs.list_page("/")
            bundle.write_bytes((new / "ca.crt").read_bytes())
            await fs.list_page("/")


def test_certificate_paths_come_from_arguments_or_the_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTFS_CA", "/env/ca")
    monkeypatch.setenv("RAFTFS_CERT", "/env/cert")
    monkeypatch.setenv("RAFTFS_KEY", "/env/key")
    options = connect("https://a:1").options
    assert (options.ca, options.cert, options.key) == ("/env/ca", "/env/cert", "/env/key")
    options = connect("https://a:1", ca="/my/ca", cert="/my/both").options
    assert (options.ca, options.cert, options.key) == ("/my/ca", "/my/both", None)
    assert pickle.loads(pickle.dumps(connect("https://a:1", ca="/my/ca"))).options.ca == "/my/ca"
    monkeypatch.setenv("RAFTFS_CERT", "")
    monkeypatch.setenv("RAFTFS_KEY", "/env/key")
    with pytest.raises(ConfigError, match="key requires cert"):
        connect("https://a:1")


def test_error_names_a_missing_ca_file(tmp_path: Path) -> None:
    url = f"https://{free_address()}"
    with connect(url, ca=tmp_path / "none.crt") as fs, pytest.raises(ConfigError, match=r"none\.crt"):
        fs.list_page("/")
    with connect(url) as fs, pytest.raises(Unavailable):
        fs.list_page("/", timeout=2.0)


def test_cli_accepts_certificate_files_as_options(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    files = valid_certificate(tmp_path, "me")
    url = f"https://{free_address()}"
    words = ["--endpoint", url, "--timeout", "2", "--cert", str(files.cert), "--key", str(files.key)]
    assert run([*words, "--ca", str(tmp_path / "none.crt"), "ls", "/"]) == exit_codes.USAGE
    assert "none.crt" in capfd.readouterr().err
    assert run([*words, "--ca", str(files.ca), "ls", "/"]) == exit_codes.UNAVAILABLE
    assert "cannot reach" in capfd.readouterr().err


def test_strict_default_of_newer_pythons_is_not_inherited(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = client_context().verify_flags
    strict = ssl.create_default_context()
    strict.verify_flags |= ssl.VERIFY_X509_STRICT
    monkeypatch.setattr(ssl, "create_default_context", lambda **_: strict)
    assert client_context().verify_flags == expected
    assert not expected & ssl.VERIFY_X509_STRICT
