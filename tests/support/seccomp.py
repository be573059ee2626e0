"""Applies the system call filters of a systemd unit to the calling thread, with libseccomp as systemd does."""

import ctypes
import errno
import mmap
import socket
from collections.abc import Collection, Iterable
from functools import cache
from typing import NamedTuple

from tests.support.systemd_units import Unit

_ALLOW = 0x7FFF0000
_FAIL_WITH = 0x00050000  # plus an errno
_IS_EQUAL = 4
_HAS_BITS = 7
_ADDRESS_FAMILIES = range(64)


class _Comparison(ctypes.Structure):
    _fields_ = (
        ("argument", ctypes.c_uint),
        ("operator", ctypes.c_int),
        ("first", ctypes.c_uint64),
        ("second", ctypes.c_uint64),
    )


class _Rule(NamedTuple):
    call: str
    action: int
    condition: _Comparison | None = None


def system_call_number(name: str) -> int:
    """The number is negative if this architecture or this libseccomp has no such call."""
    return _library().seccomp_syscall_resolve_name(name.encode())


def filter_system_calls(unit: Unit, also_denied: Collection[str] = ()) -> None:
    """Threads and processes that this thread starts inherit the filters. This also sets ``NoNewPrivileges``."""
    (error_name,) = unit.values("SystemCallErrorNumber")
    allowed = unit.allowed_system_calls() - set(also_denied)
    _load(_ALLOW, _argument_rules(unit))  # first, because the next filter forbids loading another
    _load(_FAIL_WITH | getattr(errno, error_name), [_Rule(call, _ALLOW) for call in allowed])


def _argument_rules(unit: Unit) -> Iterable[_Rule]:
    if families := {getattr(socket, name) for name in unit.words("RestrictAddressFamilies")}:
        for family in set(_ADDRESS_FAMILIES) - families:
            yield _Rule("socket", _FAIL_WITH | errno.EAFNOSUPPORT, _Comparison(0, _IS_EQUAL, family, 0))
    if unit.values("MemoryDenyWriteExecute") == ["yes"]:
        for call, protection in (("mmap", mmap.PROT_WRITE | mmap.PROT_EXEC), ("mprotect", mmap.PROT_EXEC)):
            yield _Rule(call, _FAIL_WITH | errno.EPERM, _Comparison(2, _HAS_BITS, protection, protection))


def _load(default_action: int, rules: Iterable[_Rule]) -> None:
    library = _library()
    context = ctypes.c_void_p(library.seccomp_init(default_action))
    for call, action, condition in rules:
        number = system_call_number(call)
        if number < 0:
            continue
        if condition is None:
            status = library.seccomp_rule_add_array(context, action, number, 0, None)
        else:
            status = library.seccomp_rule_add_array(context, action, number, 1, ctypes.byref(condition))
        assert status == 0, f"libseccomp rejects the rule for {call}: {status}"
    status = library.seccomp_load(context)
    assert status == 0, f"the kernel rejects the filter: {status}"
    library.seccomp_release(context)


@cache
def _library() -> ctypes.CDLL:
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    return library
