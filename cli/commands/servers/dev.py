"""``raftfs dev``: run a local multi-process cluster for evaluation and scripts."""

import signal
import sys
import time
import tomllib
from pathlib import Path
from typing import Annotated, Any

import typer

from raftfs.client.connections import Connection
from raftfs.limits import WORKERS_MAX
from raftfs_cli.commands.servers.node_and_frontend import WORKERS_DEFAULT_HELP
from raftfs_cli.provisioning.connection_file import save_automatically
from raftfs_cli.terminal import exit_codes, output
lazy from raftfs.testing import LocalCluster
lazy from raftfs.testing.layout import ClusterLayout, format_dir_option
lazy from raftfs.testing.ports import PORTS_PER_BLOCK, is_port_free

app = typer.Typer(help="Run a local cluster for development and testing.")

DEFAULT_DIR = Path(".raftfs-dev")
DEFAULT_PORT = 7400

Dir = Annotated[Path, typer.Option("--dir", help="Directory for the cluster's data, configuration and logs.")]
ServerNames = Annotated[list[str], typer.Argument(metavar="NAME...", help="Server names: n1, n2, ..., frontend or s3.")]


@app.command()
def up(
    nodes: Annotated[int | None, typer.Option(help="Number of nodes, 1 to 9. Default for a new cluster: 3.")] = None,
    dir: Dir = DEFAULT_DIR,
    port: Annotated[
        int | None,
        typer.Option(help="Frontend port P. Node i uses ports P+i and P+10+i. Default for a new cluster: 7400."),
    ] = None,
    tls: Annotated[
        bool | None,
        typer.Option("--tls", help="Use TLS on all ports, with a new CA in DIR/tls. Only for a new cluster."),
    ] = None,
    auth: Annotated[
        bool | None, typer.Option("--auth/--no-auth", help="Enable access control. The admin token is in DIR/token.")
    ] = None,
    s3: Annotated[bool | None, typer.Option("--s3/--no-s3", help="Also run an S3 gateway, on port P+10.")] = None,
    workers: Annotated[
        int | None,
        typer.Option(
            metavar="N",
            min=0,
            max=WORKERS_MAX,
            help=f"Worker processes of the frontend, and of the gateway. {WORKERS_DEFAULT_HELP}",
        ),
    ] = None,
    detach: Annotated[bool, typer.Option("--detach", help="Run in the background.")] = False,
    settings: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="KEY=VALUE", help="Set a node configuration key, such as chunk_grace_s=5."),
    ] = None,
    json: output.Json = False,
) -> None:
    """Start a local cluster with nodes, a frontend and an S3 gateway.

    Without --detach, the cluster runs until Ctrl-C. If the directory already holds a cluster, it is restarted with its
    data.
    """
    if not ClusterLayout.exists(dir):
        port, s3 = _default_port() if port is None else port, s3 is None or s3
        workers = workers or 0
    options = _parse_settings(settings or [])
    if (table := options.pop("auth", None)) is not None:
        if not isinstance(table, dict) or list(table) != ["providers"]:
            raise typer.BadParameter("of the table auth, only auth.providers can be set", param_hint="--set")
        options |= table
    if "workers" in options:
        raise typer.BadParameter("workers is not a key of nodes; use --workers", param_hint="--set")
    cluster = LocalCluster(nodes, dir, port, detach=detach, tls=tls, auth=auth, s3=s3, workers=workers, **options)
    if detach:
        _start_detached(cluster)
        _show_next_steps(cluster, dir, foreground=False)
    else:
        _run_in_foreground(cluster, dir)


def _default_port() -> int | None:
    """Return the default base port, or None (which selects free ports) if a port in its range is in use."""
    taken = next((port for port in range(DEFAULT_PORT, DEFAULT_PORT + PORTS_PER_BLOCK) if not is_port_free(port)), None)
    if taken is not None:
        output.say(
            f"port {taken} is in use by {ClusterLayout.describe_port_owner(taken)}. This cluster will use free ports "
            f"instead of the default range that starts at {DEFAULT_PORT}"
        )
    return DEFAULT_PORT if taken is None else None


def _start_detached(cluster: LocalCluster) -> None:
    before = _running_servers(cluster)
    try:
        cluster.up()
    except BaseException:
        if not before:  # do not leave a partial cluster behind, but keep servers that were already running
            cluster.down()
        raise


