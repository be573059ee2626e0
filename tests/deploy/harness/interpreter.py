"""The Python that Ansible uses on a machine: Debian's, with a bytecode cache for Ansible's modules.

Ansible ships its modules as source in an archive, and recompiles them for every task. That takes half of a task's CPU
time, and all machines share a few cores. The cache does not change the code that runs.
"""

from pathlib import Path
from typing import Final

_FOLDER: Final = Path("/usr/local/lib/ansible-python")
PROGRAM: Final = str(_FOLDER / "python3")

_WRAPPER: Final = f"""#!/bin/sh
PYTHONPATH={_FOLDER} exec /usr/bin/python3 "$@"
"""
# The variable is deleted immediately, so that processes started by a module do not inherit it.
_CUSTOMIZATION: Final = f"""
import marshal, os, sys, zipimport
from _imp import source_hash

del os.environ["PYTHONPATH"]
compile_source = zipimport._compile_source

def kept(path, source):
    name = "{_FOLDER}/kept/" + source_hash(sys.hexversion, source).hex()
    try:
        with open(name, "rb") as file:
            return marshal.load(file)
    except FileNotFoundError:
        code = compile_source(path, source)
        with open(f"{{name}}.{{os.getpid()}}", "wb") as file:
            marshal.dump(code, file)
        os.replace(file.name, name)
        return code

zipimport._compile_source = kept
"""


def install(root: Path) -> None:
    """Install the wrapper into a machine's root file system."""
    folder = root / _FOLDER.relative_to("/")
    (folder / "kept").mkdir(parents=True)
    (folder / "sitecustomize.py").write_text(_CUSTOMIZATION)
    program = folder / "python3"
    program.write_text(_WRAPPER)
    program.chmod(0o755)
