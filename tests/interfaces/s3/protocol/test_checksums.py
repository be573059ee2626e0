"""Checksums: standard check values, incremental updates, and combination from parts."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftfs.interfaces.s3.protocol import attributes, checksums
from raftfs.interfaces.s3.protocol.errors import S3Error


def digest(algorithm: str, *pieces: bytes) -> bytes:
    found = checksums.new_hasher(algorithm)
    for piece in pieces:
        found.update(piece)
    return found.digest()


@pytest.mark.parametrize(
    ("algorithm", "check"), [("crc32", "cbf43926"), ("crc32c", "e3069283"), ("crc64nvme", "ae8b14860a799888")]
)
def test_crcs_match_their_standard_check_values(algorithm: str, check: str) -> None:
    assert digest(algorithm, b"123456789").hex() == check


@given(st.integers(0, 2**32), st.integers(0, 60_000), st.integers(0, 60_000))
def test_incremental_and_combined_crcs_equal_the_crc_of_the_whole(seed: int, first: int, second: int) -> None:
    data = (seed.to_bytes(5, "big") * ((first + second) // 5 + 1))[: first + second]
    for algorithm in ("crc32", "crc32c", "crc64nvme"):
        whole, parts = digest(algorithm, data), [data[:first], data[first:]]
        assert digest(algorithm, *parts) == whole
        joined = checksums.combine_part_checksums(
            algorithm, "FULL_OBJECT", [(digest(algorithm, part), len(part)) for part in parts]
        )
        assert joined == checksums.encode(whole)


def test_combined_crc_of_a_5_gib_part_equals_that_of_its_halves() -> None:
    def combine(*parts: tuple[bytes, int]) -> bytes:
        return checksums.decode("crc64nvme", checksums.combine_part_checksums("crc64nvme", "FULL_OBJECT", parts))

    first, half = (digest("crc64nvme", b"first"), 5), (bytes(range(8)), 5 * 2**29)
    assert combine(first, (combine(half, half), 5 * 2**30)) == combine(first, half, half)


def test_unknown_checksum_algorithm_is_rejected() -> None:
    assert checksums.algorithm_of_header("x-amz-checksum-type") is None
    with pytest.raises(S3Error, match="NotImplemented"):
        checksums.algorithm_of_header("x-amz-checksum-xxhash3")


def test_part_checksums_are_dropped_when_metadata_would_be_too_large() -> None:
    parts = [(1, attributes.build_checksums(b"", ("crc32", bytes(4))))] * 300
    stored = attributes.parts_to_metadata(parts, "upload")
    tags = attributes.tags_to_metadata({str(number): "x" * 256 for number in range(10)})
    assert attributes.drop_part_checksums_if_too_big(stored, tags) == tags
    changes = attributes.drop_part_checksums_if_too_big(stored, {**tags, "a": "x" * 4000})
    assert [key for key, value in changes.items() if value is None] == ["s3:partsums"]
