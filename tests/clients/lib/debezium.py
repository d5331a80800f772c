"""Debezium's MySQL connector keeps a copy of a table, through writes, a schema change and the loss of nodes."""

import json
import os
import sys
import threading
from pathlib import Path

from pydbzengine import BasePythonChangeHandler, DebeziumJsonEngine

sys.path.append(str(Path(__file__).parent))
from local_cluster import connect, ports, twofold, until
from suite import run

SQL, DIRECTORY = ports("sql_port", "api"), os.environ["TWOFOLD_CLUSTER_DIR"]
PROPERTIES = {
    "name": "test",
    "connector.class": "io.debezium.connector.mysql.MySqlConnector",
    "database.hostname": "127.0.0.1",
    "database.port": SQL[0],
    "database.user": "debezium",
    "database.password": "secret",
    "database.server.id": 77,
    "database.include.list": "twofold",
    "table.include.list": "twofold.items",
    "topic.prefix": "test",
    "decimal.handling.mode": "string",
    "include.schema.changes": "false",
    "converter.schemas.enable": "false",
    "offset.storage.file.filename": f"{DIRECTORY}/offsets",
    "schema.history.internal": "io.debezium.storage.file.history.FileSchemaHistory",
    "schema.history.internal.file.filename": f"{DIRECTORY}/history",
    "connect.keep.alive.interval.ms": 1000,
    "retriable.restart.connector.wait.ms": 1000,
}


class Copy(BasePythonChangeHandler):
    def __init__(self):
        self.rows, self.kinds = {}, set()

    def handleJsonBatch(self, records):
        for change in (json.loads(str(record.value())) for record in records if record.value()):
            self.kinds.add(change["op"])
            if change["before"]:
                self.rows.pop(change["before"]["id"], None)
            if change["after"]:
                self.rows[change["after"]["id"]] = tuple(change["after"].values())


def test_debezium_follows_the_log():
    sql, copy = connect(SQL[1]), Copy()
    twofold("mysql", "binlog", "enable")
    sql("CREATE USER debezium IDENTIFIED BY 'secret'")
    sql("GRANT SELECT, RELOAD, SHOW DATABASES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO debezium")
    sql(
        "CREATE TABLE items (id INT PRIMARY KEY, name VARCHAR(9), price DECIMAL(9,2), kind ENUM('a', 'b'), KEY (name) GLOBAL)"
    )
    sql("INSERT INTO items VALUES (1, 'één', 1.5, 'a'), (2, 'two', 2, 'b')")
    engine = DebeziumJsonEngine(PROPERTIES, copy)
    thread = threading.Thread(target=engine.run, daemon=True)
    thread.start()

    def await_rows(*expected):
        until(lambda: sorted(copy.rows.values()) == list(expected) or not thread.is_alive(), 120)
        assert thread.is_alive(), "Debezium has stopped"

    try:
        await_rows((1, "één", "1.50", "a"), (2, "two", "2.00", "b"))
        sql("UPDATE items SET price = -price WHERE id = 1")
        sql("DELETE FROM items WHERE id = 2")
        sql("ALTER TABLE items DROP kind, ADD stock INT DEFAULT 0")
        twofold("set", "items", "id=3", "name=grpc", "stock=7")
        await_rows((1, "één", "-1.50", "a"), (3, "grpc", None, 7))
        for node in "data1", "api1":
            twofold("cluster", "kill", node, *["--host"] * (node == "data1"))
            twofold("cluster", "restart", node)
        sql("UPDATE items SET stock = stock + 1")
        await_rows((1, "één", "-1.50", 1), (3, "grpc", None, 8))
        assert copy.kinds == set("rcud")
    finally:
        engine.close()


run(sys.modules[__name__])
