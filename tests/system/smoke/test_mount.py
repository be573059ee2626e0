"""A smoke test of one file through two mounts. The slower mount tests are in ``tests/interfaces/mount``."""

from tests.interfaces.mount.conftest import SharedDirectory, mounts, place, store

__all__ = ["mounts", "place", "store"]  # fixtures


def test_closed_file_is_visible_through_another_mount(place: SharedDirectory) -> None:
    (place.here / "file").write_bytes(b"first")
    assert (place.there / "file").read_bytes() == b"first"
    with (place.there / "file").open("ab") as file:
        file.write(b" second")
    (place.there / "file").rename(place.there / "moved")
    assert [path.name for path in place.here.iterdir()] == ["moved"]
    assert place.fs.read(f"{place.path}/moved") == b"first second"
