"""The clients work at every point of a program's life: in log handlers, in many event loops, and while it exits."""

import pytest

from raftfs.testing import LocalCluster
from tests.system.hosts.conftest import Launcher


def test_client_works_after_the_main_thread_and_at_exit(launcher: Launcher, cluster: LocalCluster) -> None:
    script = """
        import atexit, threading

        @atexit.register  # before the import, so it runs after any function that raftfs registers
        def save():
            workload.use(workload.shared)
            file.write(filesystem.cat_file(PATH) + b", exit")
            file.close()

        def outlive():
            threading.main_thread().join()
            workload.run()
            filesystem.pipe_file(PATH, b"thread")

        import fsspec, workload
        filesystem = fsspec.filesystem("raftfs")
        file = workload.shared.open(PATH, "wb")
        threading.Thread(target=outlive).start()
    """
    launcher.run_script(script)
    with cluster.client() as fs:
        assert fs.read(launcher.path) == b"thread, exit"


@pytest.mark.parametrize("can_start_threads", [True, False])
def test_client_can_first_be_imported_at_exit(launcher: Launcher, can_start_threads: bool) -> None:
    script = f"""
        import atexit, threading

        @atexit.register
        def save():
            if not {can_start_threads}:  # as at the system's limit
                threading.stack_size(2**60)
            import workload
            print(workload.run())
    """
    assert launcher.run_script(script) == "done\n"


def test_client_can_be_created_while_the_interpreter_shuts_down(launcher: Launcher, cluster: LocalCluster) -> None:
    script = """
        import gc, sys, raftfs

        class Saver:
            def __del__(self):
                with raftfs.connect() as fs:
                    fs.write_text(PATH, f"finalizing: {sys.is_finalizing()}")

        gc.set_threshold(10**9)  # only the last collection finds the cycle
        saver = Saver()
        saver.cycle = saver
        del saver
    """
    launcher.run_script(script)
    with cluster.client() as fs:
        assert fs.read_text(launcher.path) == "finalizing: True"


def test_client_without_a_thread_fails_inside_another_event_loop(launcher: Launcher) -> None:
    script = """
        import asyncio, atexit, threading, raftfs

        async def write(fs):
            try:
                fs.write(PATH, b"")
            except RuntimeError as error:
                print(error)

        @atexit.register
        def save():
            threading.stack_size(2**60)  # no thread can start
            with raftfs.connect() as fs:
                asyncio.run(write(fs))
                print(fs.exists(PATH))
    """
    assert launcher.run_script(script) == "Cannot run the event loop while another loop is running\nFalse\n"


def test_unclosed_client_discards_its_uploads_at_exit(launcher: Launcher, cluster: LocalCluster) -> None:
    script = """
        import raftfs, sys
        fs = raftfs.connect()
        file = fs.open(PATH, "wb")
        while not fs.admin.uploads.list():
            file.write(bytes(2**20))
        sys.stderr = sys.stdout
    """
    assert f"{launcher.path} was never closed" in launcher.run_script(script)
    with cluster.client() as fs:
        assert fs.admin.uploads.list() == []


def test_log_handlers_can_write_to_the_store(launcher: Launcher, cluster: LocalCluster) -> None:
    script = """
        import logging.config, logging.handlers, os, raftfs
        fs = raftfs.connect()

        class Handler(logging.Handler):
            def __init__(self):
                super().__init__()
                fs.mkdir(PATH)

            def emit(self, record):
                fs.append(PATH + "/log", record.getMessage().encode() + b"\\n")
                with raftfs.connect() as other:
                    other.exists(PATH)

        root = {"level": "DEBUG", "handlers": ["store"]}
        handlers = {"store": {"()": Handler}}
        logging.config.dictConfig({"version": 1, "disable_existing_loggers": False, "handlers": handlers, "root": root})
        (handler,) = logging.root.handlers
        logging.info("first")

        os.mkdir("tree")
        os.symlink(os.__file__, "tree/link")
        with handler.lock:  # as while another thread logs
            fs.put_tree("tree", PATH + "/tree", follow_links=True)  # logs a warning on the event loop
        while b"symbolic link" not in fs.read(PATH + "/log"):
            pass

        logging.root.handlers = [logging.handlers.MemoryHandler(100, target=handler)]
        logging.info("buffered")
    """
    launcher.run_script(script)
    with cluster.client() as fs:
        first, _, last = fs.read_text(f"{launcher.path}/log").splitlines()
    assert (first, last) == ("first", "buffered")


