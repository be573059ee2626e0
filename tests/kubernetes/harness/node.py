"""The init process of a one-node Kubernetes: ``python -m tests.kubernetes.harness.node FOLDER``. With the further
argument ``join``, it is the init process of ``second_node`` instead.

``sandbox`` starts it in new network, mount, PID, UTS and IPC namespaces. No route leads out, all files are below
FOLDER, and the machine's cgroups and kernel parameters are read-only. The kernel removes the rest when it exits.
"""

import json
import os
import secrets
import shlex
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, Final

from tests.kubernetes.harness.programs import CNI_PLUGINS

NAME: Final = "node1"
ADDRESS: Final = "10.88.0.1"
SECOND_NAME: Final = "node2"
UPLINK: Final = "uplink"
"""The second node's link to the first node's bridge. All pods are in one subnet."""
IMAGES: Final = "images.tar"
"""The file in FOLDER that the second node imports."""
PAUSE_IMAGE: Final = "localhost/pause:1"
READY: Final = "ready"
"""The file that appears in FOLDER when all daemons have started."""
_PODS: Final = "10.88.0.0/24"
_POD_RANGE: Final = {"subnet": _PODS, "rangeEnd": "10.88.0.199"}
_SECOND_ADDRESS: Final = "10.88.0.200"
_SECOND_POD_RANGE: Final = {"subnet": _PODS, "rangeStart": "10.88.0.201"}
_SERVICES: Final = "10.96.0.0/24"
_API: Final = f"https://{ADDRESS}:6443"
_ETCD: Final = "http://127.0.0.1:2379"
_KUBELET_SYSCTLS: Final = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
}
"""The kubelet insists on these values, which apply to the whole machine. It is shown files that contain them."""

_CONTAINERD: Final = """
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = {{ bin_dir = "{plugins}", conf_dir = "{folder}/cni" }}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {{ BinaryName = "{folder}/runc" }}
"""
_COREDNS: Final = """
.:53 {
    kubernetes cluster.local {
        kubeconfig kubeconfig
    }
}
"""
_KUBELET: Final = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [ADDRESS],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "volumePluginDir": "/run/flexvolume",
    "featureGates": {"KubeletInUserNamespace": True, "KubeletCrashLoopBackOffMax": True},
    "crashLoopBackOff": {"maxContainerRestartPeriod": "10s"},
    # Leave the machine alone.
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "protectKernelDefaults": True,
    "makeIPTablesUtilChains": False,
    "oomScoreAdj": 0,
    "maxOpenFiles": 4096,
    # Accept any machine.
    "failCgroupV1": False,
    "failSwapOn": False,
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"nodefs.available": "0%", "imagefs.available": "0%"},
    "localStorageCapacityIsolation": False,
}
_PROXY: Final = {
    "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
    "kind": "KubeProxyConfiguration",
    "clientConnection": {"kubeconfig": "kubeconfig"},
    "mode": "nftables",
    "nftables": {"masqueradeAll": True},  # so that the kernel needs no br_netfilter
    "oomScoreAdj": 0,
    "conntrack": {"maxPerCore": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},  # zero: leave as is
}
_STORAGE_AND_API: Final = (
    "containerd --config containerd.toml",
    f"etcd --data-dir /run/etcd --unsafe-no-fsync --listen-client-urls {_ETCD} --advertise-client-urls {_ETCD}",
    f"kube-apiserver --etcd-servers {_ETCD} --advertise-address {ADDRESS} --service-cluster-ip-range {_SERVICES}"
    " --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens.csv --authorization-mode RBAC"
    f" --service-account-issuer {_API} --service-account-key-file api.key --service-account-signing-key-file api.key"
    " --allow-privileged --kubelet-preferred-address-types InternalIP",
)
_API_CLIENTS: Final = (
    "kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file api.crt"
    " --service-account-private-key-file api.key --flex-volume-plugin-dir /run/flexvolume"
    " --node-monitor-grace-period 1h",
    "kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0",
    f"kubelet --config kubelet.json --kubeconfig kubeconfig --node-ip {ADDRESS}",
    "kube-proxy --config proxy.json",
    "coredns -conf Corefile",
)


def main(folder: Path, *, joins: bool) -> None:
    if os.getpid() != 1:
        sys.exit("this changes mounts and the network, so it runs only in namespaces of its own")
    os.chdir(folder)
    _isolate_files()
    daemons = _start_second_node(folder) if joins else _start_first_node(folder)
    Path(READY).touch()
    commands = {daemon.pid: daemon.args for daemon in daemons}
    while (pid := os.wait()[0]) not in commands:  # as PID 1, this also reaps containerd's shims
        pass
    sys.exit(f"has exited: {commands[pid]!r}")


