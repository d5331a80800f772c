"""The web console in Chromium, while nodes of its cluster are killed and started anew."""

import json
import os
import random
import re
import shutil
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pymysql
from playwright.sync_api import expect, sync_playwright

import suite

expect.set_options(timeout=60_000)


def cluster(*arguments):
    return subprocess.run([*os.environ["CLUSTER"].split(), *arguments], check=True, capture_output=True, text=True).stdout


NODES = {node["name"]: node for node in json.loads(cluster("status", "--json"))["nodes"]}


MARKUP = "<img src=x onerror=fail()>"


def twofold(*arguments):
    management = ",".join(f"127.0.0.1:{NODES[f'mgm{number}']['ports']['port']}" for number in (1, 2, 3))
    command = [os.environ["CLUSTER"].split()[0], *arguments, "--mgm", management]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def url(name):
    return f"http://127.0.0.1:{NODES[name]['ports']['web_port']}/"


def open_page(name="mgm1", **context):
    """A page that fails its test when a script of it has failed."""
    page = browser.new_context(**context).new_page()
    page.on("pageerror", lambda error: errors.append(error))
    page.goto(url(name))
    expect(page.locator("#connection")).to_have_text(f"live from {name}")
    return page


def row(page, name):
    return page.locator("#data tr, #others tr").filter(has=page.get_by_text(name, exact=True))


def picture(page, name):
    page.screenshot(path=f"{os.environ['PICTURES']}/{name}.png", full_page=True)


def port(name):
    ports = NODES[name]["ports"]
    return ports.get("web_port") or ports["metrics_port"]


def sql(name):
    return pymysql.connect(host="127.0.0.1", port=NODES[name]["ports"]["sql_port"], user="root", autocommit=True).cursor()


def wait_for_probe(name, code, text):
    command = [os.environ["CLUSTER"].split()[0], "probe", f"127.0.0.1:{port(name)}"]
    deadline = time.monotonic() + 60
    while True:
        result = subprocess.run(command, check=False, capture_output=True, text=True)
        if result.returncode == code and text in result.stdout + result.stderr:
            return
        assert time.monotonic() < deadline, result
        time.sleep(0.2)


def test_the_cluster_is_shown():
    with socket.create_connection(("127.0.0.1", int(os.environ["MEMCACHED_PORT"]))) as items:
        items.sendall(b"".join(b"set key%d 0 0 1\r\nx\r\n" % number for number in range(1000)) + b"quit\r\n")
        while items.recv(65536):
            pass
    page = open_page(viewport={"width": 1280, "height": 900})
    expect(page.locator("#health")).to_have_text("Cluster is healthy: 2 of 2 data nodes are up")
    for name, state in [("data1", "up"), ("data2", "up"), ("api1", "up")]:
        expect(row(page, name).locator(".state")).to_have_text(state)
    expect(page.locator("#others .state").filter(has_text="leader")).to_have_count(1)
    expect(page.locator("#skew")).to_contain_text("3,840 partitions are served")
    expect(page.locator("#backups")).to_contain_text("No backup is recorded")
    rows = page.locator("#workers [data-of=rows]")
    expect(rows.first).not_to_have_text("0")
    expect(page.locator("#throughput path")).to_have_attribute("d", re.compile("L"))
    for line in ["first", "second"]:
        expect(page.locator(f"#latency path.{line}")).to_have_attribute("d", re.compile("M"))
    expect(page.locator("#throughput .value").first).to_have_text("0/s")
    for chart in ["throughput", "latency"]:
        expect(page.locator(f"#{chart} .time").nth(1)).to_have_text(re.compile(r"^\d\d:\d\d"))
    picture(page, "wide")


def test_all_tables_are_listed():
    db = sql("api1")
    db.execute("CREATE DATABASE shop")
    for number in range(205):
        db.execute(f"CREATE TABLE shop.t{number} (id INT, PRIMARY KEY (id) USING HASH)")
    db.execute("CREATE TABLE shop.orders (id INT PRIMARY KEY, note VARCHAR(40), KEY (note))")
    db.executemany("INSERT INTO shop.orders VALUES (%s, %s)", [(number, "secret") for number in range(1200)])
    page = open_page()
    page.get_by_role("link", name="Tables").click()
    names = page.locator("#tables-list th")
    orders = page.locator("#tables-list tr").filter(has_text="shop.orders")
    expect(orders.locator("[data-of=rows]")).to_have_text("1,200")
    expect(orders.locator("[data-of=index_bytes]")).to_contain_text("iB")
    deadline = time.monotonic() + 60
    while not re.match("[1-9<]", orders.locator("[data-of=writes]").inner_text()):
        assert time.monotonic() < deadline, "no write rate"
        db.execute("UPDATE shop.orders SET note = UUID() WHERE id < 10")
    page.screenshot(path=f"{os.environ['PICTURES']}/tables.png")
    expect(names).to_have_count(200)
    page.get_by_role("button", name="Show more").click()
    expect(names.filter(has_text="shop.")).to_have_count(206)
    page.get_by_label("Filter tables").fill("SHOP.t20")
    ascending = [f"shop.t{number}" for number in [20, *range(200, 205)]]
    for expected in [ascending, ascending[::-1]]:
        page.get_by_role("button", name="Table", exact=True).click()
        expect(names).to_have_text(expected)


