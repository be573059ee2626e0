"""Bucket notifications: their rules, and the messages that receivers get."""

import json
import logging
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from minio import Minio
from minio.notificationconfig import NotificationConfig, PrefixFilterRule, QueueConfig, SuffixFilterRule
from minio.xml import marshal

from raftfs.common.outgoing.webhook import Webhook
from raftfs.interfaces.s3.notify.position import STATE_DIRECTORY
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.main import run
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.webhooks import (
    ALL,
    DELETE,
    KEY,
    MARKER,
    PUT,
    Receiver,
    configure,
    notifying_gateway,
    receiver,
    rule,
    secret,
)
from tests.support.polling import wait_for

__all__ = ["receiver", "secret"]  # fixtures


def key_filter(*pairs: tuple[str, str]) -> dict[str, Any]:
    return {"Key": {"FilterRules": [{"Name": name, "Value": value} for name, value in pairs]}}


def test_valid_rules_are_stored_and_invalid_ones_are_rejected_by_name(
    endpoint: Endpoint, bucket: str, secret: Path, receiver: Receiver
) -> None:
    with notifying_gateway(endpoint, secret, {"kept": receiver.url}) as other:
        s3 = other.client()
        queued = rule("kept", Id="a", Filter=key_filter(("prefix", "in/ "), ("suffix", ".csv")))
        topic = {"Id": "b", "TopicArn": "arn:raftfs:sns::kept:webhook", "Events": [f"s3:{MARKER}"]}
        configure(s3, bucket, queued, TopicConfigurations=[topic])
        function = {"LambdaFunctionArn": "arn:aws:lambda:x", "Events": ALL}
        wrong: list[tuple[str, list[dict[str, Any]], dict[str, Any]]] = [
            ("::other:", [rule("other")], {}),
            ("s3:ObjectAccessed", [rule("kept", ["s3:ObjectCreated:*", "s3:ObjectAccessed:*"])], {}),
            ("http://127.0.0.1:1", [rule("kept", QueueArn="http://127.0.0.1:1")], {}),
            ("s3:ObjectCreated:Copy", [rule("kept", ["s3:ObjectCreated:Copy"])], {}),
            ("infix", [rule("kept", Filter=key_filter(("infix", "a")))], {}),
            ("Prefix", [rule("kept", Filter=key_filter(("prefix", "a"), ("Prefix", "b")))], {}),
            ("Id a", [queued, queued], {}),
            ("CloudFunctionConfiguration", [], {"LambdaFunctionConfigurations": [function]}),
            ("EventBridgeConfiguration", [], {"EventBridgeConfiguration": {}}),
        ]
        for name, rules, more in wrong:
            with pytest.raises(ClientError, match=name):
                configure(s3, bucket, *rules, **more)
        found = s3.get_bucket_notification_configuration(Bucket=bucket)
        assert (found["QueueConfigurations"], found["TopicConfigurations"]) == ([queued], [topic])
        assert STATE_DIRECTORY[1:] not in [each["Name"] for each in s3.list_buckets()["Buckets"]]

        minio = Minio(other.url.removeprefix("http://"), access_key=other.key, secret_key=other.secret, secure=False)
        filters = {"prefix_filter_rule": PrefixFilterRule("a"), "suffix_filter_rule": SuffixFilterRule("z")}
        arn = "arn:minio:sqs:us-east-1:kept:webhook"
        config = NotificationConfig(queue_config_list=[QueueConfig(events=ALL, config_id="c", queue=arn, **filters)])
        minio.set_bucket_notification(bucket, config)
        assert marshal(minio.get_bucket_notification(bucket)) == marshal(config)  # older SDK releases lack __eq__
        minio.delete_bucket_notification(bucket)
        assert marshal(minio.get_bucket_notification(bucket)) == marshal(NotificationConfig())


