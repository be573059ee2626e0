"""Unpickled clients, filesystems and files share their connections, but each is closed by itself."""

import pickle
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftfs.testing import LocalCluster
from tests.support.clusters import WAIT_S_MAX
from tests.system.hosts.conftest import Launcher


def test_copies_need_no_descriptors_of_their_own(launcher: Launcher) -> None:
    script = """
        import fsspec, gc, pickle, resource, workload
        fs = workload.shared
        fs.write(PATH, bytes(2_000_000))
        fs.snapshots.create("copies")
        resource.setrlimit(resource.RLIMIT_NOFILE, (40, 40))

        def use_copies(original, use):
            copies = [pickle.loads(pickle.dumps(original)) for _ in range(40)]
            assert all(map(use, copies))
            del copies[:-1]
            gc.collect()
            assert use(copies[0])

        with workload.leaving_nothing():
            use_copies(fs, lambda copy: copy.exists(PATH))
        for options in {}, {"at": "copies"}:
            filesystem = fsspec.filesystem("raftfs", **options)
            use_copies(filesystem, lambda copy: copy.info(PATH))
            use_copies(filesystem.open(PATH, cache_type="none"), lambda copy: copy.read(1))
    """
    launcher.run_script(script)


def test_closing_a_copy_ends_its_own_calls_and_files_only(cluster: LocalCluster) -> None:
    pickled = pickle.dumps(cluster.client())
    is_waiting = threading.Event()
    with ThreadPoolExecutor() as pool, pickle.loads(pickled) as closed, pickle.loads(pickled) as other:
        closed.mkdir("/closing")

        def watch() -> None:
            with closed.watch("/closing") as events:
                is_waiting.set()
                next(events)

        watching = pool.submit(watch)
        discarded = closed.open("/closing/discarded", "wb")
        with other.watch("/closing") as events, other.lease("/closing", ttl_s=120) as lease:
            with other.open("/closing/kept", "wb", lease=lease):
                assert is_waiting.wait(WAIT_S_MAX)
                closed.close()
                for call in (lambda: watching.result(WAIT_S_MAX), discarded.close, closed.revision):
                    with pytest.raises(RuntimeError, match="closed"):
                        call()
            assert next(events).changes[0].path == "/closing/kept"
    with pickle.loads(pickled) as later:
        assert not later.exists("/closing/discarded")
