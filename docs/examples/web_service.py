"""A web service that streams uploads and downloads: python web_service.py PORT

It holds neither a whole file in memory nor anything on its disk, so you can run any number of instances.
"""

import sys
from collections.abc import AsyncIterator

from aiohttp import web
from aiohttp.typedefs import Handler

import raftfs

STORE = web.AppKey("store", raftfs.AsyncClient)
routes = web.RouteTableDef()


@routes.put("/files/{name}")
async def upload(request: web.Request) -> web.Response:
    # The file appears when its last byte is durable. If the sender disconnects, the previous version stays.
    entry = await request.app[STORE].write(store_path(request), request.content.iter_any(), parents=True)
    return web.json_response({"size": entry.size, "revision": entry.revision}, status=201)


@routes.get("/files/{name}", allow_head=False)
async def download(request: web.Request) -> web.Response:
    # An open file keeps showing one version, even if another client replaces it during the download.
    file = await request.app[STORE].open(store_path(request), "rb")
    return web.Response(body=file.chunks(), headers={"Content-Length": str(file.size)})


@routes.delete("/files/{name}")
async def delete(request: web.Request) -> web.Response:
    await request.app[STORE].remove(store_path(request), missing_ok=True)
    return web.Response(status=204)


def store_path(request: web.Request) -> str:
    return f"/uploads/{request.match_info['name']}"  # raftfs rejects "..", so no name leads out of the directory


@web.middleware
async def translate_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except FileNotFoundError:
        raise web.HTTPNotFound from None
    except raftfs.errors.InvalidPath, ConnectionResetError:  # the latter if the sender disconnects
        raise web.HTTPBadRequest from None
    except raftfs.errors.Unavailable, raftfs.errors.DeadlineExceeded:  # the client has already retried on every node
        raise web.HTTPServiceUnavailable from None
    except raftfs.errors.UnknownOutcome:  # the change may have been applied
        raise web.HTTPGatewayTimeout from None


async def connect(app: web.Application) -> AsyncIterator[None]:
    async with raftfs.AsyncClient() as app[STORE]:  # all requests share one client
        yield


def main(port: int) -> None:
    app = web.Application(middlewares=[translate_errors])
    app.cleanup_ctx.append(connect)
    app.add_routes(routes)
    web.run_app(app, host="127.0.0.1", port=port)


if __name__ == "__main__":
    main(int(sys.argv[1]))
