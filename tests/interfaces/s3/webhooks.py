"""A webhook receiver, and a gateway that sends bucket notifications to it."""

import base64
import hmac
import json
import queue
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
from aws_lambda_powertools.utilities.parser.models import S3Model

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.options import Options
from raftfs.common.outgoing.webhook import Webhook
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from tests.interfaces.s3.conftest import Endpoint

KEY = b"0123456789abcdef" * 2
ALL = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]
PUT, DELETE, MARKER = "ObjectCreated:Put", "ObjectRemoved:Delete", "ObjectRemoved:DeleteMarkerCreated"


class Receiver:
    """A webhook receiver that responds with 503 for the key ``rejected_key`` and accepts all others."""

    def __init__(self) -> None:
        self.url, self.rejected_key = "", ""
        self.posts = queue.Queue[tuple[Any, bytes]]()

    def next_record(self) -> dict[str, Any]:
        """Verify the next post's signature and return its record, with the ``webhook-id`` header as ``id``."""
        headers, body = self.posts.get(timeout=30)
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        assert headers["webhook-signature"] == f"v1,{base64.b64encode(hmac.digest(KEY, signed, 'sha256')).decode()}"
        S3Model.model_validate_json(body)  # AWS's own parser accepts every record
        (record,) = json.loads(body)["Records"]
        return {**record, **record["s3"]["object"], "id": headers["webhook-id"]}

    def next_events(self, count: int, *fields: str) -> list[tuple[Any, ...]]:
        return [tuple(map(self.next_record().get, ("eventName", "key", *fields))) for _ in range(count)]


@pytest.fixture
def receiver(monkeypatch: pytest.MonkeyPatch) -> Iterator[Receiver]:
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    hook = Receiver()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(503 if f'"key":"{hook.rejected_key}"'.encode() in body else 204)
            self.end_headers()
            hook.posts.put((self.headers, body))

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        hook.url = f"http://127.0.0.1:{server.server_port}/hook"
        yield hook
        server.shutdown()
        thread.join()


@pytest.fixture
def secret(tmp_path: Path) -> Path:
    (tmp_path / "secret").write_bytes(KEY)
    return tmp_path / "secret"


@contextmanager
def notifying_gateway(
    endpoint: Endpoint, secret: Path, urls: dict[str, str], token: str | None = None, **more: Any
) -> Iterator[Endpoint]:
    """Run another gateway for the same cluster, with these receivers."""
    options = Options(endpoint.fs.options.endpoints, token=token or endpoint.fs.options.token)
    config = S3Config("127.0.0.1:0", receivers={name: Webhook(url, secret) for name, url in urls.items()})._replace(
        **more
    )
    thread, server = EventLoopThread(), S3Server(config, AccessKeyCache(options))
    thread.run(server.__aenter__())
    try:
        yield endpoint._replace(url=server.url)
    finally:
        thread.run(server.__aexit__(None, None, None))
        thread.stop()


def rule(name: str, events: list[str] = ALL, **more: Any) -> dict[str, Any]:
    return {"QueueArn": f"arn:raftfs:sqs::{name}:webhook", "Events": events, **more}


def configure(s3: Any, bucket: str, *rules: dict[str, Any], **more: Any) -> None:
    config = {"QueueConfigurations": list(rules), **more}
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=config)
