"""The web console in Chromium, while nodes of its cluster are killed and started anew."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import urllib.error
import urllib.request

from playwright.sync_api import expect, sync_playwright

import suite

expect.set_options(timeout=60_000)


def cluster(*arguments):
    return subprocess.run([*os.environ["CLUSTER"].split(), *arguments], check=True, capture_output=True, text=True).stdout


NODES = {node["name"]: node for node in json.loads(cluster("status", "--json"))["nodes"]}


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


def test_a_narrow_screen_is_wide_enough():
    page = open_page(viewport={"width": 360, "height": 740}, color_scheme="dark")
    expect(page.locator("#workers tr").first).to_be_visible()
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    picture(page, "narrow-dark")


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


def test_other_pages_cannot_restart_nodes():
    own = url("mgm1").rstrip("/")
    for headers in [{}, {"Origin": "http://elsewhere"}, {"Origin": url("mgm2").rstrip("/")}]:
        request = urllib.request.Request(f"{own}/restart?node=data1", method="POST", headers=headers)
        assert suite.raises(urllib.error.HTTPError, lambda: urllib.request.urlopen(request)).code == 403, headers
    request = urllib.request.Request(f"{own}/restart?node=data9", method="POST", headers={"Origin": own})
    refused = suite.raises(urllib.error.HTTPError, lambda: urllib.request.urlopen(request))
    assert refused.code == 409 and "there is no node 'data9'" in refused.read().decode()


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


def test_no_script_has_failed():
    assert not errors, errors


errors = []
os.makedirs(os.environ["PICTURES"], exist_ok=True)
with sync_playwright() as playwright:
    # Without these it looks for its maker's servers.
    quiet = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic"]
    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=quiet)
    suite.run(sys.modules[__name__])
