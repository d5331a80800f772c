"""Starts Twofold and MariaDB, and observes their processes and files."""

import json
import os
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

MIB = 2**20
START_SECONDS = 60
REST_SECONDS_MAX = 10
# Workers publish their metrics once a second.
METRICS_DELAY_SECONDS = 1.2


def run(*command: object) -> str:
    words = [str(word) for word in command]
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", check=False)
    if done.returncode:
        raise SystemExit(f"{' '.join(words)}: {done.stdout}{done.stderr}")
    return done.stdout


def process_field(pid: int, file: str, name: str) -> int:
    words = Path(f"/proc/{pid}/{file}").read_text().split()
    return int(words[words.index(f"{name}:") + 1])


@dataclass
class Server:
    name: str
    port: int
    directory: Path
    # A glob for the files that hold rows.
    row_files: str
    pids: dict[str, int]

    def sql(self, statements: str) -> str:
        login = f"--no-defaults --host=127.0.0.1 --port={self.port} --user=root --skip-column-names"
        return run("mariadb", *login.split(), f"--execute={statements}").strip()

    def cpu_seconds(self) -> float:
        stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self.pids.values()]
        return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")

    def rest(self) -> None:
        """Waits until background work has subsided, so that it does not slow the other server's round."""
        deadline = time.monotonic() + REST_SECONDS_MAX
        while time.monotonic() < deadline:
            before = self.cpu_seconds()
            time.sleep(0.25)
            if self.cpu_seconds() - before < 0.035:
                return

    def peak_resident_mib(self) -> dict[str, float]:
        return {name: process_field(pid, "status", "VmHWM") / 1024 for name, pid in self.pids.items()}

    def page_cache_mib(self) -> float:
        # fincore fails for a file that compaction has just deleted, but still reports the others.
        files = map(str, self.directory.glob(self.row_files))
        command = ["fincore", "--bytes", "--noheadings", "--output=RES", *files]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if not done.stdout:
            raise SystemExit(f"cannot inspect {self.directory / self.row_files}: {done.stderr}")
        return sum(map(int, done.stdout.split())) / MIB


class Twofold(Server):
    data_nodes: list[dict[str, Any]]

    def cluster(self, *arguments: object) -> str:
        return run("twofold", "cluster", "--dir", self.directory, *arguments)

    def start(self, *options: object) -> None:
        self.cluster("start", "--timeout=600", *options)
        nodes = json.loads(self.cluster("status", "--json"))["nodes"]
        self.pids = {node["name"]: node["pid"] for node in nodes if node["kind"] != "management"}
        self.data_nodes = [node for node in nodes if node["kind"] == "data"]

    def metrics(self) -> Counter[str]:
        """The metrics of disk tables without their prefix, summed over the cluster."""
        time.sleep(METRICS_DELAY_SECONDS)
        sums: Counter[str] = Counter()
        for node in self.data_nodes:
            with closing(HTTPConnection("127.0.0.1", node["ports"]["port"], timeout=START_SECONDS)) as connection:
                connection.request("GET", "/metrics")
                for line in connection.getresponse().read().decode().splitlines():
                    if (sample := line.removeprefix("twofold_disk_table_")) != line:
                        sums[sample.split("{")[0]] += int(sample.split()[-1])
        if "read_bytes_total" not in sums:
            raise SystemExit("the data nodes report no metrics of disk tables")
        return sums

    def disk_bytes(self) -> int:
        """The space that the fullest data node has allocated for everything but redo."""
        sizes: Counter[Path] = Counter()
        for path in self.directory.glob("data*/*"):
            if not path.name.startswith("redo-"):
                with suppress(FileNotFoundError):
                    sizes[path.parent] += path.stat().st_blocks * 512
        return max(sizes.values())


@contextmanager
def twofold(directory: Path, offset: int, memory_mib: int, replicas: int) -> Iterator[Twofold]:
    server = Twofold("Twofold", 3306 + offset, directory, "data*/rows-*", {})
    os.environ["TWOFOLD_MGM"] = f"127.0.0.1:{1186 + offset}"
    try:
        server.start("--offset", offset, "--data-nodes", replicas, "--replicas", replicas)
        run("twofold", "config", "set", "data_memory", f"{memory_mib}MiB")
        run("twofold", "config", "set", "durability", "memory")
        print(f"{run('twofold', '--version').strip()}: {replicas} data nodes, each with all rows and {memory_mib} MiB")
        yield server
    finally:
        with suppress(SystemExit):
            server.cluster("stop")


@contextmanager
def mariadb(directory: Path, offset: int, memory_mib: int) -> Iterator[Server]:
    """Uses the durability and log settings of the other comparisons, and flushes pages as suits an SSD."""
    data = ["--no-defaults", f"--datadir={directory}", *(["--user=root"] if os.geteuid() == 0 else [])]
    run("mariadb-install-db", *data, "--skip-test-db", "--auth-root-authentication-method=normal")
    port, socket = 3406 + offset, directory / "socket"
    settings = (
        f"--bind-address=127.0.0.1 --port={port} --innodb-buffer-pool-size={memory_mib}M "
        "--innodb-flush-method=O_DIRECT --innodb-flush-log-at-trx-commit=2 --innodb-log-file-size=1G "
        "--innodb-flush-neighbors=0 --innodb-io-capacity=2000 --skip-log-bin --log-error=error.log"
    )
    with subprocess.Popen(["mariadbd", *data, f"--socket={socket}", *settings.split()]) as process:
        try:
            deadline = time.monotonic() + START_SECONDS
            while not socket.exists():
                if process.poll() is not None or time.monotonic() > deadline:
                    raise SystemExit(f"MariaDB did not start:\n{(directory / 'error.log').read_text()}")
                time.sleep(0.1)
            server = Server("MariaDB", port, directory, "bench/*.ibd", {"mariadbd": process.pid})
            version, pool = server.sql("SELECT VERSION(), @@innodb_buffer_pool_size").split()
            print(f"{version}: buffer pool of {int(pool) // MIB} MiB\n  mariadbd {settings}")
            yield server
        finally:
            process.kill()
