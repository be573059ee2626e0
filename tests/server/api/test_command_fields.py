"""``command_from`` copies fields by name, which no type checker follows, so a misspelled field would be dropped."""

import ast
import importlib

from tests.support.repository import ROOT

HANDLED_ELSEWHERE = {
    "TokenRequest": {"certificate"},  # a validator ties these two to the absence of a secret
    "ShareRequest": {"public"},
    "RemoveOperation": {"version_id"},  # a field of the transaction
    "ImportMarkerOperation": {"version_id"},
    "LockRequest": {"token"},  # a part of the lease's claim
    "DelegationRequest": {"token"},
    "DelegationReturn": {"token", "revision"},  # the revision is inherited, and matters only for acquiring
}


def resolve(module, node):
    if isinstance(node, ast.Attribute):
        return getattr(resolve(module, node.value), node.attr)
    return getattr(module, node.id)


def is_call_of(node, name):
    return isinstance(node, ast.Call) and getattr(node.func, "id", None) == name


def find_calls(node, body_type=None, scope=None):
    """Yield each call with the narrowest type of ``body``, and the function or case in which it is."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        scope = node
        body_type = next((argument.annotation for argument in node.args.args if argument.arg == "body"), None)
    elif isinstance(node, ast.match_case) and isinstance(node.pattern, ast.MatchClass):
        scope = node
        body_type = node.pattern.cls
    elif isinstance(node, ast.If) and is_call_of(node.test, "isinstance"):
        body_type = node.test.args[1]
    elif is_call_of(node, "command_from"):
        yield node, body_type, scope
    for child in ast.iter_child_nodes(node):
        yield from find_calls(child, body_type, scope)


def fields_read_in(scope):
    attributes = (node for node in ast.walk(scope) if isinstance(node, ast.Attribute))
    return {node.attr for node in attributes if getattr(node.value, "id", None) == "body"}


def test_every_field_of_a_request_reaches_its_command_or_is_read_by_its_route():
    unused = {}
    for path in (ROOT / "raftfs/server/api").rglob("*.py"):
        for call, body_type, scope in find_calls(ast.parse(path.read_text())):
            module = importlib.import_module(".".join(path.relative_to(ROOT).with_suffix("").parts))
            command_fields = set(resolve(module, call.args[0]).__struct_fields__)
            assert {keyword.arg for keyword in call.keywords} <= command_fields
            request = resolve(module, body_type)
            if names := request.model_fields.keys() - command_fields - fields_read_in(scope) - {"op"}:
                unused[request.__name__] = names
    assert unused == HANDLED_ELSEWHERE
