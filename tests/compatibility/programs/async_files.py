"""A program with the asynchronous files of other libraries, the entries of open files and pages, for type checkers."""

import asyncio
from typing import assert_type

import aiofiles
import aiohttp
import anyio
import anyio.abc
from aiohttp import web
from fastapi import UploadFile

import raftfs
from raftfs.models import Version


async def sources(
    fs: raftfs.AsyncClient,
    request: web.Request,
    response: aiohttp.ClientResponse,
    part: aiohttp.BodyPartReader,
    upload: UploadFile,
    stream: asyncio.StreamReader,
) -> None:
    async with aiofiles.open("a", "rb") as one, await anyio.open_file("a", "rb") as two, fs.open("/a", "rb") as own:
        for source in (request, request.content, response, part, upload, stream, one, two, own):
            await fs.write("/a", source)
            await fs.append("/a", source)
            await fs.put(source, "/a")
            async with fs.transaction() as tx:
                tx.write("/a", source)
                tx.put(source, "/a")
                await tx.append("/a", source)
    async with aiofiles.open("a") as text:
        await fs.write("/a", text)  # rejected


async def targets(
    fs: raftfs.AsyncClient, response: web.StreamResponse, stream: asyncio.StreamWriter, sink: anyio.abc.ByteSendStream
) -> None:
    async with aiofiles.open("a", "wb") as one, await anyio.open_file("a", "wb") as two, fs.open("/a", "wb") as own:
        for target in (response, stream, sink, one, two, own):
            await fs.get("/a", target)


async def entries_and_pages(fs: raftfs.Client, afs: raftfs.AsyncClient) -> None:
    for file in (fs.open("/a"), fs.open("/a", "rb"), await afs.open("/a"), await afs.open("/a", "rb")):
        print(file.entry.size)
    for version in fs.trash.list():
        assert_type(version, Version)
    async for version in await afs.history.list("/a"):
        assert_type(version, Version)
    print(dict(fs.trash.list())["next"])