def test_statements_of_all_api_nodes_are_added_up():
    for name in ["api1", "api2"]:
        db = sql(name)
        db.execute("USE shop")
        for number in range(7):
            db.execute(f"SELECT note AS `{MARKUP}` FROM orders WHERE id = {number}")
        db.execute("SELECT SLEEP(0.5)")
        db.execute(f"CREATE USER {name} IDENTIFIED BY 'secret'")
        suite.raises(pymysql.Error, lambda db=db: db.execute("ALTER USER api1 IDENTIFIED BY secret"))
    page = open_page()
    page.get_by_role("link", name="Statements").click()
    page.get_by_role("button", name="Show more").click()
    rows = page.locator("#statements-list tr")
    lookup = rows.filter(has_text=f"SELECT note AS `{MARKUP}` FROM orders WHERE id = ?")
    for column in ["count", "rows_sent"]:
        expect(lookup.locator(f"[data-of={column}]")).to_have_text("14")
    expect(rows.filter(has_text="(other)").locator("[data-of=errors]")).to_have_text("2")
    assert "secret" not in page.content() and rows.locator("img").count() == 0
    page.screenshot(path=f"{os.environ['PICTURES']}/statements.png")
    page.get_by_role("button", name="Rows sent").click()
    expect(rows.first).to_contain_text(MARKUP)

    cluster("kill", "api1")
    expect(page.locator("#statements-problems")).to_contain_text("api1")
    expect(lookup.locator("[data-of=count]")).to_have_text("7")
    picture(page, "statements-incomplete")
    page.get_by_role("link", name="Tables").click()
    expect(page.locator("#tables-list")).to_contain_text("shop.orders")
    cluster("restart", "api1")
    db.execute("DROP TABLE " + ", ".join(f"t{number}" for number in range(205)))


def test_disk_tables_are_shown():
    page = open_page(viewport={"width": 1280, "height": 900})
    expect(page.locator("#disk-tables")).to_be_hidden()
    twofold("config", "set", "data_memory", "16MiB")
    db = sql("api2")
    db.execute("CREATE TABLE shop.cold (id INT PRIMARY KEY, body MEDIUMTEXT) STORAGE DISK")
    for key in range(200):
        db.execute(f"INSERT INTO shop.cold VALUES ({key}, REPEAT('x', 100000))")
    expect(page.locator("#disks .state")).to_have_text(["writable"] * 2)
    expect(page.locator("#disks [data-of=files]")).to_contain_text(["MiB live"] * 2)
    deadline = time.monotonic() + 60
    while not re.search(r"%\s[1-9]", page.locator("#disks [data-of=hits]").first.inner_text()):
        assert time.monotonic() < deadline, "no cache misses"
        db.execute(f"SELECT LENGTH(body) FROM shop.cold WHERE id = {random.randrange(200)}")
    picture(page, "disk-tables")
    page.get_by_role("link", name="Tables").click()
    page.get_by_label("Filter tables").fill("disk table")
    expect(page.locator("#tables-list [data-of=name]")).to_have_text(["shop.cold"])
    expect(page.locator("#tables-list [data-of=rows]")).to_have_text("200")
    picture(page, "disk-tables-list")
    db.execute("DELETE FROM shop.cold WHERE id > 0")
    twofold("config", "unset", "data_memory")


def test_reports_are_refused_under_a_foreign_name():
    for name in ["mgm1", "api1"]:
        for path in ["tables", "statements"]:
            request = urllib.request.Request(f"http://127.0.0.1:{port(name)}/{path}", headers={"Host": "elsewhere"})
            assert suite.raises(urllib.error.HTTPError, lambda request=request: urllib.request.urlopen(request)).code == 403


def test_a_new_page_has_history():
    assert open_page().locator("#throughput path").get_attribute("d").count("L") >= 5


