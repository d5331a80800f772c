"""Uses the phpMyAdmin at SITE_URL as a browser would, on the server at SQL_PORT."""

import os
import sys

import mechanicalsoup
import pymysql
from suite import run

PORT = int(os.environ["SQL_PORT"])
INDEX = f"{os.environ['SITE_URL']}/index.php"

browser = mechanicalsoup.StatefulBrowser(soup_config={"features": "html5lib"})
browser.session.trust_env = False
server = pymysql.connect(host="127.0.0.1", port=PORT, user="root", autocommit=True)


def sql(statement):
    with server.cursor() as cursor:
        cursor.execute(statement)
        return list(cursor.fetchall())


def check(response):
    """Fails if the page shows an SQL error or one of PHP's warnings."""
    response.raise_for_status()
    for hidden in response.soup.select("noscript, .hide"):
        hidden.extract()
    errors = [" ".join(error.text.split())[:300] for error in response.soup.select(".alert-danger, #pma_errors .alert")]
    assert not errors, (response.url, errors)
    return response.soup


def visit(route):
    return check(browser.open(f"{INDEX}?route={route}"))


def rows(page, selector):
    """The texts of a table's cells, by row."""
    return [[" ".join(cell.text.split()) for cell in row.select("th, td")] for row in page.select(f"{selector} tbody tr")]


def named_rows(page, selector):
    return {row[0]: row[1:] for row in rows(page, selector)}


def test_login():
    sql("CREATE DATABASE shop")
    sql("CREATE TABLE shop.item (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(40), KEY (name))")
    sql("CREATE VIEW shop.names AS SELECT name FROM shop.item")
    for name in "abc":
        sql(f"INSERT INTO shop.item (name) VALUES ('{name}')")
    sql("CREATE USER admin IDENTIFIED BY 'secret'")
    sql("GRANT ALL ON *.* TO admin WITH GRANT OPTION")
    browser.open(INDEX)
    browser.select_form("#login_form").set_input({"pma_username": "admin", "pma_password": "secret"})
    assert "Twofold" in check(browser.submit_selected()).text


def test_server_status():
    page = visit("/server/status")
    traffic = named_rows(page, ".row table")
    assert traffic["Received"][0].endswith("KiB") and traffic["Sent"][0].endswith("KiB"), traffic
    assert traffic["Max. concurrent connections"][0] == dict(sql("SHOW STATUS"))["Max_used_connections"], traffic
    assert traffic["Failed attempts"][0] == "0", traffic


def test_processes():
    processes = rows(visit("/server/status/processes"), "#tableprocesslist")
    assert any(row[1:3] == [str(server.thread_id()), "root"] and "Sleep" in row for row in processes), processes
    assert any("admin" in row and "Query" in row for row in processes), processes


def test_query_statistics():
    counts = named_rows(visit("/server/status/queries"), "#serverStatusQueriesDetails")
    assert [counts[kind][0] for kind in ("insert", "create table", "create view", "grant")] == ["3", "1", "1", "1"], counts


def test_status_variables():
    variables = named_rows(visit("/server/status/variables"), "#serverStatusVariables")
    assert variables["Innodb rows inserted"][0] == "3", variables
    assert {"Bytes sent", "Questions", "Slow queries", "Open tables"} <= variables.keys(), variables


def test_table_list():
    tables = {row[1]: row for row in rows(visit("/database/structure&db=shop"), "#tablesForm")}
    [(size,)] = sql("SELECT data_length + index_length FROM information_schema.tables WHERE table_name = 'item'")
    assert {"3", "InnoDB", f"{size / 1024:.1f} KiB"} <= set(tables["item"]), tables
    assert "View" in tables["names"], tables


def test_database_list():
    databases = {row[1]: row for row in rows(visit("/server/databases&statistics=1"), "#dbStatsForm")}
    assert databases["shop"][3:5] == ["2", "3"], databases


run(sys.modules[__name__])
