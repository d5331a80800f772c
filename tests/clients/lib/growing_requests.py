"""Requests that repeat one construct. Each is a function of the number of repetitions, and sends its request."""

import http.client
import json
import os
import re

import pymysql
from redis_connection import Connection

ROWS = 100
COUNT, VALUE = "SELECT COUNT(*) FROM t WHERE {}", "SELECT {} FROM t WHERE id = 2"
DELETE, UPDATE = "DELETE FROM t WHERE {}", "UPDATE t SET s = s WHERE {}"


class Refused(Exception):
    pass


class Client:
    def __init__(self):
        port = int(os.environ["SQL_PORT"])
        flags = pymysql.constants.CLIENT.MULTI_STATEMENTS
        self.connection = pymysql.connect(
            host="127.0.0.1", port=port, user="root", database="twofold", autocommit=True, client_flag=flags
        )
        self.redis = Connection()
        # A command with 100,000 keys takes seconds on a busy host.
        self.redis.socket.settimeout(600)

    def sql(self, text):
        try:
            with self.connection.cursor() as cursor:
                cursor.execute(text)
                return cursor.fetchall()
        except pymysql.Error as error:
            raise Refused(*error.args) from None

    def commands(self, *lines):
        for reply in self.redis.pipeline(*lines):
            if isinstance(reply, str) and reply.startswith("-"):
                raise Refused(reply)

    def post(self, path, body):
        connection = http.client.HTTPConnection("127.0.0.1", int(os.environ["HTTP_PORT"]), timeout=600)
        connection.request("POST", f"/v1/{path}", json.dumps(body), {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read()
        if response.status != 200:
            raise Refused(response.status, text[:200])

    def set_up(self):
        self.sql("DROP TABLE IF EXISTS t, w")
        for name in "tw":
            self.sql(f"CREATE TABLE {name} (id INT PRIMARY KEY, k INT, v INT, s VARCHAR(20), KEY (k, v), KEY (s))")
        self.sql("INSERT INTO t VALUES " + ",".join(f"({at}, {at}, {at}, 'a{at}')" for at in range(ROWS)))


def items(pattern, count):
    """`#` in the pattern is a number that differs in each item and is in no row, and `^` is its successor."""
    numbers = (ROWS + 3 * (at * 7919 % count) for at in range(count))
    return [pattern.replace("#", str(number)).replace("^", str(number + 1)) for number in numbers]


def expanded(template, count):
    """Repeats each «item|separator» of a template."""
    return re.sub("«(.*?)\\|([^|»]*)»", lambda found: found[2].join(items(found[1], count)), template)


CONDITIONS = [
    "«(id < # OR id > ^)| AND »",
    "«(k < # OR k > ^)| AND » AND v > 100",
    "«(k < # OR v > ^)| AND » AND v > 100",
    "«(k >= -# AND v >= -#)| AND » AND s = 'b'",
    "«id <> #| AND » AND v > 100",
    "«k <> #| AND » AND v > 100",
    "«s <> 'a#'| AND » AND v > 100",
    "«id NOT BETWEEN # AND ^| AND » AND v > 100",
    "«id IN (100, #)| AND »",
    "«v > #| AND »",
    "«id = #| OR »",
    "«v = #| OR »",
    "«(k = # AND v = #)| OR »",
    "«(k = # OR s = 'a#')| OR »",
    "«(k = 101 AND v = #)| OR »",
    "«id BETWEEN # AND ^| OR »",
    "«s LIKE 'a#%'| OR »",
    "NOT («id <> #| AND »)",
    "id IN («#|,»)",
    "k IN («#|,»)",
    "v IN («#|,»)",
    "s IN («'a#'|,»)",
    "id IN («#|,») AND k IN («#|,»)",
    "id IN («# + 1|,»)",
    "id NOT IN («#|,») AND v > 100",
    "(k, v) IN («(#, #)|,»)",
]
VALUES = [
    "COALESCE(«NULL|,», v)",
    "COALESCE(«v|,»)",
    "CONCAT_WS('', «s|,»)",
    "GREATEST(«v + #|,»)",
    "FIELD(s, «'a#'|,»)",
    "CASE v «WHEN # THEN 'a#'| » END",
    "CASE «WHEN v = # THEN k + #| » END",
    "JSON_ARRAY(«v|,»)",
    "JSON_OBJECT(«'k#', v|,»)",
    "JSON_SET('{}', «'$.k#', v|,»)",
    "JSON_LENGTH('{«\"k#\": #|,»}')",
    "JSON_CONTAINS('[«#|,»]', '[«#|,»]')",
    "JSON_OVERLAPS('[«#|,»]', '[«^|,»]')",
    "REPLACE('«a#|,»', 'a', s)",
    "«'a#'| »",
    "«/* # */| » v",
]
STATEMENTS = [
    *(around.format(condition) for condition in CONDITIONS for around in (COUNT, DELETE)),
    *(VALUE.format(value) for value in VALUES),
    UPDATE.format("id IN («#|,»)"),
    UPDATE.format("k IN («#|,»)"),
    "BEGIN; " + DELETE.format("id IN («#|,»)") + "; COMMIT",
    "UPDATE t SET v = CASE id «WHEN # THEN #| » ELSE v END WHERE id IN (1, «#|,»)",
    "UPDATE t SET «v = v + # - #|,» WHERE id = 1",
    "SELECT id FROM t WHERE id IN («#|,») FOR UPDATE",
    "SELECT id FROM t WHERE k IN («#|,») ORDER BY v LIMIT 1",
    "SELECT COUNT(*) FROM t JOIN t u USING (k) WHERE t.id IN («#|,») AND u.v NOT IN («^|,»)",
    "SELECT COUNT(*) FROM t JOIN t u ON u.k = t.k AND «u.v <> #| AND »",
    "SELECT k FROM t GROUP BY k HAVING «SUM(v) = #| OR »",
    "SELECT «v + # AS c#|,» FROM t WHERE id = 1",
    "SELECT «SUM(v + #)|,» FROM t",
    "SELECT «c#|,» FROM (SELECT «v + # AS c#|,» FROM t LIMIT 1) d",
    "SELECT id FROM t ORDER BY «v + #|,» LIMIT 1",
    "SELECT COUNT(*) FROM t GROUP BY «v + #|,» LIMIT 1",
    "SELECT COUNT(*) FROM (VALUES «ROW(#, 'a')|,») d",
    "SELECT COUNT(*) FROM JSON_TABLE('[«#|,»]', '$[*]' COLUMNS (a INT PATH '$')) d",
    "BEGIN; INSERT INTO w VALUES «(#, #, #, 'a#')|,»; ROLLBACK",
    "BEGIN; INSERT INTO w VALUES «(# + 1, #, NULL, CONCAT('a', #))|,»; ROLLBACK",
    "BEGIN; INSERT INTO w (id, v) VALUES «(#, 1), (1, #)|,» ON DUPLICATE KEY UPDATE v = VALUES(v); ROLLBACK",
    "SET «@a = #|,»",
    "«DO #|;»",
]
COMMANDS = [
    "MSET «k# #| »",
    "MGET «k#| »",
    "DEL «k#| »",
    "DEL a;HSET a «f# #| »;HMGET a «f#| »;HDEL a «f#| »",
    "DEL a;SADD a «m#| »;SMISMEMBER a «m#| »;SREM a «m#| »",
    "DEL a;ZADD a «# m#| »;ZMSCORE a «m#| »;ZREM a «m#| »",
    "DEL a;RPUSH a «#| »;SORT a;LREM a 0 100",
    "DEL a;PFADD a «#| »",
    "DEL a;GEOADD a «1.# 2.# m#| »",
    "DEL a;XADD a * «f# #| »;XDEL a «#-0| »",
    "DEL a;BITFIELD a «SET u8 # 1| »",
    "DEL a;MULTI;«HSET a f# #|;»;EXEC",
    "MULTI;«INCR n#|;»;EXEC",
    "WATCH «k#| »;MULTI;EXEC",
    "«GET k#|;»",
]
BODIES = [
    ("batch", '{"operations": [«{"op": "read", "table": "t", "key": #}|,»]}'),
    ("transaction", '{"operations": [«{"op": "write", "table": "w", "row": {"id": -#}}|,»]}'),
    ("tables/t/scan", '{"where": [{"any": [«{"column": "v", "op": "=", "value": #}|,»]}]}'),
    ("sql", '{"sql": "SELECT COUNT(*) FROM t WHERE id IN («?|,»)", "params": [«#|,»], "database": "twofold"}'),
]


def requests():
    """The requests by their templates."""
    sql = {text: lambda client, count, text=text: client.sql(expanded(text, count)) for text in STATEMENTS}
    redis = {
        text: lambda client, count, text=text: client.commands(*expanded(text, count).split(";")) for text in COMMANDS
    }
    posts = {
        text: lambda client, count, path=path, text=text: client.post(path, json.loads(expanded(text, count)))
        for path, text in BODIES
    }
    return sql | redis | posts
