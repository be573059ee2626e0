"""The WSGI application for gevent with ``--preload``, where gunicorn patches too late for libraries that use TLS."""

from gevent import monkey

monkey.patch_all()

from web import wsgi as wsgi  # noqa: E402
