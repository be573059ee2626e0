"""Port allocation: ports are free, and no two processes get the same one."""

import socket
import subprocess
import sys

from raftfs.testing.ports import HOST, PORTS_PER_BLOCK, free_block, free_ports, is_port_free
from raftfs.testing.processes import raftfs_environment

BLOCKS = 30
"""More blocks than one range holds, so that a process must reserve a second range."""

ALLOCATE_SCRIPT = f"""
import sys
from raftfs.testing.ports import free_block
print(*(free_block() for _ in range({BLOCKS})), flush=True)
sys.stdin.read()
"""


def listener(port: int) -> socket.socket:
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind((HOST, port))
    sock.listen()
    return sock


def test_allocated_block_is_free_and_a_bound_port_is_not() -> None:
    port = free_block()
    assert all(is_port_free(port + offset) for offset in range(PORTS_PER_BLOCK))
    with listener(port + 3):
        assert not is_port_free(port + 3)
    assert is_port_free(port + 3)


def test_blocks_with_a_bound_port_are_skipped() -> None:
    taken: list[socket.socket] = []
    try:
        for _ in range(BLOCKS):
            taken.append(listener(free_block() + 1))
        ports = [sock.getsockname()[1] for sock in taken]
    finally:
        for sock in taken:
            sock.close()
    assert len(set(ports)) == BLOCKS
    assert len(set(free_ports(PORTS_PER_BLOCK))) == PORTS_PER_BLOCK


def test_no_two_processes_are_given_the_same_ports() -> None:
    """All processes hold their ports at the same time, and none listens on them."""
    children = [
        subprocess.Popen(
            [sys.executable, "-c", ALLOCATE_SCRIPT],
            env=raftfs_environment(),
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        for _ in range(4)
    ]
    handed_out = [{free_block() for _ in range(BLOCKS)}]
    for child in children:
        assert child.stdout is not None
        handed_out.append({int(word) for word in child.stdout.readline().split()})
    for child in children:
        child.communicate()
    assert all(handed_out)
    assert len(set.union(*handed_out)) == sum(map(len, handed_out))


FORK_SCRIPT = f"""
import os
from raftfs.testing.ports import free_block
ours = {{free_block() for _ in range({BLOCKS})}}
child = os.fork()
if not child:
    os._exit(free_block() in ours)
print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"""


def test_forked_child_does_not_share_the_range_of_its_parent() -> None:
    done = subprocess.run(
        [sys.executable, "-c", FORK_SCRIPT], env=raftfs_environment(), capture_output=True, text=True, check=True
    )
    assert done.stdout == "0\n"
