"""The programs of docs/how-to/embedding.md work on one node, in real web servers and as a PyInstaller executable."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.embedded.guide import Reader, node_pid
from tests.embedded.nodes import PRELUDE, WAIT_S, child_pids, configure, is_released
from tests.support.clusters import wait_until
from tests.support.host_resources import require_libpython

pytestmark = pytest.mark.cluster

DJANGO_URLS = """
import store
from django.http import HttpResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
@csrf_exempt
def visit(request):
    return HttpResponse(f"visit {store.client().append('/visits', b'.').size}")
def health(request):
    return HttpResponse(store.node.status().reason or "ok")
urlpatterns = [path("visits", visit), path("health", health)]
"""
ASGI_APP = """
import store
async def app(scope, receive, send):
    assert scope["type"] == "http"
    async with store.node.async_client() as fs:
        await fs.append("/visits", b".")
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": b"ok"})
"""
UVICORN_MAIN = """
import sys, uvicorn
if __name__ == "__main__":
    import store
    with store.running():
        uvicorn.run("app:app", port=int(sys.argv[1]), workers=2)
"""
FROZEN_APP = """
import io, urllib.request, PIL.Image
image = io.BytesIO()
PIL.Image.new("RGB", (8, 8)).save(image, "PNG")
with raftfs.Node(config) as node, node.client() as fs:
    fs.write("/a.png", image.getvalue())
    for target in ("/", "/v1/thumbnails/a.png"):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(node.url + target) as response:
            print(response.headers.get_content_type())
"""


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    with closing(Reader(tmp_path)) as reader:
        (configuration,) = reader.blocks("toml")
        (tmp_path / "node.toml").write_text(configuration)
        yield reader


@pytest.mark.deep
def test_scripts(tmp_path: Path, reader: Reader) -> None:
    (tmp_path / "main.py").write_text("".join(reader.blocks("python")))
    assert reader.run("python main.py") == "leader n1 True"


@pytest.mark.parametrize("framework", ["flask", pytest.param("django", marks=pytest.mark.deep)])
def test_node_survives_a_reload_and_its_failure_ends_the_server(tmp_path: Path, reader: Reader, framework: str) -> None:
    create_token, command = reader.blocks("sh")[1].splitlines()
    reader.run(create_token)
    source = tmp_path / "app.py"
    if framework == "django":
        reader.run("django-admin startproject shop .")
        source = tmp_path / "shop/urls.py"
        source.write_text(DJANGO_URLS)
        beginning, _ = (tmp_path / "manage.py").read_text().split("if __name__")
        (tmp_path / "manage.py").write_text(beginning + reader.blocks("py")[0])
        command = "python manage.py runserver 7408"
    server = reader.start(command)
    reader.wait_for_health("ok")
    assert reader.visit() == 1
    node = node_pid(server)
    command_lines = {pid: Path(f"/proc/{pid}/cmdline").read_text() for pid in child_pids(server) - {node}}
    (program,) = (pid for pid, line in command_lines.items() if "resource_tracker" not in line)  # of Flask's debugger

    def has_reloaded() -> bool:
        source.touch()  # repeatedly, because the reloader may not have seen the file yet
        return program not in child_pids(server)

    reader.run(f"""sed -i 's/"ok/"edited/' {source}""")
    wait_until("the reload", has_reloaded, WAIT_S)
    reader.wait_for_health("edited")
    assert reader.visit() == 2
    assert node_pid(server) == node

    os.kill(node, signal.SIGKILL)
    assert reader.exit_status(server) == 1
    wait_until("the end of the reloaded program", lambda: reader.request("GET", "/health") is None)


@pytest.mark.deep
@pytest.mark.parametrize("options", ["", "--preload --threads 2", "--worker-class gevent"])
def test_node_survives_the_signals_of_gunicorn(reader: Reader, options: str) -> None:
    if "gevent" in options:
        reader.run("sed -i '1i import gevent.monkey; gevent.monkey.patch_all()' app.py")
    reader.run("raftfs token generate app.token")
    server = reader.start(f"python app.py --workers 2 --bind 127.0.0.1:7408 {options} app:app")
    reader.wait_for_health("ok")
    node = node_pid(server)
    workers = child_pids(server) - {node}

    reader.run("""sed -i 's/"ok/"edited/' app.py""")
    os.kill(server, signal.SIGHUP)
    wait_until("the end of the old workers", lambda: not workers & child_pids(server), WAIT_S)
    reader.wait_for_health("ok" if "--preload" in options else "edited")
    assert "Traceback" not in reader.logs()

    os.kill(server, signal.SIGUSR2)
    wait_until("the failure of the new main process", lambda: "is in use" in reader.logs(), WAIT_S)
    assert reader.visit() == 1
    assert node_pid(server) == node
    reader.stop()
    assert not Path(f"/proc/{node}").exists()


@pytest.mark.deep
def test_workers_of_uvicorn_share_the_node(tmp_path: Path, reader: Reader) -> None:
    (tmp_path / "app.py").write_text(ASGI_APP)
    (tmp_path / "main.py").write_text(UVICORN_MAIN)
    reader.start("python main.py 7408")
    reader.wait_for_health("ok")
    reader.stop()


@pytest.mark.deep
def test_frozen_application_runs_once_and_serves_the_dashboard_and_thumbnails(tmp_path: Path) -> None:
    require_libpython()
    (config,) = configure(tmp_path)
    (tmp_path / "app.py").write_text('import sys; print("application code", file=sys.stderr)' + PRELUDE + FROZEN_APP)
    build = [sys.executable, "-m", "PyInstaller", "--onefile", "app.py"]
    # Other libraries import these if they are installed, which only makes the build slower.
    build += [f"--exclude-module={name}" for name in ("IPython", "hypothesis", "mypy", "pygments", "setuptools")]
    subprocess.run(build, cwd=tmp_path, check=True)
    command = [tmp_path / "dist/app", config.model_dump_json()]
    result = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert (result.returncode, result.stdout) == (0, "text/html\nimage/webp\n"), result.stderr
    assert result.stderr.count("application code") == 1
    assert is_released(config)
