"""Compression and session state tracking in the MySQL protocol. The tracked changes are those that MySQL 8.4 reports."""

import os
import socket
import struct
import sys
import tempfile

import mysql.connector
import suite

PORT = int(os.environ["SQL_PORT"])
PROTOCOL_41, SECURE_CONNECTION, SESSION_TRACK, DEPRECATE_EOF = 1 << 9, 1 << 15, 1 << 23, 1 << 24
VARIABLE, DATABASE, CHANGE, CHARACTERISTICS, STATE = 0, 1, 2, 4, 5


def test_zlib():
    options = {"host": "127.0.0.1", "port": PORT, "user": "root", "database": "twofold", "allow_local_infile": True}
    for is_pure, is_plain in (True, True), (False, True), (False, False):
        connection = mysql.connector.connect(**options, compress=True, use_pure=is_pure, ssl_disabled=is_plain)
        cursor = connection.cursor()

        def rows(text, cursor=cursor):
            cursor.execute(text)
            return cursor.fetchall()

        assert rows("SHOW STATUS LIKE 'Compression'") == [("Compression", "ON")]
        for value in "a", os.urandom(100_000).hex(), "b" * 17_000_000:
            assert rows(f"SELECT '{value}' v") == [(value,)]
        assert int(rows("SHOW SESSION STATUS LIKE 'Bytes_sent'")[0][1]) < 1_000_000
        with tempfile.NamedTemporaryFile("w") as file:
            print(*range(20_000), sep="\n", file=file, flush=True)
            rows("CREATE TEMPORARY TABLE loaded (id INT PRIMARY KEY)")
            rows(f"LOAD DATA LOCAL INFILE '{file.name}' INTO TABLE loaded")
        assert len(rows("TABLE loaded")) == 20_000


def strings(data):
    while data:
        yield data[1 : 1 + data[0]]
        data = data[1 + data[0] :]


class Tracking:
    def __init__(self):
        self.file = socket.create_connection(("127.0.0.1", PORT)).makefile("rwb")
        self.read()
        capabilities = PROTOCOL_41 | SECURE_CONNECTION | SESSION_TRACK | DEPRECATE_EOF
        self.send(1, struct.pack("<IIB23x", capabilities, 1 << 24, 255) + b"root\0\0")
        assert self.read()[0] == 0

    def send(self, sequence, payload):
        self.file.write(struct.pack("<I", len(payload) | sequence << 24) + payload)
        self.file.flush()

    def read(self):
        return self.file.read(int.from_bytes(self.file.read(4)[:3], "little"))

    def changes(self, text):
        self.send(0, b"\3" + text.encode())
        reply = self.read()
        while reply[0] not in (0, 0xFE):
            assert reply[0] != 0xFF, (text, reply)
            reply = self.read()
        entries, found = ([*strings(reply[7:])][1] if reply[4] & 0x40 else b""), []
        while entries:
            kind, data, entries = entries[0], entries[2 : 2 + entries[1]], entries[2 + entries[1] :]
            found.append((kind, *(part.decode() for part in ([data] if kind == CHANGE else strings(data)))))
        return found


def test_session_tracking():
    session = Tracking()
    character_sets = [(VARIABLE, f"character_set_{name}", "latin1") for name in ("client", "connection", "results")]
    level = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE;"
    for text, *expected in [
        ["CREATE DATABASE tracked"],
        ["USE tracked", (DATABASE, "tracked")],
        ["CREATE TABLE t (a INT PRIMARY KEY)"],
        ["SET autocommit = 1, sql_mode = ''", (VARIABLE, "autocommit", "ON")],
        ["SET NAMES latin1", *character_sets],
        ["SET session_track_system_variables = 'transaction_isolation'"],
        ["SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED", (VARIABLE, "transaction_isolation", "READ-COMMITTED")],
        ["SET session_track_state_change = ON"],
        ["SET @a = 1", (CHANGE, "1")],
        ["PREPARE p FROM 'SELECT 1'", (CHANGE, "1")],
        ["CREATE TEMPORARY TABLE u (a INT)", (CHANGE, "1")],
        ["INSERT INTO t VALUES (1)"],
        ["SET session_track_state_change = OFF"],
        ["SET session_track_transaction_info = CHARACTERISTICS", (CHARACTERISTICS, "")],
        [level[:-1], (CHARACTERISTICS, level)],
        ["BEGIN", (STATE, "T_______"), (CHARACTERISTICS, f"{level} START TRANSACTION;")],
        ["SELECT * FROM t", (STATE, "T_R___S_")],
        ["INSERT INTO t VALUES (2)", (STATE, "T_R_W_S_")],
        ["COMMIT", (STATE, "________"), (CHARACTERISTICS, "")],
        ["SET autocommit = 0"],
        ["DELETE FROM t WHERE a = 2", (STATE, "I___W___")],
        ["ROLLBACK", (STATE, "________")],
        ["DROP DATABASE tracked", (DATABASE, "")],
    ]:
        assert (found := session.changes(text)) == expected, (text, found)


suite.run(sys.modules[__name__])
