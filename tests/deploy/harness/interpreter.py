"""The Python that Ansible uses on a machine: Debian's, which here keeps the compiled form of Ansible's modules.

Ansible brings them as source, in an archive, and compiles them anew for every task. That is half of a task's processor
time, and all machines share few processors. What runs is the same.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

_FOLDER: Final = Path("/usr/local/lib/ansible-python")
PROGRAM: Final = str(_FOLDER / "python3")

_WRAPPER: Final = f"""#!/bin/sh
PYTHONPATH={_FOLDER} exec /usr/bin/python3 "$@"
"""
# Nothing that a module starts is to know of this, so the variable goes at once.
_CUSTOMIZATION: Final = f"""
import marshal, os, zipimport
from _imp import source_hash

del os.environ["PYTHONPATH"]
compile_source = zipimport._compile_source

def kept(path, source):
    name = "{_FOLDER}/kept/" + source_hash(0, source).hex()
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
    """``root``: the files of a machine."""
    folder = root / _FOLDER.relative_to("/")
    (folder / "kept").mkdir(parents=True)
    (folder / "sitecustomize.py").write_text(_CUSTOMIZATION)
    program = folder / "python3"
    program.write_text(_WRAPPER)
    program.chmod(0o755)
