"""Runs Sentry in a server process, and makes its functions fail on request, as if they had a bug."""

import asyncio
import json
import logging
import sys
import threading
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from types import FrameType

import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.transport import Transport


def install(directory: Path, functions: Collection[str]) -> None:
    """Fail one of ``functions`` once, when ``directory`` has a file with its name. Append the events to ``events``."""

    class FileTransport(Transport):
        def capture_envelope(self, envelope) -> None:
            if (event := envelope.get_event()) is not None:
                with (directory / "events").open("ab", buffering=0) as file:
                    file.write(f"{json.dumps(event)}\n".encode())

    def on_call(frame: FrameType, event: str, argument: object) -> None:
        name = frame.f_code.co_qualname
        if name in functions and (directory / name).exists():
            (directory / name).unlink(missing_ok=True)
            with suppress(RuntimeError):  # this thread has no event loop
                asyncio.get_running_loop().call_soon(sys.settrace, on_call)  # an exception ends the tracing
            raise ZeroDivisionError(f"a bug in {name}")

    sentry_sdk.init(
        "http://key@127.0.0.1/1",
        transport=FileTransport,
        default_integrations=False,
        integrations=[LoggingIntegration(level=None, event_level=logging.ERROR)],
    )
    threading.settrace(on_call)
    sys.settrace(on_call)