def test_async_client_uses_no_default_executor_and_leaves_nothing_in_ended_loops(launcher: Launcher) -> None:
    script = """
        import asyncio, logging, warnings, raftfs, workload
        fs = raftfs.AsyncClient()

        async def use():
            await asyncio.get_running_loop().shutdown_default_executor()
            await workload.use_async(fs)

        for _ in range(2):
            with workload.leaving_nothing():
                asyncio.run(use())

        warnings.simplefilter("ignore", ResourceWarning)  # asyncio's own, for loops that were not shut down
        logging.getLogger("asyncio").addFilter(lambda record: "Task was destroyed" not in record.msg)
        fs = raftfs.AsyncClient()
        with workload.leaving_nothing():
            for _ in range(30):
                loop = asyncio.new_event_loop()
                loop.run_until_complete(fs.exists("/"))
                loop.close()
            asyncio.run(fs.close())
    """
    launcher.run_script(script)


def test_stalled_sources_delay_no_other_call(launcher: Launcher) -> None:
    script = """
        import asyncio, threading, raftfs, workload
        stalled = []
        resume = threading.Event()

        def stall():
            stalled.append(True)
            resume.wait()
            yield b"late"

        async def main():
            async with raftfs.AsyncClient(deadline_s=120) as fs, asyncio.TaskGroup() as group:
                for number in range(40):
                    group.create_task(fs.write(f"{PATH}-{number}", stall()))
                while len(stalled) < 40:
                    await asyncio.sleep(0.01)
                await workload.use_async(fs)
                resume.set()

        asyncio.run(main())
    """
    launcher.run_script(script)


def test_forked_child_continues_a_reader_and_leaves_the_rest_to_its_parent(launcher: Launcher) -> None:
    script = """
        import gc, os, sys, raftfs
        data = os.urandom(3_000_000)
        with raftfs.connect() as fs:
            fs.write(PATH, data)
            with fs.open(PATH, "rb") as reader, fs.watch("/") as events, fs.open(PATH, "wb") as writer:
                reader.read(1)
                writer.write(b"parent")
                if os.fork() == 0:
                    assert reader.read() == data[1:]
                    try:
                        next(events)
                    except RuntimeError as error:
                        print(error)
                    sys.exit()
                assert os.wait()[1] == 0
                assert reader.read() == data[1:]
                writer.close()
                assert next(events).changes[0].path == PATH
            assert fs.read(PATH) == b"parent"
    """
    assert "parent process" in launcher.run_script(script)


def test_clients_notice_a_fork_without_hooks(launcher: Launcher) -> None:
    script = """
        import ctypes, forking_web, os, sys, time

        sys.setswitchinterval(1000)  # no thread may ask for the GIL during the fork
        time.sleep(0.2)
        if ctypes.PyDLL(None).fork() == 0:
            print(forking_web.wsgi({}, lambda *_: None), flush=True)
            os._exit(0)
        assert os.wait()[1] == 0
    """
    assert launcher.run_script(script) == "[b'done']\n"


def test_greenlets_share_a_client_and_see_no_event_loop(launcher: Launcher) -> None:
    script = """
        from gevent import monkey
        monkey.patch_all()
        import asyncio, os, fsspec, gevent, raftfs, workload
        fs = workload.shared

        fs.mkdir(PATH)
        with fs.watch(PATH) as events:
            with gevent.Timeout(0.01, False):
                next(events)
            waiting = gevent.spawn(next, events)
            gevent.joinall([gevent.spawn(workload.use, fs) for _ in range(3)], raise_error=True)
            fsspec.filesystem("raftfs", direct=False).pipe_file(PATH + "/a", b"a")
            assert waiting.get().changes[0].path == PATH + "/a"
        assert asyncio._get_running_loop() is None

        before = len(os.listdir("/proc/self/fd"))
        for _ in range(10):
            with raftfs.connect() as other:
                other.put(os.__file__, PATH + "/b")
        assert len(os.listdir("/proc/self/fd")) < before + 10
    """
    launcher.run_script(script)