def _run_in_foreground(cluster: LocalCluster, dir: Path) -> None:
    if running := _running_servers(cluster):
        output.say(
            f"raftfs: a cluster is already running in {dir} ({', '.join(running)}): inspect it with "
            f"`raftfs dev status{_dir_option_suffix(dir)}`, or stop it with `raftfs dev down{_dir_option_suffix(dir)}`"
        )
        raise typer.Exit(exit_codes.CONFLICT)
    previous = [signal.signal(number, _on_stop_signal) for number in (signal.SIGINT, signal.SIGTERM)]
    try:
        with cluster:
            _show_next_steps(cluster, dir, foreground=True)
            _report_server_state_changes(cluster, dir)
    except KeyboardInterrupt:
        output.say("stopped")
    finally:
        for number, handler in zip((signal.SIGINT, signal.SIGTERM), previous, strict=True):
            signal.signal(number, handler)


def _on_stop_signal(number: int, frame: object) -> None:
    # Shutdown takes a bounded time, and a second Ctrl-C would only leave servers running.
    for each in (signal.SIGINT, signal.SIGTERM):
        signal.signal(each, signal.SIG_IGN)
    output.say(f"{signal.Signals(number).name}: stopping all servers ...")
    raise KeyboardInterrupt


def _report_server_state_changes(cluster: LocalCluster, dir: Path) -> None:
    running = set(_running_servers(cluster))
    while True:
        time.sleep(0.5)
        now = set(_running_servers(cluster))
        for name in sorted(running - now):
            output.say(f"{name} exited; restart it with `raftfs dev start {name}{_dir_option_suffix(dir)}`")
        for name in sorted(now - running):
            output.say(f"{name} is running again")
        running = now


@app.command()
def down(dir: Dir = DEFAULT_DIR, json: output.Json = False) -> None:
    """Stop all servers. The data is kept for the next `raftfs dev up`."""
    cluster = _open_cluster(dir)
    stopped = _running_servers(cluster)
    cluster.down()
    _print_result(cluster, f"stopped {', '.join(stopped)}" if stopped else "nothing was running")


@app.command()
def status(dir: Dir = DEFAULT_DIR, json: output.Json = False) -> None:
    """Show all servers with their ports, and which node is the leader."""
    _print_status(_open_cluster(dir).status())


@app.command()
def kill(
    names: ServerNames,
    signal_name: Annotated[
        str, typer.Option("--signal", "-s", help="KILL, TERM, STOP (freeze), CONT (continue) or a number.")
    ] = "KILL",
    dir: Dir = DEFAULT_DIR,
    json: output.Json = False,
) -> None:
    """Send a signal (KILL by default) to servers, to test how the cluster handles failures."""
    number = _parse_signal(signal_name)
    cluster = _open_cluster(dir)
    for name in names:
        cluster.kill(name, number)
    _print_result(cluster, *(f"{name}: sent {signal.Signals(number).name}" for name in names))


@app.command()
def start(names: ServerNames, dir: Dir = DEFAULT_DIR, json: output.Json = False) -> None:
    """Start stopped servers and wait until they are ready."""
    cluster = _open_cluster(dir)
    for name in names:
        cluster.start(name, wait=False)
    cluster.wait_ready(*names)
    _print_result(cluster, *(f"{name}: running, pid {cluster.pid(name)}" for name in names))


@app.command()
def add(dir: Dir = DEFAULT_DIR, json: output.Json = False) -> None:
    """Start another node and add it to the cluster. It becomes a voter when it has caught up."""
    cluster = _open_cluster(dir)
    name = cluster.grow()
    with cluster.client() as client:
        client.admin.cluster.add(name, cluster.peer(name), cluster.node_urls[name])
    _print_result(cluster, f"{name}: running, pid {cluster.pid(name)}, added; it becomes a voter when it has caught up")


@app.command()
def logs(
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="[NAME...]", help="Server names: n1, n2, ..., frontend or s3. Default: all."),
    ] = None,
    lines: Annotated[int, typer.Option("--lines", "-n", min=0, help="Number of lines.")] = 20,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep printing new lines until Ctrl-C.")] = False,
    dir: Dir = DEFAULT_DIR,
    json: output.Json = False,
) -> None:
    """Show the last lines of the servers' logs."""
    cluster = _open_cluster(dir)
    selected = names or cluster.servers
    paths = {name: cluster.log_path(name) for name in selected}
    ends = {name: path.stat().st_size if path.exists() else 0 for name, path in paths.items()}
    for name in selected:
        if len(selected) > 1 and not json:
            output.print_lines(f"==> {paths[name]} <==")
        _emit_log(name, cluster.log_tail(name, lines), with_name=False)
    while follow:
        time.sleep(0.2)
        for name, path in paths.items():
            text = _read_complete_lines(path, ends[name])
            _emit_log(name, text.decode("utf-8", "replace"), with_name=len(selected) > 1)
            ends[name] += len(text)


