"""The HTTP/JSON API. The tests share a cluster, and run in the order of this file."""

import base64
import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import time
from pathlib import Path

PORT = int(os.environ["HTTP_PORT"])
DIRECTORY = Path(os.environ["TWOFOLD_CLUSTER_DIR"])
CERTIFICATES = DIRECTORY / "certs/client"
ITEMS = "/v1/tables/shop.items/rows"


def connect():
    return http.client.HTTPConnection("127.0.0.1", PORT, timeout=60)


def send(method, path, body=None, headers=None, via=None):
    via = via or connect()
    body = json.dumps(body) if isinstance(body, dict) else body
    via.request(method, path, body, {"Content-Type": "application/json", **(headers or {})})
    response = via.getresponse()
    assert response.headers["Content-Type"] == "application/json"
    return response.status, json.load(response)


def call(*request, status=200, **options):
    actual, body = send(*request, **options)
    assert actual == status, (str(request)[:300], actual, body)
    return body


def refused(status, text, *request, **options):
    error = call(*request, status=status, **options)["error"]
    assert text in error["message"], error
    return error


def same(actual, expected):
    assert actual == expected, f"\n{actual}\n{expected}"


def sql(text, *params, **options):
    return call("POST", "/v1/sql", {"sql": text, "params": params}, **options)["results"]


def operations(*items):
    return {"operations": [{"table": "shop.items", **item} for item in items]}


def login(name, password="secret"):
    return {"Authorization": "Basic " + base64.b64encode(f"{name}:{password}".encode()).decode()}


def eventually(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)


def test_rows_by_key():
    same(call("POST", ITEMS, {"id": 1, "name": "apple", "price": 1.5}, status=201), {"existed": False, "changed": True})
    refused(409, "TF-", "POST", ITEMS, {"id": 1})
    call("PATCH", f"{ITEMS}/1", {"price": "2.25"})
    same(call("GET", f"{ITEMS}/1")["row"], {"id": 1, "name": "apple", "price": "2.25"})
    call("PUT", f"{ITEMS}/1", {"id": 1, "name": "pear"})
    same(call("GET", f"{ITEMS}/1?columns=price,name")["row"], {"price": None, "name": "pear"})
    refused(400, "differs", "PUT", f"{ITEMS}/1", {"id": 2})
    call("DELETE", f"{ITEMS}/1")
    for method in ("GET", "PATCH", "DELETE"):
        call(method, f"{ITEMS}/1", {"name": "x"} if method == "PATCH" else None, status=404)
    same(call("GET", "/v1/tables/twofold.memcached")["primary_key"], ["key"])
    assert "/v1/batch" in call("GET", "/openapi.json")["paths"]


def test_values_are_exact_and_agree_with_sql():
    # The type, a value, and values that do not fit.
    columns = [
        ("VARCHAR(9)", "a/ü"),
        ("DATE", "1969-02-28"),
        ("BIGINT", str(-(2**63)), 2**63, 1.5, "1x", "1enan"),
        ("BIGINT UNSIGNED", str(2**64 - 1), -1, 2**64),
        ("DECIMAL(65,30)", "9" * 35 + "." + "1" * 30, 10**35),
        ("DECIMAL(30,2)", "-1234567890123456789012.34", "0.001", True),
        ("MEDIUMINT", 7, 2**23),
        ("FLOAT", 0.1, 1e39, "NaN"),
        ("DOUBLE", 2.2250738585072014e-308),
        ("DATETIME(3)", "2026-02-28 13:00:00.125", "2026-02-30", "2026-02-28 13:00:00.1251", 5),
        ("TIME", "-101:30:00", "noon"),
        ("ENUM('a','b')", "b", "c"),
        ("JSON", '{"a": 1}', "{"),
        ("BLOB", "AP8=", "?"),
        ("TEXT", '"\\\0\n😀]}\\', 1, "\ud800"),
        ("BIT(9)", 300, 512),
        ("BOOL", 1),
        ("YEAR", 2026, 1800),
    ]
    definitions = ", ".join(f"c{index} {column[0]}" for index, column in enumerate(columns))
    sql(f"CREATE TABLE shop.types ({definitions}, PRIMARY KEY (c0, c1))")
    path = "/v1/tables/shop.types/rows/a%2F%C3%BC/1969-02-28"
    row = {f"c{index}": column[1] for index, column in enumerate(columns)}
    call("PUT", path, row, status=201)
    call("PATCH", path, f'{{"c3": {row["c3"]}, "c4": {row["c4"]}, "c9": "2026-02-28T13:00:00.125Z", "c16": true}}')
    for name, (_, _, *misfits) in zip(row, columns, strict=True):
        for misfit in misfits:
            refused(400, name, "PATCH", path, {name: misfit})
    same(call("GET", path)["row"], row)
    same(sql("SELECT * FROM shop.types")[0]["rows"], [list(row.values())])
    where = [{"column": name, "op": "=", "value": value} for name, value in row.items()]
    same(call("POST", "/v1/tables/shop.types/scan", {"where": where})["rows"], [row])
    same(call("GET", f"{path}?integers=number")["row"]["c3"], 2**64 - 1)
    same(call("GET", f"{path}?integers=string")["row"]["c6"], "7")
    rows = sql("SELECT ? + ?, ?, ?, HEX(?), ?", 0.1, 0.2, 2**53 - 1, 2**53 + 1, {"base64": "AP8="}, "'; --")[0]["rows"]
    same(rows, [["0.3", 2**53 - 1, str(2**53 + 1), "00FF", "'; --"]])


