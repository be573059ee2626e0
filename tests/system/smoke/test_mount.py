"""A smoke test of one file through two mounts. The slower mount tests are in ``tests/mount``."""

from __future__ import annotations

from tests.mount.conftest import Place, mounts, place, store

__all__ = ["mounts", "place", "store"]  # fixtures


def test_what_one_closes_the_other_reads(place: Place) -> None:
    (place.here / "file").write_bytes(b"first")
    assert (place.there / "file").read_bytes() == b"first"
    with (place.there / "file").open("ab") as file:
        file.write(b" second")
    (place.there / "file").rename(place.there / "moved")
    assert [path.name for path in place.here.iterdir()] == ["moved"]
    assert place.fs.read(f"{place.path}/moved") == b"first second"
