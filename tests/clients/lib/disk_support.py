"""Connections for the tests of disk tables."""

import os
import subprocess

import pymysql
from suite import raises

import redis

SQL_PORT = int(os.environ["SQL_PORT"])


def session(user="root", database="twofold"):
    cursor = pymysql.connect(host="127.0.0.1", port=SQL_PORT, user=user, database=database, autocommit=True).cursor()

    def query(text, *values):
        """The rows of a query, or the number of affected rows."""
        affected = cursor.execute(text, values or None)
        return list(cursor.fetchall()) if cursor.description else affected

    return query


sql = session()


def error(text, query=sql):
    return raises(pymysql.MySQLError, lambda: query(text)).args[0]


def on_disk(table):
    return "\n) /*!50100 STORAGE DISK */ ENGINE=" in sql(f"SHOW CREATE TABLE {table}")[0][1]


def redis_db(number):
    return redis.Redis(port=int(os.environ["REDIS_PORT"]), db=number, socket_timeout=120)


def twofold(*arguments, script=None, succeeds=True):
    done = subprocess.run([os.environ["TWOFOLD"], *arguments], input=script, capture_output=True, text=True, check=False)
    assert (done.returncode == 0) == succeeds, done
    return done.stdout + done.stderr
