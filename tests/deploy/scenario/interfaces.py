"""The deploy test's check that the gateways and the mount work."""

import asyncio

import aiohttp
import boto3
from botocore.config import Config

from tests.deploy.scenario.runner import CheckFailed, Scenario


async def use_all_interfaces(trial: Scenario, name: str) -> None:
    """Files written through S3 and WebDAV appear in the mount, and a file written to the mount appears in the store.
    ``name`` is the directory for all these files."""
    site = trial.site
    await _use_s3(trial, name)
    await _use_webdav(trial, name)
    shown = f"/mnt/raftfs/{name}"
    output = await site.run("f1", f"cat {shown}/object {shown}/drive && echo written there > {shown}/file")
    if output != "keptsent":
        raise CheckFailed(f"the mount shows {output!r}")
    async with site.connect() as client:
        if (found := await client.read(f"/{name}/file")) != b"written there\n":
            raise CheckFailed(f"the file that was written to the mount is {found!r}")


async def _use_webdav(trial: Scenario, name: str) -> None:
    """The WebDAV server stores a file that is sent with a token as the password."""
    site = trial.site
    url = f"https://{site.machine('f1').address}:7420/{name}/drive"
    token = (site.trust.folder / "root.token").read_text().strip()
    headers = {"Authorization": aiohttp.encode_basic_auth("anybody", token)}
    async with (
        aiohttp.ClientSession() as session,
        session.put(url, data=b"sent", headers=headers, ssl=site.trust.context) as response,
    ):
        if response.status != 201:
            raise CheckFailed(f"the WebDAV server answers {response.status}: {await response.text()}")


async def _use_s3(trial: Scenario, name: str) -> None:
    """The S3 gateway is ready, and stores an object that is sent with a new key. ``name`` names the key and bucket."""
    site = trial.site
    url = f"https://{site.machine('f1').address}:7410"
    async with aiohttp.ClientSession() as session, session.get(f"{url}/readyz", ssl=site.trust.context) as response:
        if response.status != 200:
            raise CheckFailed(f"the S3 endpoint is not ready: {await response.text()}")
    async with site.connect() as client:
        secret = await client.admin.tokens.create(name, [f"writer:/{name}"], s3=True)
        s3 = boto3.client(
            "s3",
            endpoint_url=url,
            region_name="us-east-1",
            verify=str(site.trust.bundle),
            aws_access_key_id=name,
            aws_secret_access_key=secret,
            config=Config(proxies={}),
        )
        await asyncio.to_thread(s3.create_bucket, Bucket=name)
        await asyncio.to_thread(s3.put_object, Bucket=name, Key="object", Body=b"kept")
        if (found := await client.read(f"/{name}/object")) != b"kept":
            raise CheckFailed(f"the object that was put through S3 is {found!r}")
