"""All callers of a gateway share its connections, and each request still carries only its own caller's credentials."""

import logging
from functools import partial

import pytest

from raftfs.limits import FRAMED_BODY_BYTES_MAX
from tests.interfaces.s3.gateway_pair import DATA, HOST, GatewayPair, exchange, signed, ways, write
from tests.server.api.fast_path_servers import requires_fast_path

__all__ = ["ways"]
pytestmark = requires_fast_path
LONG = bytes(FRAMED_BODY_BYTES_MAX + 1)


def create_keys(ways: GatewayPair, bucket: str, count: int) -> list[tuple[str, str]]:
    """Return keys that may each use only the directory with their name, which has the object ``kept``."""
    fs = ways.endpoint.fs
    keys = []
    for number in range(count):
        name = f"{bucket}-{number}"
        fs.write(f"/{bucket}/{name}/kept", DATA, parents=True)
        keys.append((name, fs.admin.tokens.create(name, [f"writer:/{bucket}/{name}"], s3=True)))
    return keys


def status_of(response: bytes) -> int:
    return int(response.split()[1])


@pytest.mark.parametrize("path", ["fast", "slow"])
def test_two_keys_alternate(ways: GatewayPair, bucket: str, path: str, caplog: pytest.LogCaptureFixture) -> None:
    first, second = create_keys(ways, bucket, 2)
    url = getattr(ways, path).url
    caplog.set_level(logging.INFO, logger="raftfs.audit")

    def read(key: tuple[str, str], target: str, **options: str) -> bytes:
        return signed(ways.endpoint, target, key=key[0], secret=key[1], **options)

    def send(request: bytes, has_fast_path: bool = False) -> int:
        if has_fast_path and path == "fast":
            return status_of(ways.via_fast_path(lambda: request))
        return status_of(exchange(url, request))

    for owner, other in [(first, second), (second, first)] * 2:
        directory = f"/{bucket}/{owner[0]}"
        for name, body in (("small", DATA), ("long", LONG)):  # in a frame, and over HTTP
            target = f"{directory}/{name}"
            assert send(write(owner, target, body), body is DATA) == 200
            assert send(write(other, target, body)) == 403
            for options, expected in (({}, 200), ({"method": "HEAD"}, 200), ({"Range": "bytes=1-2"}, 206)):
                assert send(read(owner, target, **options), body is DATA) == expected
                assert send(f"GET {target} HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode()) == 403
                assert send(read(other, target, **options)) == 403
            assert send(write(other, target, None)) == 403
            assert send(write(owner, target, None)) == 204
        listing = f"/{bucket}?list-type=2&prefix={owner[0]}%2F"
        assert (send(read(owner, listing)), send(read(other, listing))) == (200, 403)

    records = [one.audit for one in caplog.records if one.name == "raftfs.audit" and "caller" in one.audit]
    for (owner_name, _), (other_name, _) in [(first, second), (second, first)]:
        for name in ("small", "long"):
            found = [one for one in records if f"/{bucket}/{owner_name}/{name}" in one.get("paths", ())]
            assert {one["caller"] for one in found if one["status"] < 300} == {owner_name}
            assert {one["caller"] for one in found if one["status"] == 403} == {other_name}


def test_new_keys_open_no_connections(ways: GatewayPair, bucket: str) -> None:
    def read(name: str, secret: str) -> None:
        request = partial(signed, ways.endpoint, f"/{bucket}/{name}/kept", key=name, secret=secret)
        assert ways.via_fast_path(request).endswith(DATA)

    def connections_to_the_node() -> set[str]:
        port = int(ways.endpoint.fs.options.endpoints[0].rpartition(":")[2])
        with open("/proc/net/tcp") as table:
            rows = [line.split()[1:3] for line in table]
        return {local for local, remote in rows if remote.endswith(f":{port:04X}")}

    first, *others = create_keys(ways, bucket, 21)
    read(*first)
    before = connections_to_the_node()
    for key in others:
        read(*key)
    assert before
    assert len(connections_to_the_node() - before) < len(others) / 2  # other clients of the node may connect meanwhile
