"""What a program's signal handler raises reaches the program, and its exit disturbs none of its threads."""

import pytest

from tests.system.hosts.conftest import Launcher


def test_error_of_a_signal_handler_reaches_the_caller(launcher: Launcher) -> None:
    script = """
        import fsspec, gc, queue, signal, sys, raftfs
        fs = raftfs.connect()
        fs.mkdir(PATH)
        fs.leases.acquire(PATH, ttl_s=300)
        watch = fs.watch(PATH).__enter__()
        filesystem = fsspec.filesystem("raftfs")
        gc.disable()  # Python discards what is raised in a finalizer

        def on_alarm(*_):
            raise error

        def expect_error(call):
            try:
                call()
            except Exception as raised:
                assert raised is error, repr(raised)
            else:
                raise AssertionError(f"{error!r} was lost")

        signal.signal(signal.SIGALRM, on_alarm)
        for error in TimeoutError(), queue.Empty(), OSError(), InterruptedError(), RuntimeError(), IndexError():
            for wait in lambda: watch.poll(30), lambda: fs.lease(PATH, timeout=30).__enter__():
                expect_error(lambda: (signal.setitimer(signal.ITIMER_REAL, 0.05), wait()))

        def signal_while_waking_the_loop(frame, event, function):
            if event == "c_return" and function.__name__ == "send":
                signal.raise_signal(signal.SIGALRM)

        error = TimeoutError()
        for client in fs, filesystem:
            sys.setprofile(signal_while_waking_the_loop)
            expect_error(lambda: client.exists(PATH))
            assert client.exists(PATH)
    """
    launcher.run_script(script)


def test_interrupted_start_of_a_client_leaves_no_thread(launcher: Launcher) -> None:
    script = """
        import sys, threading, raftfs

        def interrupt(frame, event, argument):
            if event == "return" and frame.f_code.co_qualname == function:
                raise error

        for function in "Thread.start", "EventLoopThread._start", "ClientRuntime.start":
            for error in KeyboardInterrupt(), RuntimeError():
                try:
                    sys.setprofile(interrupt)
                    with raftfs.connect():
                        pass
                except BaseException as raised:
                    print(raised is error)
        for thread in set(threading.enumerate()) - {threading.current_thread()}:
            thread.join()
    """
    assert launcher.run_script(script) == "True\n" * 6


@pytest.mark.parametrize(
    "first", ["", pytest.param("from gevent import monkey; monkey.patch_all()", marks=pytest.mark.deep, id="gevent")]
)
def test_exit_raises_nothing_in_daemon_threads(launcher: Launcher, first: str) -> None:
    script = f"""
        {first}
        import fsspec, pickle, sys, threading, time, warnings, raftfs
        from raftfs.client.finalizers import Finalizer
        warnings.filterwarnings("ignore", "unclosed transport")  # the exit may interrupt a connection attempt
        Finalizer(raftfs, lambda: time.sleep(0.5))  # runs last, and gives the threads time to fail
        fs = raftfs.connect()
        copy = pickle.loads(pickle.dumps(fs))
        filesystem = fsspec.filesystem("raftfs")
        fs.write(PATH + "/a", b"a", parents=True)
        fs.leases.acquire(PATH, ttl_s=300)
        written = fs.open(PATH + "/b", "wb")
        read = filesystem.open(PATH + "/a", cache_type="none")

        def repeat(call):
            while True:
                call()
                time.sleep(0.01)

        for call in (
            lambda: next(fs.watch(PATH)),
            lambda: next(copy.watch(PATH)),
            lambda: fs.lease(PATH).__enter__(),
            lambda: list(fs.list(PATH)),
            lambda: (written.write(b"b"), written.flush()),
            lambda: filesystem.cat_file(PATH + "/a"),
            lambda: (read.seek(0), read.read()),
        ):
            threading.Thread(target=repeat, args=[call], daemon=True).start()
        time.sleep(0.3)
        sys.stderr = sys.stdout
    """
    (error,) = launcher.run_script(script).splitlines()
    assert error.startswith(f"raftfs: error: {launcher.path}/b was never closed")
