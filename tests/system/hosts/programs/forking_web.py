"""A WSGI application that has used both the client and fsspec before its server forks."""

import fsspec
import web

filesystem = fsspec.filesystem("raftfs", direct=False)
filesystem.ls("/")


def wsgi(environ, start_response):
    filesystem.ls("/")
    return web.wsgi(environ, start_response)