def test_changes_through_any_interface_are_notified_per_object(
    endpoint: Endpoint, bucket: str, secret: Path, receiver: Receiver
) -> None:
    fs, top, dead = endpoint.fs, f"/{bucket}", f"http://127.0.0.1:{free_ports(1)[0]}"
    with notifying_gateway(endpoint, secret, {"dead": dead, "doors": receiver.url}) as other:
        s3 = other.client()
        fs.write(f"{top}/before", b"")
        configure(s3, bucket, rule("dead"), rule("doors", Id="all"))
        etag = s3.put_object(Bucket=bucket, Key="d/ä +", Body=b"abc")["ETag"].strip('"')
        first, revision = receiver.next_record(), fs.stat(f"{top}/d/ä +").revision
        fields = {"key": "d/%C3%A4+%2B", "size": 3, "eTag": etag, "sequencer": f"{revision:016X}"}
        assert (first["s3"]["object"], first["s3"]["configurationId"]) == (fields, "all")
        assert (first["s3"]["bucket"]["name"], first["userIdentity"]) == (bucket, {"principalId": other.key})

        s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/d/ä +")
        upload = {"Bucket": bucket, "Key": "parts"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        assert receiver.next_events(2, "size") == [(PUT, "copy", 3), (PUT, "parts", 4)]

        with fs.transaction() as together:
            together.write(f"{top}/tmp", b"1")
            together.rename(f"{top}/tmp", f"{top}/d/x")
        fs.set_metadata(f"{top}/d/x", {"a": "b"})
        assert receiver.next_events(1, "eTag") == [
            (PUT, "d/x", s3.head_object(Bucket=bucket, Key="d/x")["ETag"].strip('"'))
        ]
        fs.remove(f"{top}/d/ä +")
        s3.put_object(Bucket=bucket, Key="d/x-y/")
        assert receiver.next_events(2) == [(DELETE, fields["key"]), (PUT, "d/x-y/")]

        fs.rename(f"{top}/d", f"{top}/e")
        fs.copy(f"{top}/e", f"{top}/f")
        fs.remove(f"{top}/e", recursive=True)
        fs.trash.restore(f"{top}/e")
        steps = (DELETE, "d"), (PUT, "e"), (PUT, "f"), (DELETE, "e"), (PUT, "e")
        assert receiver.next_events(10) == [(kind, f"{name}/{key}") for kind, name in steps for key in ("x", "x-y/")]
        fs.write(f"{top}-outside/x/new", b"", parents=True)
        fs.rename(f"{top}-outside", f"{top}/e", replace=True)
        assert receiver.next_events(3) == [(DELETE, "e/x"), (PUT, "e/x/new"), (DELETE, "e/x-y/")]

        configure(s3, bucket, rule("doors", [f"s3:{DELETE}"], Filter=key_filter(("prefix", "f/"), ("suffix", "/"))))
        s3.put_object(Bucket=bucket, Key="f/z/")
        fs.remove(top, recursive=True)
        assert receiver.next_events(2) == [(DELETE, "f/x-y/"), (DELETE, "f/z/")]


def test_repeated_rule_is_stored_once_and_may_have_wildcards(
    endpoint: Endpoint, bucket: str, secret: Path, receiver: Receiver
) -> None:
    """The rule is what `mc event add` appends by default."""
    added = rule("repeated", [*ALL, "s3:ObjectAccessed:*"], Filter=key_filter(("prefix", "*/in"), ("suffix", "*.json")))
    with notifying_gateway(endpoint, secret, {"repeated": receiver.url}) as other:
        s3, stored = other.client(), []
        for _ in range(3):
            configure(s3, bucket, *stored, added)
            stored = s3.get_bucket_notification_configuration(Bucket=bucket)["QueueConfigurations"]
        assert stored == [{**added, "Id": stored[0]["Id"]}]
        for key in ("a/in/1.json", "a/in/2.jsonl", "in/3.json", "a/b/in/4.json"):
            s3.put_object(Bucket=bucket, Key=key)
        assert receiver.next_events(2) == [(PUT, "a/in/1.json"), (PUT, "a/b/in/4.json")]


def test_receiver_in_the_format_of_minio_gets_its_token_and_one_record_per_change(
    endpoint: Endpoint, bucket: str, secret: Path, receiver: Receiver
) -> None:
    receivers = {"minio": Webhook(receiver.url, None, token=secret)}
    with notifying_gateway(endpoint, secret, {}, receivers=receivers, record_formats={"minio": "minio"}) as other:
        s3 = other.client()
        configure(s3, bucket, rule("minio"), rule("minio", [f"s3:{PUT}", "s3:ObjectCreated:Copy"]))
        s3.put_object(Bucket=bucket, Key="d/ä +", Body=b"abc", ContentType="a/b", Metadata={"two-words": "value"})
        s3.delete_object(Bucket=bucket, Key="d/ä +")
        (headers, created), (_, removed) = receiver.posts.get(timeout=30), receiver.posts.get(timeout=30)
    assert (headers["Authorization"], headers["webhook-signature"]) == (f"Bearer {KEY.decode()}", None)
    document = json.loads(created)
    (record,) = document["Records"]
    assert (document["EventName"], document["Key"]) == (f"s3:{PUT}", f"{bucket}/d/ä +")
    assert (record["eventName"], record["eventSource"]) == (f"s3:{PUT}", "minio:s3")
    fields = record["s3"]["object"]
    assert (fields["key"], fields["size"], fields["contentType"]) == ("d%2F%C3%A4+%2B", 3, "a/b")
    assert fields["userMetadata"] == {"content-type": "a/b", "X-Amz-Meta-Two-Words": "value"}
    assert json.loads(removed)["EventName"] == f"s3:{DELETE}"


def test_notifications_include_version_ids(endpoint: Endpoint, bucket: str, secret: Path, receiver: Receiver) -> None:
    with notifying_gateway(endpoint, secret, {"versions": receiver.url}) as other:
        s3 = other.client()
        configure(s3, bucket, rule("versions"))
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        calls = (PUT, s3.put_object, "k"), (MARKER, s3.delete_object, "k"), (MARKER, s3.delete_object, "none")
        expected = [(kind, key, call(Bucket=bucket, Key=key)["VersionId"]) for kind, call, key in calls]
        assert receiver.next_events(3, "versionId") == expected
        s3.delete_object(Bucket=bucket, Key="k", VersionId=expected[1][2])
        assert receiver.next_events(1, "versionId") == expected[:1]
        s3.delete_object(Bucket=bucket, Key="k", VersionId=expected[0][2])
        assert receiver.next_events(1, "versionId") == [(DELETE, "k", None)]


def test_another_gateway_resumes_delivery_after_a_kill(
    endpoint: Endpoint, bucket: str, secret: Path, receiver: Receiver
) -> None:
    fs, lease, (port,) = endpoint.fs, f"{STATE_DIRECTORY}/killed", free_ports(1)
    for name in "abc":
        fs.write(f"/{bucket}/d/{name}", b"", parents=True)
    words = ["s3", "run", "--listen", f"127.0.0.1:{port}", "--notify", f"killed={receiver.url}"]
    store = {"RAFTFS_ENDPOINTS": fs.options.endpoints[0], "RAFTFS_TOKEN": fs.options.token or ""}
    with ExitStack() as stack:
        process = stack.enter_context(
            subprocess.Popen([*raftfs_command(), *words, "--notify-secret", secret], env=raftfs_environment() | store)
        )
        stack.callback(process.kill)
        wait_for(lambda: fs.exists(f"{lease}.json"))
        other = stack.enter_context(notifying_gateway(endpoint, secret, {"killed": receiver.url}))
        configure(other.client(), bucket, rule("killed"))
        receiver.rejected_key = "e/b"
        fs.copy(f"/{bucket}/d", f"/{bucket}/e")
        a, b, again = receiver.next_events(3, "id")
        assert (a[1], b[1], again) == ("e/a", "e/b", b)
        process.kill()
        process.wait()
        receiver.rejected_key = ""
        fs.leases.release(lease)  # instead of waiting for it to expire
        while (event := receiver.next_events(1, "id")[0])[1] != "e/c":
            assert event in (a, b)
            again = event
        assert again == b
    with notifying_gateway(endpoint, secret, {"killed": receiver.url}):  # a clean stop repeats at most the last event
        fs.remove(f"/{bucket}/e/a")
        assert receiver.next_events(1) in ([(DELETE, "e/a")], [(PUT, "e/c")])


def test_saving_a_position_does_not_trigger_other_saves(
    endpoint: Endpoint, bucket: str, secret: Path, receiver: Receiver
) -> None:
    with notifying_gateway(endpoint, secret, {"one": receiver.url, "two": receiver.url}) as other:
        configure(other.client(), bucket, rule("one"), rule("two"))
        endpoint.fs.write(f"/{bucket}/k", b"")
        assert receiver.next_record()["id"] != receiver.next_record()["id"]
    revision = endpoint.fs.list_page("/").revision
    with notifying_gateway(endpoint, secret, {"one": receiver.url, "two": receiver.url}):
        time.sleep(0.3)
    # Any due position is saved at shutdown. One is due again only if the previous shutdown interrupted a post.
    assert endpoint.fs.list_page("/").revision <= revision + 2 * receiver.posts.qsize()


def test_position_from_another_timeline_is_discarded(
    endpoint: Endpoint, bucket: str, secret: Path, receiver: Receiver
) -> None:
    """Restoring a backup puts the position file into a store with different revisions."""
    fs, urls, position = endpoint.fs, {"restored": receiver.url}, f"{STATE_DIRECTORY}/restored.json"
    with notifying_gateway(endpoint, secret, urls) as other:
        configure(other.client(), bucket, rule("restored"))
    fs.write(position, json.dumps(json.loads(fs.read(position)) | {"timeline": "f" * 32}).encode())
    revision = fs.write(f"/{bucket}/restored", b"").revision
    with notifying_gateway(endpoint, secret, urls):
        wait_for(lambda: fs.stat(position).revision > revision)
        fs.write(f"/{bucket}/new", b"")
        assert receiver.next_events(1) == [(PUT, "new")]


@pytest.mark.parametrize("cluster", ["another", "s3-tests"])
def test_nothing_is_delivered_while_the_position_cannot_be_saved(
    endpoint: Endpoint, bucket: str, secret: Path, receiver: Receiver, caplog: pytest.LogCaptureFixture, cluster: str
) -> None:
    caplog.set_level(logging.INFO, "raftfs.interfaces.s3.notify")
    fs, name, urls = endpoint.fs, f"site-{cluster}", {f"site-{cluster}": receiver.url}
    with notifying_gateway(endpoint, secret, urls) as other:
        configure(other.client(), bucket, rule(name))
    position = f"{STATE_DIRECTORY}/{name}.json"
    fs.write(position, json.dumps(json.loads(fs.read(position)) | {"cluster": cluster}).encode())
    fs.write(f"/{bucket}/mirrored", b"")
    # This token can take the lease, but not write.
    token = fs.admin.tokens.create(name, ["reader:/", f"writer:{STATE_DIRECTORY}/{name}"])
    with notifying_gateway(endpoint, secret, urls, token):
        wait_for(lambda: "until its delivery position can be saved" in caplog.text)
        revision = fs.write(f"/{bucket}/mirrored", b"").revision
        fs.admin.tokens.revoke(name)
        fs.admin.tokens.create(name, ["admin:/"], token=token)
        wait_for(lambda: fs.stat(position).revision > revision)
        fs.write(f"/{bucket}/own", b"")
        assert receiver.next_events(1) == [(PUT, "own")]


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["a:b=http://127.0.0.1:1"], "takes NAME=URL"),
        (["a=127.0.0.1"], "must begin with http://"),
        (["a=http://127.0.0.1:1", "--notify", "a=http://127.0.0.1:2"], "the name a more than once"),
        (["a=http://127.0.0.1:1", "--notify-format", "a=gcs"], "aws or minio"),
        (["a=http://127.0.0.1:1", "--notify-format", "b=minio"], "the webhook b"),
        (["a=http://127.0.0.1:1", "--notify-token", "a=/dev/null"], "must be one line"),
    ],
)
def test_invalid_receivers_are_rejected_at_startup(
    secret: Path, capfd: pytest.CaptureFixture[str], words: list[str], said: str
) -> None:
    assert run(["s3", "run", "--notify-secret", str(secret), "--notify", *words])
    assert said in capfd.readouterr().err
