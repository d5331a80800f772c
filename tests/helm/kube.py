"""A real Kubernetes control plane on loopback, and a substitute for the kubelet and cluster DNS.

All files are in the working directory.
"""

import base64
import ipaddress
import json
import os
import secrets
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

SERVER = "https://127.0.0.1:6443"
TOKEN = secrets.token_hex()
NAMESPACE = "/api/v1/namespaces/twofold"
DOMAIN = "twofold.svc.cluster.local"
DNS_CACHE_SECONDS = 6
Result = subprocess.CompletedProcess[str]


def run(*command: str, check: bool = True) -> Result:
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert not check or result.returncode == 0, f"{command}\n{result.stdout}{result.stderr}"
    return result


def spawn(name: str, command: list[str]) -> subprocess.Popen[bytes]:
    with open(f"{name}.log", "ab") as log:
        return subprocess.Popen(command, stdout=log, stderr=log)


def api(path: str, method: str = "GET", body: Any = None) -> Any:
    content = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": content}
    request = urllib.request.Request(SERVER + path, body and json.dumps(body).encode(), headers, method=method)
    context = ssl.create_default_context(cafile="pki/apiserver.crt")
    with urllib.request.urlopen(request, context=context, timeout=30) as response:
        return json.load(response)


def wait(description: str, condition: Callable[[], object]) -> None:
    start = time.monotonic()
    while not condition():
        assert time.monotonic() - start < 180, f"timed out: {description}"
        time.sleep(0.5)
    print(f"{description}: {time.monotonic() - start:.0f} s")


def start_control_plane() -> None:
    run("ip", "link", "set", "lo", "up")
    Path("tokens").write_text(f"{TOKEN},admin,admin,system:masters\n")
    config = {
        "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": "pki/apiserver.crt"}}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    Path("kubeconfig").write_text(json.dumps(config))
    spawn("etcd", ["etcd", "--data-dir=etcd"])
    spawn("apiserver", [
        "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--cert-dir=pki", "--token-auth-file=tokens",
        "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
        "--service-account-key-file=pki/apiserver.key", "--service-account-signing-key-file=pki/apiserver.key",
        f"--service-account-issuer={SERVER}", "--service-cluster-ip-range=10.0.0.0/24",
        "--disable-admission-plugins=TaintNodesByCondition,ServiceAccount",
    ])
    ready = ["kubectl", "--kubeconfig=kubeconfig", "get", "--raw=/readyz"]
    wait("API server ready", lambda: run(*ready, check=False).returncode == 0)
    common = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
    controllers = "--controllers=statefulset,disruption,persistentvolume-binder,pvc-protection,garbagecollector"
    spawn("controllers", ["kube-controller-manager", controllers, "--flex-volume-plugin-dir=plugins", *common])
    spawn("scheduler", ["kube-scheduler", *common])
    for number in range(11):
        name = f"volume{number}"
        spec = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": f"/{name}"}}
        api("/api/v1/persistentvolumes", "POST", {"metadata": {"name": name}, "spec": spec})


def add_host(name: str) -> None:
    metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
    capacity = {"cpu": "64", "memory": "64Gi", "pods": "100", "ephemeral-storage": "100Gi"}
    api("/api/v1/nodes", "POST", {"metadata": metadata, "status": {"capacity": capacity}})


def prepare_volume(volume: Any, pod_uid: str) -> str:
    claim = volume.get("persistentVolumeClaim")
    owner = api(f"{NAMESPACE}/persistentvolumeclaims/{claim['claimName']}")["metadata"]["uid"] if claim else pod_uid
    directory = Path("volumes", f"{owner}-{volume['name']}")
    directory.mkdir(parents=True, exist_ok=True)
    if secret := volume.get("secret"):
        data = api(f"{NAMESPACE}/secrets/{secret['secretName']}")["data"]
        for item in secret["items"]:
            (directory / item["path"]).write_bytes(base64.b64decode(data[item["key"]]))
            (directory / item["path"]).chmod(secret["defaultMode"])
    elif config := volume.get("configMap"):
        for name, text in api(f"{NAMESPACE}/configmaps/{config['name']}")["data"].items():
            (directory / name).write_text(text)
    return str(directory.resolve())


