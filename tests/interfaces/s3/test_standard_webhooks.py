"""A secret created as raftfs advises works with the Standard Webhooks library."""

import base64
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
from standardwebhooks import Webhook as Verifier

from raftfs_cli.main import run
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.webhooks import Receiver, configure, notifying_gateway, receiver, rule

__all__ = ["receiver"]  # a fixture

URL = "http://127.0.0.1:1/"


@pytest.fixture(autouse=True)
def environment(endpoint: Endpoint, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTFS_ENDPOINTS", endpoint.fs.options.endpoints[0])
    monkeypatch.setenv("RAFTFS_TOKEN", endpoint.fs.options.token or "")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def follow_advice(capfd: pytest.CaptureFixture[str], *words: str) -> Verifier:
    """Create FILE with the command in the error message, and return the library's verifier for it."""
    assert run(list(words)) != 0
    (command,) = re.findall(r"`(.*?openssl.*?)`", " ".join(capfd.readouterr().err.split()))
    subprocess.run(command, shell=True, check=True)
    return Verifier(Path("FILE").read_text(encoding="ascii").strip())


def verify(receiver: Receiver, verifier: Verifier) -> Any:
    headers, body = receiver.posts.get(timeout=30)
    return verifier.verify(body, dict(headers))


def post_one(endpoint: Endpoint, bucket: str, receiver: Receiver) -> None:
    since = endpoint.fs.write(f"/{bucket}/ä", b"").revision - 1
    words = ["--since", str(since), "--count", "1", "--post", receiver.url, "--secret", "FILE"]
    assert run(["watch", f"/{bucket}", *words]) == 0


@pytest.mark.parametrize("more", [[], ["--secret", "short"]])
def test_watch_posts_pass_standard_webhooks_verification(
    endpoint: Endpoint, bucket: str, receiver: Receiver, capfd: pytest.CaptureFixture[str], more: list[str]
) -> None:
    Path("short").write_bytes(b"x")
    verifier = follow_advice(capfd, "watch", "/", "--post", URL, *more)
    post_one(endpoint, bucket, receiver)
    assert verify(receiver, verifier)["changes"][0]["path"] == f"/{bucket}/ä"


def test_bucket_notifications_pass_standard_webhooks_verification(
    endpoint: Endpoint, bucket: str, receiver: Receiver, capfd: pytest.CaptureFixture[str]
) -> None:
    verifier = follow_advice(capfd, "s3", "run", "--notify", f"standard={URL}")
    with notifying_gateway(endpoint, Path("FILE"), {"standard": receiver.url}) as other:
        configure(other.client(), bucket, rule("standard"))
        other.client().put_object(Bucket=bucket, Key="a", Body=b"")
        assert verify(receiver, verifier)["Records"][0]["s3"]["object"]["key"] == "a"


def test_secret_without_the_whsec_prefix_is_used_as_the_raw_key(
    endpoint: Endpoint, bucket: str, receiver: Receiver, caplog: pytest.LogCaptureFixture
) -> None:
    text = b"0f" * 32
    Path("FILE").write_bytes(text)
    post_one(endpoint, bucket, receiver)
    assert "encode that text in base64" in caplog.text
    assert verify(receiver, Verifier(base64.b64encode(text).decode()))