def test_batches_fail_singly_and_transactions_as_a_whole():
    insert = {"op": "insert", "row": {"id": 2, "name": "b", "price": 10}}
    missing = {"op": "delete", "key": 99}
    same(call("POST", "/v1/transaction", operations(insert, missing), status=404)["error"]["operation"], 1)
    results = call("POST", "/v1/batch", operations({"op": "get"}, insert, missing, {"op": "read", "key": [98]}))["results"]
    same([result.get("error", {}).get("status") for result in results], [400, None, 404, None])
    same(results[3], {"existed": False})
    version = call("POST", "/v1/batch", operations({"op": "read", "key": 2, "return_version": True}))["results"][0]["version"]
    update = {"op": "update", "key": 2, "add": {"price": -0.01}, "append": {"name": "c"}, "return_new": []}
    request = operations({**update, "where": [{"version": version}], "return_old": ["price"]})
    done = call("POST", "/v1/transaction?durability=disk", request)
    same(done["results"][0]["row"], {"id": 2, "name": "bc", "price": "9.99"})
    same(done["results"][0]["old_row"], {"price": "10.00"})
    assert call("GET", f"/v1/transaction/{done['token']}")["state"] in ("committed", "finished")
    call("POST", "/v1/transaction", request, status=409)
    upsert = operations({"op": "write", "row": {"id": 3, "price": 1}, "if_exists": {"add": {"price": 9000}}})
    same([send("POST", "/v1/transaction", upsert)[0] for _ in range(3)], [200, 200, 409])
    call("POST", "/v1/transaction", operations({"op": "update", "key": 3, "expire_in_ms": 1}))
    eventually(lambda: send("GET", f"{ITEMS}/3")[0] == 404)


def test_omitted_columns_get_their_defaults():
    sql(
        "CREATE TABLE shop.tokens (id CHAR(36) DEFAULT (UUID()), tenant INT DEFAULT 7, n INT NOT NULL, twice INT DEFAULT (n * 2),"
        " kind ENUM('a','b') NOT NULL, at DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6), day DATE DEFAULT (CURRENT_DATE),"
        " PRIMARY KEY (id, tenant)); CREATE TABLE shop.keyless (n INT)"
    )
    path = "/v1/tables/shop.tokens/rows"
    [[before]] = sql("SELECT NOW(6)")[0]["rows"]
    key = call("POST", path, {"n": 4}, status=201)["row"]
    row = call("GET", f"{path}/{key['id']}/7")["row"]
    same(row, {**key, "n": 4, "twice": 8, "kind": "a", "at": row["at"], "day": row["at"][:10]})
    assert before < row["at"] < sql("SELECT NOW(6)")[0]["rows"][0][0]
    call("PUT", f"{path}/{key['id']}/7", {"n": 5, "at": None})
    same(call("GET", f"{path}/{key['id']}/7?columns=twice,at")["row"], {"twice": 10, "at": None})
    refused(400, "needs a value for column `n`", "POST", path, {})
    refused(400, "twice", "POST", path, {"n": 2**31 - 1})
    for _ in range(2):
        call("POST", "/v1/tables/shop.keyless/rows", {"n": 1}, status=201)
    same(sql("SELECT * FROM shop.keyless")[0]["rows"], [[1], [1]])


