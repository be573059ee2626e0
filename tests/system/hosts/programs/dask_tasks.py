"""Runs the workload in a Dask worker, and then more tasks with a client than the worker may open files."""

import logging
import resource

import workload
from distributed import Client, LocalCluster

OPEN_FILES_MAX = 128


def is_root_a_directory(fs, number):
    return fs.isdir("/")


if __name__ == "__main__":
    cluster = LocalCluster(
        n_workers=1,
        threads_per_worker=2,
        host="127.0.0.1",
        dashboard_address="127.0.0.1:0",
        silence_logs=logging.CRITICAL,
    )
    with cluster, Client(cluster, timeout=120) as dask:
        dask.submit(workload.use, workload.shared).result()
        dask.run(resource.setrlimit, resource.RLIMIT_NOFILE, (OPEN_FILES_MAX, OPEN_FILES_MAX))
        tasks = [dask.submit(is_root_a_directory, workload.shared, number) for number in range(OPEN_FILES_MAX)]
        assert all(dask.gather(tasks))
    print("done")
