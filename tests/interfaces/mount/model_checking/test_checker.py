"""Runs a few seeds of the random checks; ``python -m tests.interfaces.mount.model_checking.checker`` runs more.
Also tests that the checker accepts a correct file system and detects lost data."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.interfaces.mount.conftest import skip_unless_mountable
from tests.interfaces.mount.model_checking.checker import CHECK_KINDS, MountPoints, deploy, run_check
from tests.interfaces.mount.model_checking.single_mount import SingleMountCheck
from tests.interfaces.mount.model_checking.trace import Difference
from tests.interfaces.mount.model_checking.two_mounts import TwoMountCheck
from tests.support.stages import quick_first


@pytest.fixture(scope="module")
def mount_points(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MountPoints]:
    skip_unless_mountable()
    with deploy(tmp_path_factory.mktemp("checker")) as deployment:
        yield deployment.mount_points


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", quick_first(2, range(40)))
@pytest.mark.parametrize("kind", CHECK_KINDS)
def test_random_operations_on_mounts_match_the_model(
    mount_points: MountPoints, tmp_path: Path, kind: str, seed: int
) -> None:
    run_check(kind, seed, mount_points, tmp_path)


@pytest.fixture
def folders(tmp_path: Path) -> tuple[str, str]:
    for name in ("one", "other"):
        (tmp_path / name).mkdir()
    return str(tmp_path / "one"), str(tmp_path / "other")


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(10))
def test_checker_accepts_a_local_disk(folders: tuple[str, str], seed: int) -> None:
    one, other = folders
    SingleMountCheck(one, one, other, seed).run()
    TwoMountCheck([one, one], seed).run()


class ByteLosingCheck(SingleMountCheck):
    """Shortens every file by one byte after each fsync, in only one of the two directories."""

    def _sync(self) -> None:
        super()._sync()
        for file in Path(self._mounted).iterdir():
            with file.open("ab") as opened:
                opened.truncate(max(0, file.stat().st_size - 1))


def test_checker_detects_a_lost_byte(folders: tuple[str, str]) -> None:
    one, other = folders
    with pytest.raises(Difference, match=r"(?s)seed 1, one mount.*expected"):
        ByteLosingCheck(one, one, other, 1).run()


class HalfLosingCheck(TwoMountCheck):
    """Loses the second half of the file after all machines have closed it."""

    def _close(self, *files: int) -> None:
        path = Path(self._folders[0], self._name)
        before = path.read_bytes()
        super()._close(*files)
        path.write_bytes(before[: len(before) // 2])


def test_checker_detects_lost_writes_of_another_machine(folders: tuple[str, str]) -> None:
    with pytest.raises(Difference, match=r"(?s)seed 1, two mounts.*expected"):
        HalfLosingCheck([folders[0], folders[0]], 1).run()
