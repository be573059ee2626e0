"""The wire format, against bytes that are written out by hand. `make test-kubernetes` checks it against the kubelet."""

import pytest

from raftfs.interfaces.csi.node import messages
from raftfs.interfaces.csi.node.protobuf import decode, encode


def test_a_request_is_decoded_and_its_unknown_fields_are_skipped() -> None:
    data = b"".join(
        [
            b"\x0a\x02id",
            b"\x12\x06\x0a\x01k\x12\x01v",
            b"\x1a\x02/s",
            b"\x22\x81\x01" + b"t" * 129,
            b"\x2a\x13" + b"\x12\x0d\x0a\x01x\x12\x02ro\x12\x04soft" + b"\x1a\x02\x08\x05",
            b"\x30\x01",
            b"\x42\x07\x0a\x01a\x12\x02\xc3\xa9",
            b"\x42\x03\x0a\x01b",
            b"\x48\xac\x02",
            b"\x51" + bytes(8),
            b"\xa5\x06" + bytes(4),
        ]
    )
    capability = messages.VolumeCapability(messages.MountAccess(["ro", "soft"]), messages.Choice(5))
    expected = messages.PublishRequest("id", "/s", "t" * 129, capability, True, {"a": "é", "b": ""})
    assert decode(data, messages.PublishRequest) == expected


def test_a_response_is_encoded_without_its_default_values() -> None:
    stats = messages.VolumeStats([messages.Usage(0, 2**35, 300, messages.BYTES)], messages.Condition())
    assert encode(stats) == b"\x0a\x0c" + b"\x10\x80\x80\x80\x80\x80\x01" + b"\x18\xac\x02" + b"\x20\x01" + b"\x12\x00"


@pytest.mark.parametrize("data", [b"\x0a", b"\x0a\x05id", b"\x0b", b"\x0a\x01\xff", b"\x30" + b"\xff" * 10 + b"\0"])
def test_a_malformed_message_is_rejected(data: bytes) -> None:
    with pytest.raises(ValueError):
        decode(data, messages.PublishRequest)
