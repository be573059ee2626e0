"""The directory and the ports of a local cluster."""

import json
import shutil
from pathlib import Path

import pytest

from raftfs.config import FrontendConfig, NodeConfig
from raftfs.errors import ConfigError
from raftfs.testing.layout import FRONTEND, ClusterLayout, NoCluster


def test_ports_match_the_documentation(tmp_path: Path) -> None:
    layout = ClusterLayout(tmp_path, nodes=3, port=7400)
    assert layout.url == "http://127.0.0.1:7400"
    assert [layout.node_url(node) for node in layout.node_ids] == [
        f"http://127.0.0.1:{port}" for port in (7401, 7402, 7403)
    ]
    assert [layout.peer_address(node) for node in layout.node_ids] == [
        f"127.0.0.1:{port}" for port in (7411, 7412, 7413)
    ]
    assert layout.s3_url == "http://127.0.0.1:7410"
    assert sorted(layout.ports()) == [7400, 7401, 7402, 7403, 7410, 7411, 7412, 7413]


def test_written_configurations_load_and_contain_the_options(tmp_path: Path) -> None:
    times = {"heartbeat_ms": 20, "election_timeout_ms_min": 100, "election_timeout_ms_max": 200}
    options = {"chunk_grace_s": 1.5, "request_deadline_s": 3.0, "times": times}
    layout = ClusterLayout(tmp_path, nodes=2, port=7400, options=options)
    layout.write()
    node = NodeConfig.load(layout.config_file("n2"))
    assert (node.id, node.chunk_grace_s, node.times.heartbeat_ms) == ("n2", 1.5, 20)
    assert node.data_dir == tmp_path / "n2" / "data"
    assert [member.peer for member in node.members] == ["127.0.0.1:7411", "127.0.0.1:7412"]
    frontend = FrontendConfig.load(layout.config_file(FRONTEND))
    assert frontend.nodes == ["http://127.0.0.1:7401", "http://127.0.0.1:7402"]
    assert frontend.request_deadline_s == 3.0


def test_unknown_option_is_rejected_by_name(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="chunk_grease_s"):
        ClusterLayout(tmp_path, nodes=1, port=7400, options={"chunk_grease_s": 1}).write()


@pytest.mark.parametrize(("nodes", "port"), [(0, 7400), (10, 7400), (3, 65_530), (3, -5)])
def test_out_of_range_sizes_and_ports_are_rejected(tmp_path: Path, nodes: int, port: int) -> None:
    with pytest.raises(ConfigError):
        ClusterLayout(tmp_path, nodes=nodes, port=port)


def test_moved_directory_is_loaded_from_its_new_location(tmp_path: Path) -> None:
    before = ClusterLayout.load_or_create(tmp_path / "a", 3, 7400, {"chunk_grace_s": 2})
    before.write()
    shutil.move(tmp_path / "a", tmp_path / "b")
    after = ClusterLayout.load_or_create(tmp_path / "b", None, None, {"upload_expiry_s": 3})
    assert (after.nodes, after.port, after.cluster_id) == (3, 7400, before.cluster_id)
    assert after.options == {"chunk_grace_s": 2, "upload_expiry_s": 3}
    assert after.data_dir("n1") == tmp_path / "b" / "n1" / "data"


def test_changing_the_port_of_an_existing_cluster_is_rejected(tmp_path: Path) -> None:
    ClusterLayout.load_or_create(tmp_path, 3, 7400, {}).write()
    assert ClusterLayout.load_or_create(tmp_path, None, 7400, {}).port == 7400
    with pytest.raises(ConfigError, match="uses port 7400"):
        ClusterLayout.load_or_create(tmp_path, None, 8400, {})


def test_changing_the_node_count_is_rejected(tmp_path: Path) -> None:
    ClusterLayout.load_or_create(tmp_path, 3, 7400, {}).write()
    with pytest.raises(ConfigError, match="has 3 nodes, not 5"):
        ClusterLayout.load_or_create(tmp_path, 5, None, {})


def test_new_clusters_get_distinct_ids(tmp_path: Path) -> None:
    assert ClusterLayout(tmp_path, 3, 7400).cluster_id != ClusterLayout(tmp_path, 3, 7400).cluster_id


def test_missing_cluster_error_explains_how_to_start_one(tmp_path: Path) -> None:
    with pytest.raises(NoCluster, match=r"raftfs dev up --dir"):
        ClusterLayout.load(tmp_path)


@pytest.mark.parametrize("text", ["", "{", "[]", '{"version": 1}', json.dumps({"version": 2})])
def test_corrupt_manifest_raises_config_error(tmp_path: Path, text: str) -> None:
    (tmp_path / "cluster.json").write_text(text)
    with pytest.raises(ConfigError, match=r"cluster\.json"):
        ClusterLayout.load(tmp_path)


def test_unknown_server_name_is_rejected_before_it_becomes_a_path(tmp_path: Path) -> None:
    layout = ClusterLayout(tmp_path, nodes=2, port=7400)
    for name in ("n3", "../n1", "", "N1"):
        with pytest.raises(ConfigError, match="n1, n2, frontend"):
            layout.pid_file(name)
