"""Runs in a pod: appends numbered lines to a shared file, and increments a shared counter under a lock.

Usage: python -c THIS DIRECTORY NAME. It prints each result once it is durable, and idles when its mount has died.
"""

import errno
import fcntl
import itertools
import os
import signal
import sys
import time


def append(directory: str, line: str) -> None:
    with open(f"{directory}/lines", "a") as file:
        file.write(f"{line}\n")


def increment(directory: str) -> int:
    with open(os.open(f"{directory}/counter", os.O_RDWR | os.O_CREAT, 0o666), "r+b", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        value = int(file.read() or 0) + 1
        time.sleep(0.05)  # without mutual exclusion, another worker would now read the same value
        os.pwrite(file.fileno(), b"%d" % value, 0)
        os.fsync(file.fileno())
    return value


def main(directory: str, name: str) -> None:
    os.umask(0)
    for number in itertools.count(1):
        try:
            append(directory, f"{name} {number}")
            print("appended", name, number, flush=True)
            print("counted", increment(directory), flush=True)
        except OSError as error:  # a lock can also be lost, if a starved mount fails to renew its lease
            is_dead = error.errno in (errno.ENOTCONN, errno.ECONNABORTED)
            print("dead" if is_dead else "failed", error, flush=True)
            if is_dead:
                signal.pause()
        time.sleep(0.2)


if __name__ == "__main__":
    main(*sys.argv[1:])
