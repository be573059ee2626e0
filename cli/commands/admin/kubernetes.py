"""``raftfs kubernetes``: create the Secrets of the Helm chart, and run its Jobs."""

import json
import os
from pathlib import Path
from typing import Annotated

import typer

from raftfs_cli.arguments import connection
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.environment import CERT_VARIABLE
lazy from raftfs.common.net.tokens import read_token
lazy from raftfs.interfaces.csi.kubernetes import Kubernetes
lazy from raftfs_cli.kubernetes import chart_tokens, jobs, preconditions
lazy from raftfs_cli.kubernetes.directory_tokens import reconcile_directory_tokens
lazy from raftfs_cli.kubernetes.secrets import build_secrets
lazy from raftfs_cli.kubernetes.witness_rollout import WitnessRollout

app = typer.Typer(help="Create the Secrets of the Helm chart, and run its Jobs.")

Namespace = Annotated[str, typer.Option(metavar="NAME", help="Kubernetes namespace of the release.")]
Witness = Annotated[str | None, typer.Option(metavar="POD", help="The witness's pod, if the release has one.")]


@app.command()
def secrets(
    folder: Annotated[Path, typer.Argument(metavar="DIR", help="Directory with the credentials of one cluster.")],
    release: Annotated[
        str, typer.Option(metavar="NAME", help="Name of the Helm release, and the chart's value secretName.")
    ] = "raftfs",
    namespace: Namespace = "default",
    fullname: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="Name of the StatefulSet, if fullnameOverride or nameOverride changes it."),
    ] = None,
    s3_key: Annotated[
        list[str] | None, typer.Option(metavar="ID", help="Generate a secret for this S3 key; repeatable.")
    ] = None,
    host: Annotated[
        list[str] | None,
        typer.Option(
            "--host", metavar="HOST", help="Name or IP address that clients outside Kubernetes use; repeatable."
        ),
    ] = None,
) -> None:
    """Print the Secrets that the Helm chart needs, for `kubectl apply`.

    The command first creates what DIR lacks: a CA, certificates, access tokens and the secrets of S3 keys. It also
    renews certificates that expire within 30 days. The CA's key is not part of the output. Keep DIR, and keep it
    private.
    """
    found = build_secrets(
        folder, release, namespace, host or [], s3_key or [], lambda path: output.say(f"created {path}"), fullname
    )
    output.result(found, *json.dumps(found, indent=2).splitlines())


@app.command()
@connection.with_connection_options
def prepare(
    token_files: Annotated[
        list[str], typer.Argument(metavar="FILE=[ROLE:PATH]...", help="A file NAME.token, and the token's permission.")
    ],
    config_map: Annotated[str, typer.Option(metavar="NAME", help="ConfigMap that receives the cluster's identity.")],
    namespace: Namespace = "default",
    witness: Witness = None,
    directory: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=ROLE:PATH", help="Existing directory that pods may mount; repeatable."),
    ] = None,
    secret_namespace: Annotated[
        str, typer.Option(metavar="NAME", help="Namespace for the Secrets of existing directories.")
    ] = "csi-raftfs-tokens",
) -> None:
    """Wait until the cluster has formed, record that in Kubernetes, and register access tokens.

    The chart runs this command after each installation and upgrade. Each token is named kubernetes-NAME, and replaces a
    different token of that name. The command fails if a token was revoked.
    --witness applies only to a cluster whose placement has never been set.
    Each --directory gets a token kubernetes-directory-NAME in a Secret, and all other such tokens are revoked.
    """
    tokens = {
        chart_tokens.NAME_PREFIX + Path(file).stem: (read_token(f"@{file}"), [grant] if grant else [])
        for file, _, grant in (text.partition("=") for text in token_files)
    }
    api, path = Kubernetes.in_cluster(), f"/api/v1/namespaces/{namespace}/configmaps/{config_map}"
    directories = {name: grant for name, _, grant in (text.partition("=") for text in directory or [])}

    async def work(client: AsyncClient) -> None:
        async with api:
            await jobs.prepare(client, api, path, tokens, output.say, witness=witness)
            await jobs.retry_while_unavailable(
                lambda: reconcile_directory_tokens(client, api, secret_namespace, directories, output.say), output.say
            )

    connection.run_with_client(work)


@app.command("update-witness")
@connection.with_connection_options
def update_witness(
    members: Annotated[str, typer.Option(metavar="NAME", help="StatefulSet of the data members.")],
    witness: Annotated[str, typer.Option(metavar="NAME", help="StatefulSet of the witness.")],
    namespace: Namespace = "default",
) -> None:
    """Evict the witness's pod if it is outdated, once all data members are updated and have caught up.

    The chart runs this command after each installation and upgrade. It waits until the witness is ready.
    """
    api = Kubernetes.in_cluster()

    async def work(client: AsyncClient) -> None:
        async with api:
            rollout = WitnessRollout(client, api, namespace, members, witness)
            await jobs.retry_while_unavailable(rollout.advance, output.say)

    connection.run_with_client(work)
    output.say("the witness is up to date")


@app.command("check-upgrade")
@connection.with_client_options
def check_upgrade(
    pods: Annotated[list[str], typer.Argument(metavar="POD...", help="The members' pods after the upgrade, in order.")],
    members_only: Annotated[
        bool, typer.Option("--members-only", help="Only check that every member keeps its pod.")
    ] = False,
    witness: Witness = None,
    node_config: Annotated[
        Path | None,
        typer.Option(metavar="FILE", envvar="RAFTFS_CHECK_NODE_CONFIG", help="The members' new configuration."),
    ] = None,
    frontend_config: Annotated[
        Path | None,
        typer.Option(metavar="FILE", envvar="RAFTFS_CHECK_FRONTEND_CONFIG", help="The frontend's new configuration."),
    ] = None,
) -> None:
    """Fail if an upgrade has an invalid configuration, deletes a member's pod, or could take the cluster down.

    The chart runs this command before each upgrade and rollback, with an --endpoint for each pod.
    """
    if not connection.endpoints():
        raise typer.BadParameter("specify the URL of each pod", param_hint="--endpoint")
    preconditions.validate_configs(node_config, pods[0], frontend_config)
    connection.wait_for_first_contact()  # a pod that does not respond counts as down
    certificate = os.environ.get(CERT_VARIABLE)
    if certificate and not Path(certificate).exists():
        reason = preconditions.require_first_installation(connection.endpoints())
    else:
        reason = connection.run_with_client(
            lambda client: jobs.check_upgrade(
                client, connection.client_kwargs(), pods, members_only=members_only, witness=witness
            )
        )
    output.result({"ok": True, "reason": reason}, reason)