def _emit_log(name: str, text: str, *, with_name: bool) -> None:
    for line in text.splitlines():
        output.result({"name": name, "line": line}, f"{name}: {line}" if with_name else line)


def _read_complete_lines(path: Path, offset: int) -> bytes:
    if not path.exists():
        return b""
    with path.open("rb") as file:
        file.seek(offset)
        data = file.read()
    return data[: data.rfind(b"\n") + 1]


def _open_cluster(dir: Path) -> LocalCluster:
    return LocalCluster.open(dir)


def _print_result(cluster: LocalCluster, *lines: str) -> None:
    output.result(cluster.status() if output.is_json_mode() else None, *lines)


def _running_servers(cluster: LocalCluster) -> list[str]:
    return [name for name in cluster.servers if cluster.process(name)]


def _parse_signal(name: str) -> signal.Signals:
    word = name.upper()
    try:
        return signal.Signals(int(word)) if word.isdecimal() else signal.Signals[f"SIG{word.removeprefix('SIG')}"]
    except KeyError, ValueError:
        raise typer.BadParameter(f"unknown signal {name!r}", param_hint="--signal") from None


def _parse_settings(settings: list[str]) -> dict[str, Any]:
    """Parse ``["times.heartbeat_ms=20"]`` into nested dictionaries. A value that is not valid TOML stays a string."""
    values: dict[str, Any] = {}
    for setting in settings:
        key, equals, value = setting.partition("=")
        if not equals or not key.replace(".", "").replace("_", "").isalnum():
            raise typer.BadParameter(f"{setting!r} is not of the form KEY=VALUE", param_hint="--set")
        try:
            parsed = tomllib.loads(f"value = {value}")["value"]
        except tomllib.TOMLDecodeError:
            parsed = value
        *tables, last = key.split(".")
        section = values
        for table in tables:
            section = section.setdefault(table, {})
            if not isinstance(section, dict):
                raise typer.BadParameter(f"cannot set {key}: {table} is not a table", param_hint="--set")
        section[last] = parsed
    return values


def _print_status(status: dict[str, Any]) -> None:
    frontend = status["frontend"]
    rows = [("frontend", frontend["pid"] or "-", "up" if frontend["pid"] else "down", frontend["url"], "")]
    if (s3 := status["s3"]) is not None:
        rows.append(("s3", s3["pid"] or "-", "up" if s3["pid"] else "down", s3["url"], ""))
    for node in status["nodes"]:
        state = (node["role"] or "unresponsive") if node["pid"] else "down"
        rows.append((node["id"], node["pid"] or "-", state, node["url"], node["data_dir"]))
    output.result(status, *output.align_columns([("NAME", "PID", "STATE", "URL", "DATA"), *rows], right=[1]))


def _show_next_steps(cluster: LocalCluster, dir: Path, *, foreground: bool) -> None:
    is_saved = _save_connection(cluster)
    _print_status(cluster.status())
    if output.is_json_mode():
        return
    where = ", in another terminal" if foreground else ""
    output.print_lines("", f"Logs and data are in {cluster.dir}. Try these commands next{where}:")
    default_url = f"http://127.0.0.1:{DEFAULT_PORT}"
    option = _dir_option_suffix(dir)
    steps = [f"export {name}={value}" for name, value in cluster.environment.items() if value != default_url]
    steps += ["echo hello | raftfs put - /hello.txt", "raftfs cat /hello.txt", "raftfs ls /", "raftfs cluster status"]
    steps += [f"raftfs dev kill n1{option}", f"raftfs dev start n1{option}"]
    output.print_lines(*(f"  {step}" for step in steps), "")
    if is_saved:
        output.print_lines("The cluster is also saved as the connection dev:", "  raftfs ls dev:/", "")
    if found := cluster.s3_environment:
        output.print_lines("To use S3 clients:", *(f"  export {name}={value}" for name, value in found.items()), "")
    if sys.platform == "linux":
        output.print_lines("To mount the cluster with FUSE:", "  mkdir -p files && raftfs mount files", "")
    output.print_lines("To serve it as a network drive (WebDAV):", "  raftfs webdav run", "")
    output.print_lines("Ctrl-C stops all servers." if foreground else f"`raftfs dev down{option}` stops all servers.")


def _save_connection(cluster: LocalCluster) -> bool:
    ca = None if cluster.ca is None else str(cluster.ca)
    token = None if cluster.token is None else f"@{cluster.token}"
    return save_automatically(Connection("dev", (cluster.url,), ca=ca, token=token, saved_by="raftfs dev up"))


def _dir_option_suffix(dir: Path) -> str:
    return "" if dir == DEFAULT_DIR else f" {format_dir_option(dir)}"