def test_ids_come_from_the_counter_of_sql():
    sql("CREATE TABLE shop.ids (id TINYINT AUTO_INCREMENT PRIMARY KEY, n INT UNIQUE); INSERT INTO shop.ids (n) VALUES (0)")
    path = "/v1/tables/shop.ids/rows"

    def ids(target, *rows, op="insert"):
        results = call("POST", target, operations(*({"op": op, "table": "shop.ids", "row": row} for row in rows)))["results"]
        return [result["error"]["status"] if "error" in result else result.get("row", {}).get("id") for result in results]

    same(call("POST", path, {"id": None}, status=201), {"existed": False, "changed": True, "row": {"id": 2}})
    same(ids("/v1/batch", {}, {"n": "x"}, {}), [3, 400, 4])
    same(ids("/v1/transaction", {}, {"id": 20}, {}, op="write"), [5, None, 21])
    call("PUT", f"{path}/30", {}, status=201)
    call("POST", path, {"id": 90, "n": 0}, status=409)
    same(sql("INSERT INTO shop.ids VALUES ()")[0]["last_insert_id"], 31)
    # A cascade moves a row without advancing the counter. Its id is then neither replaced nor reported as a duplicate.
    sql("CREATE TABLE shop.parent (id TINYINT PRIMARY KEY); INSERT INTO shop.parent SELECT id FROM shop.ids")
    sql("ALTER TABLE shop.ids ADD FOREIGN KEY (id) REFERENCES shop.parent (id) ON UPDATE CASCADE")
    sql("INSERT INTO shop.parent VALUES (32), (34), (36)")
    for target, op, moved, expected in [("/v1/batch", "write", (2, 33), [32, 34]), ("/v1/transaction", "insert", (3, 35), [36])]:
        sql("UPDATE shop.parent SET id = ? WHERE id = ?", *reversed(moved))
        same(ids(target, *[{}] * len(expected), op=op), expected)
    sql("INSERT INTO shop.parent VALUES (126), (127)")
    call("PUT", f"{path}/126", {}, status=201)
    same(ids("/v1/batch", {}, {}), [127, 400])
    same(ids("/v1/batch", {}, op="write"), [409])


def test_on_update_applies_to_rows_that_change():
    sql("CREATE TABLE shop.touched (id INT PRIMARY KEY, n INT, body LONGTEXT, at TIMESTAMP(6) NULL ON UPDATE CURRENT_TIMESTAMP(6))")
    old, path = "2020-01-01 00:00:00.000000", "/v1/tables/shop.touched/rows/1"
    large = "x" * (3 << 20)
    for body, change, is_touched in [
        ("x", {"op": "update", "key": 1, "set": {"n": 2}}, True),
        ("x", {"op": "update", "key": 1, "set": {"n": 1}, "append": {"body": ""}}, False),
        ("x", {"op": "update", "key": 1, "add": {"n": 1}, "set": {"AT": old}}, False),
        ("x", {"op": "update", "key": 1, "expire_in_ms": 10**6}, False),
        ("x", {"op": "write", "row": {"id": 1}, "if_exists": {"add": {"n": 1}}}, True),
        ("x", {"op": "write", "row": {"id": 1}, "if_exists": {"add": {"n": 0}}}, False),
        (large, {"op": "update", "key": 1, "set": {"body": large}}, False),
        (large, {"op": "update", "key": 1, "set": {"body": large[1:] + "y"}}, True),
    ]:
        send("PUT", path, {"n": 1, "body": body, "at": old})
        [result] = call("POST", "/v1/transaction", operations({"table": "shop.touched", "return_new": ["at"], **change}))["results"]
        assert (result["row"]["at"] > old) == is_touched, str(change)[:200]


def test_json_columns_as_json():
    sql("CREATE TABLE shop.docs (id INT PRIMARY KEY, doc JSON, note TEXT)")
    path = "/v1/tables/shop.docs/rows"
    for document in [{"a": [1, {"b": None}], "}": '"'}, [], 2**64 - 1, 1.5, False, "text", None]:
        send("PUT", f"{path}/1?json=value", {"doc": document, "note": "[]"})
        row = {"id": 1, "doc": document, "note": "[]"}
        same(call("GET", f"{path}/1?json=value")["row"], row)
        same(call("GET", f"{path}?json=value")["rows"], [row])
        same(call("POST", "/v1/sql?json=value", {"sql": "SELECT * FROM shop.docs"})["results"][0]["rows"], [list(row.values())])
        same(json.loads(call("GET", f"{path}/1")["row"]["doc"] or "null"), document)
    call("PATCH", f"{path}/1", {"doc": {"a": 2}})
    same(sql("SELECT JSON_CONTAINS(doc, ?) FROM shop.docs", {"json": {"a": 2}})[0]["rows"], [[1]])
    refused(400, "note", "PATCH", f"{path}/1", {"note": {}})
    refused(400, "json", "GET", f"{path}/1?json=yes")


