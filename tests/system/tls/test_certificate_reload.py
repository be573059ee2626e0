"""Reloading certificates in a running server: valid files take effect, and invalid ones are reported and ignored."""

import asyncio
import logging
import re
import shutil
from pathlib import Path

import pytest

from raftfs import AsyncClient
from raftfs.common.net import certificates
from raftfs.common.net.tls import Credentials, frontend_credentials, watch_certificate_files
from raftfs.config import FrontendTLS
from raftfs.errors import ConfigError, NotTrusted
from tests.system.tls.invalid_certificates import issue_with_validity, valid_certificate
from tests.system.tls.server import running_server

EXPIRY_METRIC = "raftfs_certificate_expiry_timestamp_seconds"
FAILURES_METRIC = "raftfs_certificate_reload_failures_total"


def install_certificate(source: Path, live: Path, *, ca: Path | None = None) -> None:
    """Copy the server certificate from ``source`` to the server's directory ``live``, with its own CA or with
    ``ca``."""
    files = valid_certificate(source, "server")
    live.mkdir(exist_ok=True)
    for old, new in ((files.cert, "s.crt"), (files.key, "s.key"), ((ca or source) / "ca.crt", "ca.crt")):
        shutil.copyfile(old, live / new)


def load_credentials(live: Path) -> Credentials:
    return frontend_credentials(FrontendTLS(cert=live / "s.crt", key=live / "s.key", ca=live / "ca.crt"))


async def is_trusted(url: str, ca: Path) -> bool:
    async with AsyncClient(url, ca=ca / "ca.crt") as client:
        try:
            await client.list_page("/")
        except NotTrusted:
            return False
    return True


async def test_new_files_are_used_for_new_connections(tmp_path: Path) -> None:
    old, new, live = (tmp_path / name for name in ("old", "new", "live"))
    install_certificate(old, live)
    credentials = load_credentials(live)
    async with running_server(credentials) as url, AsyncClient(url, ca=old / "ca.crt") as client:
        await client.list_page("/")
        assert (await is_trusted(url, old), await is_trusted(url, new) if valid_certificate(new, "x") else None) == (
            True,
            False,
        )
        install_certificate(new, live)
        assert credentials.reload()
        assert (await is_trusted(url, old), await is_trusted(url, new)) == (False, True)
        await client.list_page("/")  # on the connection that was established before the reload


async def test_invalid_files_keep_the_previous_certificate_in_use(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    good, live = tmp_path / "good", tmp_path / "live"
    install_certificate(good, live)
    credentials = load_credentials(live)
    other = valid_certificate(tmp_path / "other", "server")
    failures = 0
    async with running_server(credentials) as url:
        for corrupt in (
            lambda: (live / "s.key").unlink(),
            lambda: (live / "s.key").write_text("garbage"),
            lambda: (live / "s.key").write_bytes(b""),
            lambda: shutil.copyfile(other.key, live / "s.key"),  # of another certificate
            lambda: (live / "s.crt").write_text("garbage"),
        ):
            install_certificate(good, live)
            corrupt()
            caplog.clear()
            assert not credentials.reload()
            failures += 1
            assert "the previous certificates remain in use" in caplog.text
            assert caplog.records[-1].levelno == logging.ERROR
            assert await is_trusted(url, good)
        async with AsyncClient(url, ca=good / "ca.crt") as client:
            session = client._transport.channel.get_session()
            response = await session.get(f"{url}/metrics", ssl=client._transport.channel._tls_context(url))
            text = await response.text()
    assert f'{FAILURES_METRIC}{{listener="frontend"}} {failures:.1f}' in text
    found = re.search(rf'{EXPIRY_METRIC}{{listener="frontend"}} (\S+)', text)
    assert found is not None
    assert float(found[1]) * 1000 == certificates.read(good / "server.crt")[0].not_after_ms


async def test_changed_files_are_reloaded_once_they_are_stable(tmp_path: Path) -> None:
    old, new, live = (tmp_path / name for name in ("old", "new", "live"))
    install_certificate(old, live)
    credentials = load_credentials(live)
    before = credentials.server
    await credentials.reload_if_changed()
    assert credentials.server is before
    install_certificate(new, live)
    await credentials.reload_if_changed()
    assert credentials.server is before, "it may be in the midst of a change"
    await credentials.reload_if_changed()
    assert credentials.server is not before
    after = credentials.server
    await credentials.reload_if_changed()
    assert credentials.server is after
    assert credentials.reload_failures == 0


async def test_files_that_stay_invalid_are_reported_once(tmp_path: Path) -> None:
    old, live = tmp_path / "old", tmp_path / "live"
    install_certificate(old, live)
    credentials = load_credentials(live)
    (live / "s.key").unlink()
    for _ in range(5):
        await credentials.reload_if_changed()
    assert credentials.reload_failures == 1
    install_certificate(old, live)
    for _ in range(2):
        await credentials.reload_if_changed()
    assert credentials.reload_failures == 1


async def test_server_polls_for_changed_certificate_files(tmp_path: Path) -> None:
    old, new, live = (tmp_path / name for name in ("old", "new", "live"))
    install_certificate(old, live)
    credentials = load_credentials(live)
    before = credentials.server
    async with watch_certificate_files([credentials], period_s=0.01), asyncio.timeout(60):
        install_certificate(new, live)
        while credentials.server is before:  # noqa: ASYNC110 - files set no event
            await asyncio.sleep(0.01)


def test_reload_of_unchanged_systemd_credentials_advises_a_restart(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """systemd copies LoadCredential= files only at startup, so a reload never sees changes to the originals."""
    install_certificate(tmp_path / "ca", tmp_path / "live")
    monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(tmp_path / "live"))
    credentials = load_credentials(tmp_path / "live")
    assert credentials.reload()
    assert "named in LoadCredential=, and restart this server" in caplog.text
    caplog.clear()
    install_certificate(tmp_path / "another", tmp_path / "live")
    assert credentials.reload()
    assert "restart" not in caplog.text


@pytest.mark.parametrize(("end_days", "says"), [(13.5, r"expires in 13\.\d days"), (-1, "has expired"), (15, None)])
def test_expiring_certificate_logs_one_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, end_days: float, says: str | None
) -> None:
    certificates.make_ca(tmp_path / "ca")
    files = issue_with_validity(tmp_path / "ca", tmp_path, "server", start_days=-300, end_days=end_days)
    credentials = frontend_credentials(FrontendTLS(cert=files.cert, key=files.key))
    credentials.warn_if_expiring()
    warnings = [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]
    if says is None:
        assert not warnings
    else:
        assert len(warnings) == 1, "once a day"
        assert re.search(says, warnings[0])


def test_startup_error_names_the_unusable_file(tmp_path: Path) -> None:
    install_certificate(tmp_path / "ca", tmp_path / "live")
    (tmp_path / "live" / "s.key").unlink()
    with pytest.raises(ConfigError, match=r"tls: .*/live/s\.key does not exist"):
        load_credentials(tmp_path / "live")
