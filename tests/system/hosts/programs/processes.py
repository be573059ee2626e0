"""Runs the workload in a process pool with the given start method, and then in the parent."""

import multiprocessing
import sys

import workload

from raftfs.common.lazy_imports import resolve_lazy_imports

if __name__ == "__main__":
    multiprocessing.freeze_support()
    with multiprocessing.get_context(sys.argv[1]).Pool(1) as pool:
        pool.apply(workload.run)
        pool.close()
        pool.join()
    print(workload.run())
    resolve_lazy_imports()  # a frozen application must contain all of them