def test_a_narrow_screen_is_wide_enough():
    page = open_page(viewport={"width": 360, "height": 740}, color_scheme="dark")
    expect(page.locator("#workers tr").first).to_be_visible()
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    picture(page, "narrow-dark")
    for tab in ["groups", "tables", "statements"]:
        page.get_by_role("link", name=tab).click()
        expect(page.locator(f"#{tab}-list tr").first).to_be_visible()
        assert page.locator(f"[data-tab={tab}]").evaluate("tab => tab.scrollWidth <= tab.clientWidth")
        page.screenshot(path=f"{os.environ['PICTURES']}/narrow-{tab}.png")


def test_a_node_that_dies_is_shown_at_once():
    page = open_page("mgm2", color_scheme="dark")
    expect(row(page, "data1").locator(".state")).to_have_text("up")
    cluster("kill", "data1", "--host")
    expect(row(page, "data1").locator(".state")).to_have_text(re.compile("silent|down"))
    expect(page.locator("#health")).to_contain_text("Cluster is degraded: 1 of 2 data nodes are up")
    expect(page.locator("#log")).to_contain_text("data1 was dropped")
    expect(page.locator("#skew")).to_contain_text("3,840 partitions are served")
    picture(page, "node-down")
    cluster("restart", "data1")
    expect(page.locator("#health")).to_have_text("Cluster is healthy: 2 of 2 data nodes are up")


def test_a_node_is_restarted_by_keyboard():
    # By a follower as well as by the leader.
    for manager in ["mgm1", "mgm2"]:
        page = open_page(manager)
        button = page.get_by_role("button", name="Restart data2")
        dialog = page.get_by_role("dialog", name="Restart data2?")
        # This node may still show the previous restart, and `press` does not wait for a disabled button.
        expect(row(page, "data2").locator(".state")).to_have_text("up")
        button.press("Enter")
        expect(dialog).to_contain_text("data1 will serve its partitions")
        page.keyboard.press("Escape")
        expect(dialog).to_be_hidden()
        button.press("Enter")
        picture(page, "restart")
        page.keyboard.press("Tab")
        page.keyboard.press("Enter")
        expect(dialog).to_be_hidden()
        expect(row(page, "data2").locator(".state")).not_to_have_text("up")
        expect(page.locator("#health")).to_have_text("Cluster is healthy: 2 of 2 data nodes are up")


def test_a_blocking_connection_is_killed():
    blocker, waiter = sql("api1"), sql("api2")
    for text in ["CREATE TABLE twofold.locked (id INT PRIMARY KEY)", "BEGIN", "INSERT INTO twofold.locked VALUES (1)"]:
        blocker.execute(text)
    waiter.execute("SET innodb_lock_wait_timeout = 120")
    blocked = ThreadPoolExecutor(1).submit(waiter.execute, "INSERT INTO twofold.locked VALUES (1)")
    page, connection = open_page(), blocker.connection.thread_id()
    page.get_by_role("link", name="Lock waits").click()
    expect(page.locator("#locks-list tr")).to_contain_text(f"SQL connection {connection} of root")
    picture(page, "locks")
    page.get_by_role("button", name="Kill…").click()
    dialog = page.get_by_role("dialog", name=f"Kill connection {connection}?")
    dialog.get_by_role("button", name="Kill").click()
    expect(dialog).to_be_hidden()
    assert blocked.result(60) == 1
    expect(page.locator("#locks-list tr")).to_have_count(0)
    waiter.execute("DROP TABLE twofold.locked")


def test_other_pages_cannot_restart_nodes():
    own = url("mgm1").rstrip("/")
    for headers in [{}, {"Origin": "http://elsewhere"}, {"Origin": url("mgm2").rstrip("/")}]:
        request = urllib.request.Request(f"{own}/restart?node=data1", method="POST", headers=headers)
        assert suite.raises(urllib.error.HTTPError, lambda: urllib.request.urlopen(request)).code == 403, headers
    request = urllib.request.Request(f"{own}/restart?node=data9", method="POST", headers={"Origin": own})
    refused = suite.raises(urllib.error.HTTPError, lambda: urllib.request.urlopen(request))
    assert refused.code == 409 and "there is no node 'data9'" in refused.read().decode()


def test_bad_rebalance_requests_are_refused():
    own = {"Origin": url("mgm1").rstrip("/")}
    for action, rate, headers, code, text in [
        ("start", b"", {}, 403, "own page"),
        ("cancel", b"", {"Origin": url("mgm2").rstrip("/")}, 403, "own page"),
        ("faster", b"", own, 400, "the action must be"),
        ("start", b"1" * 65, own, 400, "at most 64 bytes"),
        ("pause", b"", own, 409, "no partitions are being moved"),
    ]:
        request = urllib.request.Request(f"{url('mgm1')}rebalance?{action}", rate, headers)
        refused = suite.raises(urllib.error.HTTPError, lambda request=request: urllib.request.urlopen(request))
        assert refused.code == code and text in refused.read().decode(), action