def test_long_results_are_streamed():
    keys = range(1000, 1400)
    call("POST", "/v1/transaction", operations(*({"op": "write", "row": {"id": i, "name": "x" * 2000, "price": i}} for i in keys)))
    results = call("POST", "/v1/batch", operations(*({"op": "read", "key": i} for i in keys)))["results"]
    same([result["row"]["id"] for result in results], list(keys))
    assert {row["id"] for row in call("GET", ITEMS)["rows"]} >= set(keys)
    same(len(call("GET", f"{ITEMS}?limit=3")["rows"]), 3)
    scan = {
        "columns": ["id"],
        "index": {"name": "price", "from": "1000.50", "before": 1005, "descending": True},
        "where": [{"any": [{"column": "id", "op": "!=", "value": 1003}, {"column": "name", "op": "=", "value": None}]}],
    }
    same(call("POST", "/v1/tables/shop.items/scan", scan)["rows"], [{"id": 1004}, {"id": 1002}, {"id": 1001}])
    late = call("POST", "/v1/sql", {"sql": "SELECT * FROM items WHERE id >= 1000; SELECT nothing", "database": "shop"})
    same((len(late["results"][0]["rows"]), late["error"]["mysql_number"]), (400, 1054))


def test_sql_sessions_end_with_their_request():
    same(sql("BEGIN; INSERT INTO shop.items (id) VALUES (?), (?); COMMIT", 5, 6)[1]["affected_rows"], 2)
    refused(400, "rolled back", "POST", "/v1/sql", {"sql": "BEGIN; DELETE FROM shop.items WHERE id = 5"})
    error = refused(409, "Duplicate", "POST", "/v1/sql", {"sql": "DO 1; INSERT INTO shop.items (id) VALUES (5)"})
    same((error["operation"], error["mysql_number"], error["sqlstate"]), (1, 1062, "23000"))
    same(sql("SELECT 1 / 0")[0]["warnings"][0]["mysql_number"], 1365)
    sql("CREATE PROCEDURE shop.two() BEGIN SELECT 1; SELECT 2; END")
    same([result["rows"] for result in sql("CALL shop.two()")], [[[1]], [[2]]])
    call("POST", "/v1/sql?timeout_ms=50", {"sql": "DO SLEEP(600)"}, status=504)
    holder = connect()
    script = "BEGIN; DELETE FROM shop.items WHERE id = 5; DO SLEEP(601); COMMIT"
    holder.request("POST", "/v1/sql", json.dumps({"sql": script}), {"Content-Type": "application/json"})
    eventually(lambda: "SLEEP(601)" in str(sql("SHOW PROCESSLIST")))
    call("DELETE", f"{ITEMS}/5?timeout_ms=50", status=504)
    holder.close()
    call("DELETE", f"{ITEMS}/5")


