"""``fs.admin.bindings``."""

import builtins
from collections.abc import Iterable

from raftfs.client.api.admin.tokens import parse_grants
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import named_target
from raftfs.models.binding_conditions import BindingCondition, all_conditions, as_fields, parse_condition
from raftfs.models.sign_in import (
    Binding,
    BindingList,
    BindingRequest,
    RejectedSignInList,
)
from raftfs.models.validation import build_model


class Bindings[C](Namespace[C]):
    """Bindings, which give permissions to the people and workloads of an identity provider."""

    @call
    async def create(
        self,
        name: str,
        provider: str,
        claim: str | None = None,
        value: str | None = None,
        grants: Iterable[str] = (),
        *,
        conditions: Iterable[str | BindingCondition] = (),
        trust_claims: bool = False,
        timeout: float | None = None,
    ) -> Binding:
        """Create or replace a binding, which gives ``grants`` to everyone whose claims at ``provider`` meet all of its
        conditions. Changing a binding revokes the sessions and personal keys that depend on it. Check the ``warnings``
        of the result.

        - ``claim``, ``value``: the claim must equal the value, or be a list that contains it.
        - ``conditions``: other conditions, such as ``"event_name=push"`` or, for a prefix, ``"ref^=refs/tags/v"``.
        - ``trust_claims``: allow names and addresses that people can edit at some providers, such as ``upn``.

        Raises Forbidden without ``admin:/``.
        """
        parsed = [parse_condition(one) if isinstance(one, str) else one for one in conditions]
        claim, value, others = as_fields(all_conditions(claim, value, parsed))
        body = build_model(
            BindingRequest,
            provider=provider,
            claim=claim or None,
            value=value or None,
            conditions=others or None,
            grants=parse_grants(grants),
            trust_claims=trust_claims or None,
        )
        return await self._write("PUT", named_target("bindings", name), body, Binding, timeout)

    @call
    async def list(self, *, timeout: float | None = None) -> builtins.list[Binding]:
        """Return the bindings, sorted by name. Raises Forbidden without ``admin:/``."""
        return (await self._get("/v1/bindings", BindingList, timeout)).bindings

    @call
    async def delete(self, name: str, *, timeout: float | None = None) -> None:
        """Delete a binding, and revoke the sessions and personal keys that depend on it. Raises NotFound, Forbidden."""
        await self._delete(named_target("bindings", name), timeout)

    @call
    async def rejections(self, *, timeout: float | None = None) -> RejectedSignInList:
        """Return the latest rejected sign-ins of all nodes, with their reasons and verified claims. Raises Forbidden
        without ``admin:/``."""
        return await self._get("/v1/rejected-sign-ins", RejectedSignInList, timeout)
