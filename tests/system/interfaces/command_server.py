"""Runs ``raftfs`` commands in forks of one process, which saves the start-up time of each command.

Each line of standard input is a JSON object with ``arguments``, ``environment`` and ``output``, the file for everything
that the command prints. The response is a line with the exit code.
"""

import gc
import importlib
import json
import os
import pkgutil
import sys
from typing import Any

from raftfs_cli.main import main

_PRELOADED_PACKAGES = ("raftfs.client", "raftfs_cli.commands.files")


def serve() -> None:
    importlib.import_module("raftfs_cli.dispatch")
    for name in _PRELOADED_PACKAGES:
        for module in pkgutil.walk_packages(importlib.import_module(name).__path__, f"{name}."):
            importlib.import_module(module.name)
    gc.freeze()  # or each child's collections would copy all pages
    for line in sys.stdin:
        child = os.fork()
        if child == 0:
            _run_and_exit(json.loads(line))
        _, status = os.waitpid(child, 0)
        print(os.waitstatus_to_exitcode(status), flush=True)


def _run_and_exit(request: dict[str, Any]) -> None:
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    output = os.open(request["output"], os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.environ.update(request["environment"])
    sys.argv = ["raftfs", *request["arguments"]]
    main()


if __name__ == "__main__":
    serve()