def _start_first_node(folder: Path) -> list[subprocess.Popen[bytes]]:
    _create_network(NAME, ADDRESS, "02:00:00:00:00:01")
    _run(f"ip route add {_SERVICES} dev cni0")
    _write_credentials(folder)
    _write_configuration(folder, _POD_RANGE, is_gateway=True)
    daemons = [_start(command) for command in _STORAGE_AND_API]
    while subprocess.run(["kubectl", "get", "--raw", "/readyz"], capture_output=True, check=False).returncode:
        if any(daemon.poll() is not None for daemon in daemons):
            sys.exit("containerd, etcd or the API server has exited")
        time.sleep(0.5)
    return daemons + [_start(command) for command in _API_CLIENTS]


def _start_second_node(folder: Path) -> list[subprocess.Popen[bytes]]:
    """It needs no kube-proxy, because its pods reach Services through the first node."""
    _create_network(SECOND_NAME, _SECOND_ADDRESS, "02:00:00:00:00:02")
    _run(f"ip link set {UPLINK} master cni0 up")
    _write_configuration(folder, _SECOND_POD_RANGE, is_gateway=False)
    containerd = _start("containerd --config containerd.toml")
    while subprocess.run(["ctr", "version"], capture_output=True, check=False).returncode:
        if containerd.poll() is not None:
            sys.exit("containerd has exited")
        time.sleep(0.5)
    _run(f"ctr --namespace k8s.io images import {IMAGES}")
    Path(IMAGES).unlink()
    kubeconfig = os.environ["KUBECONFIG"]
    return [containerd, _start(f"kubelet --config kubelet.json --kubeconfig {kubeconfig} --node-ip {_SECOND_ADDRESS}")]


def _run(command: str) -> None:
    subprocess.run(shlex.split(command), check=True)


def _start(command: str) -> subprocess.Popen[bytes]:
    words = command.split()
    with Path(f"logs/{words[0]}.log").open("wb") as log:
        return subprocess.Popen(words, stdout=log, stderr=log)


def _isolate_files() -> None:
    _run("mount -t tmpfs tmpfs /run")
    for source, target in (("lib", "/var/lib"), ("logs", "/var/log")):
        Path(source).mkdir()
        _run(f"mount --bind {source} {target}")
    _cover("/etc/resolv.conf", f"nameserver {ADDRESS}\nsearch cluster.local\noptions ndots:5\n")
    for path in ("/proc/sys/net", "/proc/sys"):  # only the parameters of the network belong to the namespace
        _run(f"mount --rbind {path} {path}")
    _run("mount -o remount,bind,ro /proc/sys")
    for line in Path("/proc/mounts").read_text().splitlines():
        if (target := Path(line.split()[1])).is_relative_to("/sys"):
            _run(f"mount -o remount,bind,ro {target}")
    for name, value in _KUBELET_SYSCTLS.items():
        _cover(f"/proc/sys/{name}", f"{value}\n")
    _run("mount --make-rshared /")  # for the CSI plugin's mounts; unshare has detached these mounts from the machine's


def _cover(target: str, content: str) -> None:
    """Make the file ``target``, if it exists, appear to have ``content``."""
    if Path(target).exists():
        source = Path("/run", target.replace("/", "-"))
        source.write_text(content)
        _run(f"mount --bind {source} {target}")


def _create_network(name: str, address: str, mac_address: str) -> None:
    _run(f"hostname {name}")
    _run("ip link set lo up")
    _run(f"ip link add cni0 address {mac_address} type bridge")  # or the address changes as pods come and go
    _run(f"ip address add {address}/24 dev cni0")
    _run("ip link set cni0 up")


def _write_credentials(folder: Path) -> None:
    _run(
        "openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -days 2"
        f" -subj /CN=kubernetes -addext subjectAltName=IP:{ADDRESS},IP:10.96.0.1,DNS:kubernetes.default.svc"
    )
    token = secrets.token_hex(16)
    Path("tokens.csv").write_text(f"{token},admin,1,system:masters\n")
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": {"server": _API, "certificate-authority": f"{folder}/api.crt"}}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    _write_json("kubeconfig", kubeconfig)


def _write_configuration(folder: Path, pod_range: dict[str, str], *, is_gateway: bool) -> None:
    Path("containerd.toml").write_text(_CONTAINERD.format(pause=PAUSE_IMAGE, plugins=CNI_PLUGINS, folder=folder))
    Path("runc").write_text('#!/bin/sh\nexec runc --rootless=true "$@"\n')  # then it does without cgroups
    Path("runc").chmod(0o755)
    Path("Corefile").write_text(_COREDNS)
    Path("cni").mkdir()
    addresses = {"type": "host-local", "ranges": [[pod_range]], "routes": [{"dst": _SERVICES, "gw": ADDRESS}]}
    bridge = {"type": "bridge", "bridge": "cni0", "isGateway": is_gateway, "hairpinMode": True, "ipam": addresses}
    _write_json("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
    _write_json("kubelet.json", _KUBELET)
    _write_json("proxy.json", _PROXY)


def _write_json(name: str, value: dict[str, Any]) -> None:
    Path(name).write_text(json.dumps(value))
    Path(name).chmod(0o600)


if __name__ == "__main__":
    main(Path(sys.argv[1]), joins=sys.argv[2:] == ["join"])
