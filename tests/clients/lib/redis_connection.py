"""A Redis connection that neither retries nor converts replies, for tests of the frontend."""

import os
import socket
import time

import pymysql

PATIENCE = 60
PORT = int(os.environ["REDIS_PORT"])


def encode(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


class Connection:
    """A command is a line that is split at spaces, plus further arguments. An error reply keeps its leading '-'."""

    def __init__(self, node=0):
        self.node = node
        self.socket = socket.create_connection(("127.0.0.1", PORT + node), PATIENCE)
        self.file = self.socket.makefile("rb")

    def __call__(self, line, *more):
        self.send(line, *more)
        return self.read()

    def send(self, line, *more):
        self.socket.sendall(encode(*line.split(), *more))

    def pipeline(self, *lines):
        self.socket.sendall(b"".join(encode(*line.split()) for line in lines))
        return [self.read() for _ in lines]

    def read(self):
        line = self.file.readline().decode()
        if not line:
            raise EOFError
        tag, text = line[0], line[1:-2]
        if tag == "_" or (tag in "$*" and text == "-1"):
            return None
        if tag in "$=":
            return self.file.read(int(text) + 2)[:-2].decode("latin-1")
        if tag == "%":
            return {self.read(): self.read() for _ in range(int(text))}
        if tag in "*~>":
            return (tuple if tag == ">" else list)(self.read() for _ in range(int(text)))
        return int(text) if tag == ":" else line[:-2].removeprefix("+")

    def block(self, line):
        """Sends a command and waits until it is blocked."""
        self.id, observer = self("CLIENT ID"), Connection(self.node)
        self.send(line)
        until(lambda: "b db=" in observer("CLIENT LIST ID", self.id))
        return self

    def close(self):
        self.file.close()
        self.socket.close()


def until(condition, seconds=PATIENCE):
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, "the condition did not become true"
        time.sleep(0.01)


def sql(*statements, password=""):
    """Runs statements as root, and returns the rows of the last."""
    with pymysql.connect(host="127.0.0.1", port=int(os.environ["SQL_PORT"]), user="root", password=password) as connection:
        cursor = connection.cursor()
        for statement in statements:
            cursor.execute(statement)
        return cursor.fetchall()


def user(name, *grants, limits=""):
    """Creates a user, and returns a connection that is logged in as that user."""
    sql(f"CREATE USER {name} IDENTIFIED BY 'secret' {limits}", *(f"GRANT {grant} TO {name}" for grant in grants))
    connection = Connection()
    assert connection("AUTH", name, "secret") == "OK"
    return connection
