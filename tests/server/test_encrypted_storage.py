"""Recognizing encrypted storage. tests/system/operations/test_disk_recipes.py does so on a real fscrypt directory."""

from pathlib import Path

from raftfs.server.encrypted_storage import find_encryption_problem, is_device_encrypted


def test_device_is_encrypted_only_if_every_path_to_a_disk_is(tmp_path: Path) -> None:
    def device(name: str, *lower: Path, uuid: str = "") -> Path:
        """Create a directory like that of a block device in sysfs."""
        path = tmp_path / name
        (path / "slaves").mkdir(parents=True)
        for one in lower:
            (path / "slaves" / one.name).symlink_to(one)
        if uuid:
            (path / "dm").mkdir()
            (path / "dm" / "uuid").write_text(f"{uuid}\n")
        return path

    disk = device("sda")
    luks = device("dm-0", disk, uuid="CRYPT-LUKS2-1f-data")
    plain = device("dm-1", disk, uuid="CRYPT-PLAIN-data")
    array = device("md0", luks, plain)
    partition = device("md0/md0p1")
    (partition / "partition").write_text("1\n")
    for encrypted in (luks, plain, array, device("dm-2", partition, uuid="LVM-a")):
        assert is_device_encrypted(encrypted), encrypted

    half = device("dm-3", luks, disk, uuid="LVM-b")
    for other in (disk, half, device("dm-4", disk, uuid="CRYPT-INTEGRITY-data"), tmp_path / "missing"):
        assert not is_device_encrypted(other), other


def test_error_confirms_nothing(tmp_path: Path) -> None:
    assert "could not be examined" in str(find_encryption_problem(tmp_path / "missing"))