def test_web_pages_are_refused():
    for headers in (
        {"Host": f"shop.example:{PORT}"},
        {"Origin": "https://shop.example"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": "null"},
        {"Sec-Fetch-Site": "cross-site"},
    ):
        call("POST", "/v1/sql", {"sql": "DROP DATABASE shop"}, headers, status=403)
    refused(415, "Content-Type", "POST", "/v1/sql", {"sql": "DROP DATABASE shop"}, {"Content-Type": "text/plain"})
    call("GET", "/v1/tables/shop.items", None, {"Host": f"localhost:{PORT}", "Origin": f"http://localhost:{PORT}"})


def test_bad_input_names_its_cause():
    for status, text, body in (
        (400, "invalid JSON", '{"sql": "\\'),
        (400, "invalid JSON", ""),
        (400, "UTF-8", b'"\xff"'),
        (400, "must be an object", " 1"),
        (400, "nested", "[" * 10_000 + "]" * 10_000),
        (400, "twice", '{"sql": "DO 1", "s\\u0071l": "DO 2"}'),
        (400, "unknown member `query`", {"query": "DO 1"}),
        (400, "too large", '{"sql": "DO ?", "params": [1e999]}'),
        (413, "65535", {"sql": "DO 1", "params": [0] * 65_536}),
        (413, "16 MiB", b" " * (17 << 20)),
        (413, "16 MiB", iter([b" " * (1 << 20)] * 17)),
    ):
        refused(status, text, "POST", "/v1/sql", body)
    refused(400, "`limt`", "GET", f"{ITEMS}?limt=1")
    refused(400, "1 column, not 2", "GET", f"{ITEMS}/1/2")
    refused(400, "conditional", "DELETE", f"{ITEMS}/6", None, {"If-Match": "*"})
    refused(404, "/openapi.json", "GET", "/")
    refused(405, "method", "GET", "/v1/sql")
    for request, status in ((b"PING\r\n\r\n", b"400"), (b"GET / HTTP/1.1\r\nA: " + b"a" * 300_000, b"431")):
        with socket.create_connection(("127.0.0.1", PORT), 60) as raw:
            raw.sendall(request)
            same(raw.makefile("rb").readline().split()[1], status)


def test_users_quotas_and_tls():
    sql(
        "CREATE USER ann IDENTIFIED BY 'secret' REQUIRE SSL WITH MAX_USER_CONNECTIONS 1; GRANT SELECT ON shop.items TO ann;"
        "CREATE USER bob IDENTIFIED BY 'secret' WITH MAX_OPERATIONS_PER_SECOND 1; GRANT SELECT ON shop.items TO bob"
    )
    context = ssl.create_default_context(cafile=CERTIFICATES / "ca.pem")
    ann = {"headers": login("ann"), "via": http.client.HTTPSConnection("127.0.0.1", PORT, context=context)}
    call("GET", "/v1/tables", headers=login("ann"), status=401)
    same(call("GET", "/v1/tables", **ann)["tables"], ["shop.items"])
    call("GET", "/v1/tables", headers=login("ann", "wrong"), via=ann["via"], status=401)
    same(sql("SELECT CURRENT_USER()", **ann)[0]["rows"], [["ann@%"]])
    refused(403, "DELETE", "DELETE", f"{ITEMS}/6", **ann)
    for path in ("mysql.user", "mysql.user/rows", "twofold.mysql.user/rows", "memcached/rows/YQ"):
        call("GET", f"/v1/tables/{path}", status=403, **ann)
    second = http.client.HTTPSConnection("127.0.0.1", PORT, context=context)
    refused(429, "1 connections", "GET", "/v1/tables", headers=login("ann"), via=second)
    sql("DROP USER ann")
    call("GET", "/v1/tables", status=401, **ann)
    call("POST", "/v1/batch", operations(*[{"op": "read", "key": 6}] * 200), login("bob"))
    assert refused(429, "per second", "GET", f"{ITEMS}/6", headers=login("bob"))["temporary"]

    context.load_cert_chain(CERTIFICATES / "cert.pem", CERTIFICATES / "key.pem")
    metrics = http.client.HTTPSConnection("127.0.0.1", api_ports()["metrics_port"], context=context)
    metrics.request("GET", "/metrics")
    values = dict(line.rsplit(" ", 1) for line in metrics.getresponse().read().decode().splitlines())
    assert int(values['twofold_http_responses_total{status="4xx"}']) >= 10


def cluster(*arguments):
    done = subprocess.run([os.environ["TWOFOLD"], "cluster", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done


def api_ports():
    return json.loads(cluster("status", "--json").stdout)["nodes"][-1]["ports"]


def test_a_cluster_starts_without_an_optional_port_that_is_taken():
    with_both = api_ports()
    cluster("stop")
    with socket.create_server(("127.0.0.1", with_both["redis_port"])):
        for is_new in (False, True):
            if is_new:
                cluster("stop")
                cluster("wipe")
            assert "(redis_port of api1) is in use" in cluster("start", "--offset", str(PORT - 4406)).stderr
            same(with_both.keys() - api_ports().keys(), {"redis_port"})
            same("# redis_port" in (DIRECTORY / "twofold.toml").read_text(), is_new)
            call("GET", "/v1/tables")


sql("CREATE DATABASE shop; CREATE TABLE shop.items (id INT PRIMARY KEY, name TEXT, price DECIMAL(6,2), KEY price (price))")
for test_name, test in list(globals().items()):
    if test_name.startswith("test_") and all(word in test_name for word in sys.argv[1:]):
        test()
        print(f"test {test_name.removeprefix('test_')} ... ok", flush=True)
