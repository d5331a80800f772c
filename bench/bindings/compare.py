"""Compares batched reads through the language bindings with the Rust client, Redis clients and MySQL drivers.

All servers must be running on this machine, and accept root without a password. --load replaces their database `bindings`,
and Redis's keys `user:*`. CLASSPATH must have Jedis and a JDBC driver for MySQL.

Each reader takes the arguments SYSTEM PORT ROWS BATCH. For each line of input it reads for that many seconds, and prints
the rows per second.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

import pymysql

HERE = Path(__file__).resolve().parent
BASELINES = {"c": [("rust", "twofold", 0.9)]} | {
    language: [(language, "redis", 1.0), (language, "mysql", 3.0)] for language in ("python", "node", "java")
}
INSTALL = """
tar -xf "$1"/twofold-c-*.tar.gz --strip-components=1
cc -O2 -Iinclude -o reads reads.c -Llib -ltwofold "-Wl,-rpath,$PWD/lib"
"$2" -m pip install --quiet --target . "$1"/*.whl 'redis[hiredis]==8.2.1' mysqlclient==2.2.7
npm install --prefix . --silent "$1"/*.tgz ioredis@6.2.0 mysql2@3.27.0
cp "$1"/*.jar twofold.jar
javac -Xlint:all,-path -Werror Reads.java
"""


def load(options: argparse.Namespace) -> None:
    rows = [(key, f"User {key}", f"user{key}@example.com", key * 7, key % 1000) for key in range(options.rows)]
    columns = "id BIGINT PRIMARY KEY, name VARCHAR(40), email VARCHAR(80), balance BIGINT, visits INT"
    for port in options.sql, options.mysql:
        with pymysql.connect(host="127.0.0.1", port=port, user="root", autocommit=True) as connection:
            cursor = connection.cursor()
            cursor.execute("DROP DATABASE IF EXISTS bindings")
            cursor.execute("CREATE DATABASE bindings")
            cursor.execute(f"CREATE TABLE bindings.users ({columns})")
            for start in range(0, len(rows), 5000):
                cursor.execute("INSERT INTO bindings.users VALUES " + ",".join(map(str, rows[start : start + 5000])))
    commands = "".join("HSET user:{} name '{}' email {} balance {} visits {}\r\n".format(*row) for row in rows)
    subprocess.run(["redis-cli", "-p", str(options.redis), "--pipe"], input=commands.encode(), check=True)


def rate(reader: subprocess.Popen[str], seconds: float) -> float:
    assert reader.stdin and reader.stdout
    print(seconds, file=reader.stdin, flush=True)
    return float(reader.stdout.readline() or sys.exit(f"{reader.args!r} failed"))


def compare(options: argparse.Namespace, work: str) -> None:
    programs = {
        "rust": [str(options.rust.resolve())],
        "c": ["./reads"],
        "python": [sys.executable, "reads.py"],
        "node": ["node", "reads.mjs"],
        "java": ["java", "Reads"],
    }

    def start(language: str, system: str) -> subprocess.Popen[str]:
        command = [*programs[language], system, *map(str, (vars(options)[system], options.rows, options.batch))]
        reader = subprocess.Popen(command, cwd=work, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        rate(reader, 5 if language == "java" else 1)
        return reader

    for language, baselines in BASELINES.items():
        readers = [start(language, "twofold"), *(start(*baseline[:2]) for baseline in baselines)]
        ours, *others = zip(*([rate(reader, options.seconds) for reader in readers] for _ in range(options.rounds)))
        for (client, system, target), theirs in zip(baselines, others):
            ratios = [own / other for own, other in zip(ours, theirs)]
            print(
                f"{language}: {statistics.median(ours):,.0f} rows/s, {statistics.median(ratios):.2f}×",
                f"({min(ratios):.2f}–{max(ratios):.2f}) {system} from {client}; target {target}×",
            )
        for reader in readers:
            reader.communicate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--packages", type=Path, default=Path("dist"), help="the output of scripts/package")
    parser.add_argument("--rust", type=Path, default=Path("target/dist/examples/reads"), help="the Rust reader")
    parser.add_argument("--twofold", type=int, default=1186, help="Twofold's management port")
    parser.add_argument("--sql", type=int, default=3306, help="Twofold's SQL port")
    parser.add_argument("--mysql", type=int, required=True, help="MySQL's port")
    parser.add_argument("--redis", type=int, required=True, help="Redis's port")
    parser.add_argument("--load", action="store_true", help="load the rows first")
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--batch", type=int, default=200)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1)
    options = parser.parse_args()
    os.environ["CLASSPATH"] = os.environ.get("CLASSPATH", "") + ":twofold.jar:."
    with tempfile.TemporaryDirectory() as work:
        shutil.copytree(HERE, work, dirs_exist_ok=True)
        subprocess.run(["sh", "-ec", INSTALL, "sh", options.packages.resolve(), sys.executable], cwd=work, check=True)
        if options.load:
            load(options)
        compare(options, work)


main()
