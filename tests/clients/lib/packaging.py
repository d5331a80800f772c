"""Starts a cluster as packaging/compose.yaml says: by the same command lines, with other ports and folders."""

import glob
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import time

import yaml

import suite

BIN = os.environ["BIN"]
PATIENCE = 120


class Machine:
    """Runs command lines of machines where names are known and folders are empty."""

    def __init__(self, directory):
        # Above the ports that the system gives to outgoing connections; see `twofold cluster start --help`.
        offset = int(os.environ["OFFSET"])
        self.directory, self.processes = directory, {}
        self.mgm, self.api = f"127.0.0.1:{1186 + offset}", f"127.0.0.1:{50051 + offset}"
        with open("packaging/twofold.toml") as file:
            text = re.sub(r'host = ".*"', 'host = "127.0.0.1"', file.read())
        # Two nodes of one machine need ports of their own: they get those that the file would have without it.
        text = re.sub(r"port = .*\n", "", text)
        text = re.sub(r"id = 1\n", f"id = 1\nport = {1186 + offset}\nweb_port = {1188 + offset}\n", text)
        text = re.sub(r"id = (11|12)\n", lambda id: f"{id[0]}port = {2191 + int(id[1]) + offset}\nworkers = 1\n", text)
        ports = {"grpc_port": 50051, "memcached_port": 11211, "sql_port": 3306, "metrics_port": 9464}
        text = text.replace("id = 21\n", "id = 21\n" + "".join(f"{name} = {port + offset}\n" for name, port in ports.items()))
        os.makedirs(f"{directory}/etc/twofold")
        with open(f"{directory}/etc/twofold/twofold.toml", "w") as file:
            file.write(text)

    def environment(self, given):
        own = {"mgm1": self.mgm, "api1": self.api}
        given = {name: own.get(value, value).replace("/etc/", f"{self.directory}/etc/") for name, value in given.items()}
        return {**os.environ, "PATH": f"{BIN}:{os.environ['PATH']}", **given}

    def start(self, name, command, environment):
        command = command.replace("/etc/", f"{self.directory}/etc/").replace("/var/lib/twofold", f"{self.directory}/{name}")
        os.makedirs(f"{self.directory}/{name}")
        environment = self.environment(environment)
        with open(f"{self.directory}/{name}.log", "w") as log:
            self.processes[name] = subprocess.Popen(shlex.split(command), env=environment, stderr=log)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        for name, process in self.processes.items():
            process.kill()
            process.wait()
            if kind:
                with open(f"{self.directory}/{name}.log") as log:
                    print(name, log.read()[-2000:], sep="\n", file=sys.stderr)

    def serves(self, environment):
        """Waits for all nodes, and uses them."""
        own = {"env": self.environment(environment), "capture_output": True}
        api = ["--api", self.api]
        end = time.monotonic() + PATIENCE
        while subprocess.run([f"{BIN}/twofold", "status", "--mgm", self.mgm], **own).returncode:
            assert time.monotonic() < end, "the cluster does not serve"
            time.sleep(0.2)
        while (said := subprocess.run([f"{BIN}/twofold", "sql", *api, "-e", "SELECT 6 * 7"], text=True, **own)).returncode:
            assert time.monotonic() < end, said.stderr
            time.sleep(0.2)
        assert "42" in said.stdout

    def stop(self):
        for process in self.processes.values():
            process.terminate()
        assert {name: process.wait(PATIENCE) for name, process in self.processes.items()} == dict.fromkeys(self.processes, 0)


def test_docker_takes_the_composition():
    with open("packaging/compose.yaml") as file:
        # Docker Compose 1 does not know it.
        text = re.sub(r"^name:.*\n", "", file.read(), flags=re.M)
    said = subprocess.run(["docker-compose", "-f", "-", "config", "-q"], input=text, cwd="packaging", capture_output=True, text=True)
    assert said.returncode == 0, said.stderr


def test_the_image_and_the_debian_package_have_ca_certificates():
    with open("packaging/Dockerfile") as file:
        last_stage = file.read().replace("\\\n", " ").rpartition("\nFROM ")[2]
    assert re.search(r"^RUN .*apt-get install [^&\n]*\bca-certificates\b", last_stage, flags=re.M), "the image lacks them"
    with open("packaging/debian/control") as file:
        assert "ca-certificates" in re.search(r"^Depends: (.*)", file.read(), flags=re.M)[1].split(", ")


def test_no_architecture_is_hard_coded():
    """The tests run on one architecture, so only the source shows this. Conditional compilation is allowed."""
    sources = ["packaging", "scripts", *glob.glob("*/src"), *glob.glob("*/*/src")]
    found = subprocess.run(["grep", "-rnIwE", "x86_64|amd64|aarch64|arm64", *sources], capture_output=True, text=True, check=False)
    assert not found.stderr, found.stderr
    assert not [line for line in found.stdout.splitlines() if "target_arch" not in line], found.stdout


def test_one_cargo_package_has_every_program_and_its_dependencies():
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"]))
    packages = {package["name"]: package for package in metadata["packages"]}

    def programs(package):
        return {(t["name"], os.path.realpath(t["src_path"])) for t in package["targets"] if t["kind"] == ["bin"]}

    def dependencies(package):
        return {(d["name"], feature) for d in package["dependencies"] if not d["kind"] for feature in ["", *d["features"]]}

    parts = [packages[f"twofold-{name}"] for name in ("cli", "mgmnode-server", "datanode-server", "apinode-server", "bench")]
    assert programs(packages["twofold"]) == set().union(*map(programs, parts))
    difference = dependencies(packages["twofold"]) ^ set().union(*map(dependencies, parts))
    assert difference == {("twofold-apinode-server", "")}, f"update packaging/cargo/Cargo.toml: {difference}"


def test_nodes_start_as_the_composition_says():
    with open("packaging/compose.yaml") as file:
        services = yaml.safe_load(file)["services"]
    assert "insecure" not in json.dumps(services).lower()
    with tempfile.TemporaryDirectory() as directory, Machine(directory) as machine:
        machine.start("certs", services.pop("certs")["command"], {})
        assert machine.processes.pop("certs").wait(PATIENCE) == 0
        for name, service in services.items():
            assert name == "api1" or f"{name}:/var/lib/twofold" in service["volumes"]
            assert "certs:/etc/twofold/certs:ro" in service["volumes"]
            machine.start(name, service["command"], service["environment"])
        machine.serves(service["environment"])
        anonymous = machine.environment({"TWOFOLD_MGM": "mgm1"})
        assert subprocess.run([f"{BIN}/twofold", "show"], env=anonymous, capture_output=True).returncode
        healthy = lambda service: subprocess.run(
            service["healthcheck"]["test"], shell=True, env=machine.environment(service["environment"]), capture_output=True
        )
        assert {name: healthy(service).returncode for name, service in services.items()} == dict.fromkeys(services, 0)
        # Who has ended is not healthy.
        machine.processes.pop("api1").kill()
        machine.processes["data2"].terminate()
        assert machine.processes.pop("data2").wait(PATIENCE) == 0
        assert healthy(services["api1"]).returncode and healthy(services["data2"]).returncode
        assert healthy(services["data1"]).returncode == 0
        machine.stop()


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