class Pod:
    """Runs a pod's command as PID 1, with its user ID, environment, volumes and a read-only root."""

    def __init__(self, manifest: Any, address: str, hosts: str = "") -> None:
        metadata, spec = manifest["metadata"], manifest["spec"]
        (self.container,) = spec["containers"]
        self.name, self.uid, self.address = metadata["name"], metadata["uid"], address
        self.host = f"{spec['hostname']}.{spec['subdomain']}.{DOMAIN}" if "subdomain" in spec else self.name
        self.started = self.ready = self.stopping = self.may_exit = False
        self.created = time.monotonic()
        self.next_probe = 0.0
        self.hosts_file = Path(f"{self.uid}.hosts").resolve()
        self.hosts_file.write_text(hosts)
        self.sandbox = ["bwrap", "--unshare-user", "--uid", str(spec["securityContext"]["runAsUser"])]
        self.sandbox += ["--unshare-pid", "--as-pid-1", "--cap-drop", "ALL", "--proc", "/proc", "--dev", "/dev"]
        for path in ("/usr", "/bin", "/lib", "/lib64"):
            self.sandbox += ["--ro-bind-try", path, path]
        self.sandbox += ["--ro-bind", os.path.dirname(shutil.which("twofold") or ""), "/usr/local/bin"]
        self.sandbox += ["--ro-bind", str(self.hosts_file), "/etc/hosts"]
        volumes = {volume["name"]: prepare_volume(volume, self.uid) for volume in spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            option = "--ro-bind" if mount.get("readOnly") else "--bind"
            self.sandbox += [option, volumes[mount["name"]], mount["mountPath"]]
        self.sandbox += ["--remount-ro", "/", "env", "-i", "PATH=/usr/local/bin:/usr/bin:/bin"]
        # These replace the pod's network namespace and cgroup.
        limit = self.container["resources"]["limits"]["memory"]
        self.sandbox += ["TWOFOLD_TCP_ONLY=true", f"TWOFOLD_MEMORY_LIMIT={limit}B"]
        fields = {f"metadata.labels['{key}']": value for key, value in metadata["labels"].items()}
        for variable in self.container["env"]:
            value = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            self.sandbox.append(f"{variable['name']}={value}")
        commands = [container["command"] for container in spec.get("initContainers", [])]
        commands.append(["exec", *self.container["command"], *self.container["args"]])
        self.process = spawn(self.name, [*self.sandbox, "sh", "-c", " && ".join(map(shlex.join, commands))])

    def exec(self, *command: str, check: bool = True) -> Result:
        return run(*self.sandbox, *command, check=check)

    def probe(self, kind: str) -> bool:
        probe = self.container[f"{kind}Probe"]
        if "exec" in probe:
            return self.exec(*probe["exec"]["command"], check=False).returncode == 0
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        with socket.socket() as connection:
            return connection.connect_ex((self.address, ports[probe["tcpSocket"]["port"]])) == 0

    def stop(self, number: int) -> None:
        self.stopping, self.ready = True, False
        pid = self.process.pid
        os.kill(int(Path(f"/proc/{pid}/task/{pid}/children").read_text()), number)

    def report(self) -> None:
        assert self.may_exit or self.process.poll() is None, f"{self.name} exited with code {self.process.returncode}"
        if time.monotonic() < self.next_probe:
            return
        self.started = self.started or self.probe("startup")
        self.ready = self.started and self.probe("readiness")
        self.next_probe = time.monotonic() + (self.container["readinessProbe"]["periodSeconds"] if self.ready else 0)
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(self.ready)}]}
        api(f"{NAMESPACE}/pods/{self.name}/status", "PATCH", {"status": status})


class Kubelet:
    """Starts and stops the scheduled pods. Every new pod gets a new address, which the others learn late."""

    def __init__(self) -> None:
        self.pods: dict[str, Pod] = {}
        self.addresses = ipaddress.IPv4Network("127.1.0.0/16").hosts()
        self.dns: dict[str, str] = {}

    def sync(self) -> None:
        manifests = api(f"{NAMESPACE}/pods")["items"]
        for manifest in manifests:
            name = manifest["metadata"]["name"]
            pod = self.pods.get(name)
            if manifest["status"]["phase"] in ("Succeeded", "Failed"):
                continue
            if "deletionTimestamp" in manifest["metadata"]:
                if pod is None or pod.process.poll() is not None:
                    api(f"{NAMESPACE}/pods/{name}?gracePeriodSeconds=0", "DELETE")
                    self.pods.pop(name, None)
                elif not pod.stopping:
                    pod.stop(signal.SIGTERM)
            elif pod:
                pod.report()
            elif "nodeName" in manifest["spec"]:
                if manifest["spec"]["restartPolicy"] == "Never":
                    self.run_hook(manifest)
                else:
                    self.pods[name] = Pod(manifest, str(next(self.addresses)))
        self.publish_names(manifests)

    def run_hook(self, manifest: Any) -> None:
        Path(f"{manifest['metadata']['name']}.log").unlink(missing_ok=True)
        hosts = "".join(f"{address} {host}\n" for host, address in self.dns.items())
        pod = Pod(manifest, str(next(self.addresses)), hosts)
        phase = "Failed" if pod.process.wait(timeout=60) else "Succeeded"
        api(f"{NAMESPACE}/pods/{pod.name}/status", "PATCH", {"status": {"phase": phase}})

    def publish_names(self, manifests: Any) -> None:
        records = ""
        for service in api(f"{NAMESPACE}/services")["items"]:
            name, spec = service["metadata"]["name"], service["spec"]
            for manifest in manifests:
                pod = self.pods.get(manifest["metadata"]["name"])
                selected = spec["selector"].items() <= manifest["metadata"]["labels"].items()
                if pod and selected and (pod.ready or spec.get("publishNotReadyAddresses")):
                    if manifest["spec"]["subdomain"] != name:
                        records += f"{pod.address} {name}.{DOMAIN}\n"
                    elif pod.host not in self.dns or time.monotonic() - pod.created >= DNS_CACHE_SECONDS:
                        self.dns[pod.host] = pod.address
        for pod in self.pods.values():
            # The kubelet writes a pod's own name to its hosts file.
            names = self.dns | {pod.host: pod.address}
            text = records + "".join(f"{address} {host}\n" for host, address in names.items())
            if text != pod.hosts_file.read_text():
                pod.hosts_file.write_text(text)

    def until(self, description: str, condition: Callable[[], object]) -> None:
        def step() -> object:
            self.sync()
            return condition()

        wait(description, step)
