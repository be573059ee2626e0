"""Checks the arguments of the public functions, before these touch a file or the cluster."""

from raftfs.client.argument_types import wrong_type


def check_client(client: object) -> None:
    if not hasattr(client, "_fetch_json"):  # a proxy of a client works too
        raise wrong_type("client", "a raftfs.AsyncClient", client)


def check_source(source: object) -> None:
    if not hasattr(source, "open_manifest"):
        raise wrong_type("source", "the result of open_source(path)", source)