def test_a_follower_controls_a_rebalance():
    states = {node["state"]: node["name"] for node in json.loads(twofold("show", "--json"))["nodes"]}
    overview, page = open_page(states["leader"]), open_page(states["follower"])
    page.get_by_role("link", name="Node groups").click()
    partitions = page.locator("#groups-list [data-of=partitions]")
    rate, refusal = page.get_by_label("Rate limit"), page.locator("#moves-refused")

    def click(name):
        expect(page.locator("#moves-form")).not_to_have_attribute("aria-busy", "true")
        page.get_by_role("button", name=name, exact=True).click()

    def change():
        return json.loads(twofold("rebalance", "status", "--json"))["change"]

    expect(partitions).to_have_text(["3,840"])
    twofold("group", "add", "--workers=1", *(f"127.0.0.1:{NODES['data2']['ports']['port'] + step}" for step in (1, 2)))
    rate.fill(MARKUP)
    click("Rebalance…")
    expect(refusal).to_contain_text(f'invalid rate "{MARKUP}"')
    rate.fill("1KiB")
    click("Rebalance…")
    expect(refusal).to_contain_text("start data3 and data4")
    expect(page.locator("#groups-list .state")).to_have_text(["2 of 2 up", "0 of 2 up"])
    expect(row(overview, "data4").locator(".state")).to_have_text("down")
    picture(page, "groups-refused")
    cluster("restart", "data3")
    cluster("restart", "data4")

    click("Rebalance…")
    expect(page.get_by_role("dialog")).to_contain_text("1,920 partitions will move")
    assert change() is None
    picture(page, "groups-preview")
    click("Start")
    expect(partitions).to_contain_text(["target 1,920"] * 2)
    expect(page.locator("#limit")).to_contain_text("1.0 KiB/s")
    expect(page.locator("#transfers")).to_contain_text("Group 0 → 1")
    click("Pause")
    expect(page.locator("#pause")).to_have_text("Resume")
    assert change()["paused"]
    rate.fill("2KiB")
    click("Set rate")
    expect(page.locator("#limit")).to_contain_text("2.0 KiB/s")
    click("Resume")
    expect(page.get_by_role("progressbar")).not_to_have_js_property("value", 0)
    picture(page, "groups")
    expect(overview.locator("#workers")).to_contain_text("data4")
    expect(overview.locator("main")).not_to_contain_text(re.compile("NaN|undefined"))
    click("Cancel change")
    expect(page.locator("#cancel")).to_be_hidden()

    cluster("remove-group", "1", "--rate=unlimited")
    expect(partitions).to_have_text(["3,840"])
    expect(overview.locator("#data [data-of=name]")).to_have_text(["data1", "data2"])
    expect(overview.locator("#workers")).not_to_contain_text("data4")


def test_another_management_node_goes_on():
    page = open_page("mgm1")
    cluster("kill", "mgm1")
    page.wait_for_url(re.compile(f"{url('mgm2')}|{url('mgm3')}"), timeout=60_000)
    expect(page.locator("#notes")).to_contain_text("mgm1 did not respond")
    expect(row(page, "mgm1").locator(".state")).to_have_text("down")
    picture(page, "moved")
    cluster("kill", "mgm2")
    cluster("kill", "mgm3")
    expect(page.locator("#lost")).to_contain_text("No update from")
    expect(page.locator("#connection")).to_have_text("not connected")
    picture(page, "lost")
    for name in ["mgm1", "mgm2", "mgm3"]:
        cluster("restart", name)
    expect(page.locator("#lost")).to_be_hidden()
    expect(page.locator("#health")).to_have_text("Cluster is healthy: 2 of 2 data nodes are up")


def test_health_follows_the_cluster():
    for name in ["mgm1", "mgm2", "mgm3", "api1"]:
        wait_for_probe(name, 0, "is ready")
    for name in ["mgm2", "mgm3"]:
        cluster("kill", name)
    wait_for_probe("mgm1", 1, "no leader")
    wait_for_probe("api1", 0, "is ready")
    for name in ["data1", "data2"]:
        cluster("kill", name, "--host")
    wait_for_probe("api1", 1, "HTTP 503")
    page = open_page()
    page.get_by_role("link", name="Tables").click()
    expect(page.locator("#tables-problems")).to_contain_text("unavailable")
    page.get_by_role("link", name="Node groups").click()
    expect(page.locator("#groups-problem")).to_contain_text("leader")


def test_no_script_has_failed():
    assert not errors, errors


errors = []
os.makedirs(os.environ["PICTURES"], exist_ok=True)
with sync_playwright() as playwright:
    # Without these it looks for its maker's servers.
    quiet = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic"]
    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=quiet)
    suite.run(sys.modules[__name__])
