"""A worker of a job queue: python job_queue.py

A job is a file in /jobs/todo, and its result is a file of the same name in /jobs/done. Run any number of workers.
"""

import logging
import signal
import threading
import time

import raftfs
from raftfs import errors

TODO = "/jobs/todo"
DONE = "/jobs/done"
log = logging.getLogger("worker")


def compute(text: str) -> str:
    time.sleep(0.5)  # your work goes here
    return text.upper()


def run_job(fs: raftfs.Client, path: str) -> None:
    # The lease keeps other workers away from this job. If this worker dies, it expires, and another one takes over.
    with fs.lease(path, ttl_s=5, timeout=0) as lease:
        data, job = fs.read_with_stat(path)
        log.info("started %s", job.name)
        result = compute(data.decode())

        # The result appears and the job disappears in one step, so each job has exactly one result.
        with fs.transaction(lease=lease) as tx:
            tx.remove(path, if_match=job.revision)
            tx.write_text(f"{DONE}/{job.name}", result, parents=True)
        log.info("finished %s", job.name)


def work(fs: raftfs.Client, stop: threading.Event) -> None:
    while not stop.is_set():
        jobs = fs.list_page(TODO)
        for job in jobs.entries:
            try:
                run_job(fs, job.path)
            except errors.LeaseHeld, errors.NotFound:
                pass  # another worker is running the job, or has finished it
            except (errors.LeaseLost, errors.PreconditionFailed) as error:
                log.warning("%s: %s", job.name, error)  # this worker was too slow, or the job was replaced
            if stop.is_set():
                return

        # Sleep until the queue changes. The timeout lets the worker notice `stop`, and the jobs of dead workers.
        with fs.watch(TODO, since=jobs.revision) as changes:
            changes.poll(timeout=1)


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    stop = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stop.set())  # finish the current job, then exit

    with raftfs.connect() as fs:
        while not stop.is_set():
            try:
                fs.mkdir(TODO, parents=True, exist_ok=True)
                work(fs, stop)
            except (errors.Unavailable, errors.DeadlineExceeded, errors.UnknownOutcome) as error:
                log.warning("cannot reach the cluster: %s", error)  # a job without a result is still in the queue
                stop.wait(1)


if __name__ == "__main__":
    main()
