"""In code that serves requests, a task or timer that is stored in an attribute does not inherit the current context."""

import ast
from collections.abc import Iterator

from tests.support.repository import ROOT

PACKAGES = ("server", "common", "client/http", "interfaces/s3", "interfaces/webdav")
SCHEDULERS = {"create_task", "ensure_future", "call_soon", "call_later", "call_at"}

STARTED_WITH_THE_SERVER = {
    "member.py: self._tasks",
    "loading_server.py: self._task",
    "node.py: self._supervisor",
    "server.py: self._publish_timer",
    "server.py: self._idle_timer",
}
END_WITH_THEIR_REQUEST = {
    "body_discarder.py: self._timer",
    "client_pace.py: self._timer",
    "connection.py: self._wait_timer",
    "half_closed.py: self._timer",
    "liveness.py: self._timer",
    "multiplexing.py: self._timer",
    "pauses.py: self.timer",
    "socket_watch.py: self._timer",
    "stall_watch.py: self._timer",
    "peer_port.py: self._handshake_tasks",
    "upload_relay.py: self._reading",
}


def inherits_context(node: ast.AST) -> bool:
    if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute)):
        return False
    return node.func.attr in SCHEDULERS and all(keyword.arg != "context" for keyword in node.keywords)


def inheriting_attributes(source: str) -> Iterator[str]:
    """Yield the attributes that are assigned a task or timer with the current context."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Assign) and any(map(inherits_context, ast.walk(node.value))):
            for target in node.targets:
                holder = target.value if isinstance(target, ast.Subscript) else target
                if isinstance(holder, ast.Attribute):
                    yield ast.unparse(holder)


def test_stored_tasks_and_timers_have_their_own_context() -> None:
    found = set()
    for package in PACKAGES:
        for file in (ROOT / "raftfs" / package).rglob("*.py"):
            source = file.read_text()
            if any(name in source for name in SCHEDULERS):
                found.update(f"{file.name}: {attribute}" for attribute in inheriting_attributes(source))
    assert not found - STARTED_WITH_THE_SERVER - END_WITH_THEIR_REQUEST, "pass context=fresh_context()"


def test_planted_violation_is_found() -> None:
    assert [*inheriting_attributes("task = self.tasks[node] = loop.create_task(work)")] == ["self.tasks"]
    assert not [*inheriting_attributes("self.task = loop.create_task(work, context=fresh_context())")]
