"""A new listing of the client must return a page, so that a loop over it yields its items."""

import inspect

from docs.references.clients import namespaces
from raftfs import AsyncClient
from raftfs.client.api.namespace import coroutine_methods
from raftfs.models.base import _Page


def test_every_returned_model_with_a_cursor_is_a_page() -> None:
    methods = [method for namespace in namespaces().values() for method in coroutine_methods(namespace).values()]
    methods += [AsyncClient.list_page, AsyncClient._export_page]
    returned = [inspect.signature(method, eval_str=True).return_annotation for method in methods]
    with_cursor = {model for model in returned if "next" in getattr(model, "model_fields", ())}
    others = {model.__name__ for model in with_cursor if not issubclass(model, _Page)}
    assert others == {"UndoResult", "LifecyclePreview"}  # summaries, into which the client has merged all pages
