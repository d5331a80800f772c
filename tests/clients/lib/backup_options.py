"""The arguments are the `twofold` command, the directory of a cluster, and a free port offset for a second one."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pymysql
import suite

TWOFOLD, DIR, OFFSET = sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])
KEY, PUBLIC_KEY, OTHER_KEY, BACKUPS = DIR / "key", DIR / "key.pub", DIR / "other key", DIR / "backups"
MARKER = "card 4111-1111"
cursor = pymysql.connect(host="127.0.0.1", port=int(os.environ["SQL_PORT"]), user="root", autocommit=True).cursor()


def twofold(*arguments, succeeds=True, **environment):
    result = subprocess.run([TWOFOLD, *arguments], check=False, capture_output=True, text=True, env=os.environ | environment)
    assert (result.returncode == 0) == succeeds, result
    return result.stdout + result.stderr


def restore(*arguments, succeeds=True):
    return twofold("restore", "--from", BACKUPS, "--key-file", KEY, *arguments, succeeds=succeeds)


def query(text):
    cursor.execute(text)
    return list(cursor)


def eventually(find):
    end = time.monotonic() + 60
    while not find():
        assert time.monotonic() < end, "not in time"
        time.sleep(0.1)


for statement in f"""CREATE DATABASE shop COLLATE utf8mb4_bin
USE shop
CREATE TABLE users (id INT PRIMARY KEY AUTO_INCREMENT, note LONGTEXT, email VARCHAR(50) UNIQUE)
CREATE TABLE orders (id INT PRIMARY KEY, user INT, amount INT, CONSTRAINT positive CHECK (amount > 0), \
    CONSTRAINT buyer FOREIGN KEY (user) REFERENCES users (id) ON DELETE CASCADE)
CREATE TABLE journal (id INT)
CREATE TRIGGER logged AFTER INSERT ON orders FOR EACH ROW INSERT INTO journal VALUES (NEW.id)
CREATE VIEW total AS SELECT SUM(amount) AS amount FROM orders
CREATE FUNCTION user_count() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM shop.users)
CREATE TABLE letters (email VARCHAR(50), FOREIGN KEY (email) REFERENCES users (email))
CREATE TABLE carts (id INT)
CREATE DATABASE util
CREATE PROCEDURE util.tidy() DELETE FROM shop.carts
CREATE PROCEDURE tidy() CALL util.tidy()
CREATE PROCEDURE tidy_dynamically() BEGIN PREPARE s FROM 'DELETE FROM shop.carts'; EXECUTE s; END
CREATE TRIGGER direct AFTER DELETE ON users FOR EACH ROW DELETE FROM shop.carts WHERE id = OLD.id
CREATE TRIGGER indirect AFTER DELETE ON users FOR EACH ROW CALL tidy()
CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM shop.carts
CREATE VIEW open_carts AS SELECT id FROM shop.carts
INSERT INTO carts VALUES (1), (2), (3)
INSERT INTO users VALUES (1, '{MARKER}', 'a'), (2, REPEAT('long', 100000), 'b')
INSERT INTO orders VALUES (1, 1, 10), (2, 2, 20)""".splitlines():
    cursor.execute(statement)
PUBLIC_KEY.write_text(twofold("keygen", KEY))
subprocess.run(["age-keygen", "-o", OTHER_KEY], check=True, capture_output=True)
twofold("backup", "create", "--to", BACKUPS, "--key-file", PUBLIC_KEY)


def test_a_key_file_is_private_and_never_overwritten():
    assert KEY.stat().st_mode & 0o777 == 0o600
    assert "exists" in twofold("keygen", KEY, succeeds=False)


def test_age_decrypts_a_backup():
    def events(file):
        return subprocess.check_output(["zstd", "-d"], input=subprocess.check_output(["age", "-d", "-i", OTHER_KEY, file]))

    twofold("backup", "create", "--to", DIR / "for age", "--key-file", OTHER_KEY)
    assert any(MARKER.encode() in data for data in [events(file) for file in DIR.glob("for age/backups/*/*.zst")])
    assert json.loads(twofold("backup", "list", "--from", BACKUPS, "--json"))["backups"][0]["encrypted"]


def test_reading_needs_the_private_key():
    verify = ["backup", "verify", "--from", BACKUPS]
    assert "no problems" in twofold(*verify, "--key-file", KEY)
    for key in [], ["--key-file", PUBLIC_KEY]:
        error = twofold(*verify, *key, succeeds=False)
        assert "specify --key-file" in error and "damaged" not in error, error
    assert "not in the key file" in twofold("restore", "--from", BACKUPS, "--key-file", OTHER_KEY, succeeds=False)
    twofold("backup", "create", "--to", DIR / "for age", "--key-file", KEY)
    error = twofold("backup", "prune", "--from", DIR / "for age", "--keep", "1", "--key-file", OTHER_KEY, succeeds=False)
    assert "not in the key file" in error and "remove" not in error, error


def test_a_table_is_restored_beside_the_original():
    cursor.execute("DELETE FROM orders WHERE id = 2")
    output = restore("--table", "shop.orders", "--as", "orders_old")
    assert "foreign key `buyer`" in output and "trigger `logged`" in output, output
    assert query("SELECT * FROM orders_old WHERE id NOT IN (SELECT id FROM orders)") == [(2, 2, 20)]
    assert "orders_old_chk_1" in str(suite.raises(pymysql.Error, lambda: query("INSERT INTO orders_old VALUES (3, 1, 0)")))
    cursor.execute("INSERT INTO orders VALUES (3, 1, 30)")
    assert query("SELECT COUNT(*) FROM journal") == [(3,)], "the original keeps its trigger"
    assert "--overwrite" in restore("--table", "shop.orders", "--as", "journal", succeeds=False)
    assert "exactly one" in restore("--as", "x", succeeds=False)
    assert "reserved" in restore("--table", "shop.users", "--as", "twofold.memcached", succeeds=False)
    restore("--table", "shop.users", "--as", "rescue.people")
    assert ("rescue",) in query("SHOW DATABASES")
    cursor.execute("INSERT INTO rescue.people (email) VALUES ('c')")
    assert query("SELECT id > 2, LENGTH(note) FROM rescue.people WHERE email > 'a' ORDER BY id") == [(0, 400000), (1, None)]


def test_a_database_is_restored_beside_the_original():
    output = restore("--database", "shop", "--as", "copy")
    assert "utf8mb4_bin" in query("SHOW CREATE DATABASE copy")[0][1]
    cursor.execute("DELETE FROM copy.users WHERE id = 1")
    cursor.execute("INSERT INTO copy.orders VALUES (9, 2, 5)")
    assert query("SELECT copy.total.amount, shop.total.amount FROM copy.total, shop.total") == [(25, 40)]
    assert query("SELECT (SELECT MAX(id) FROM copy.journal), (SELECT MAX(id) FROM shop.journal)") == [(9, 3)]
    cursor.execute("DELETE FROM copy.open_carts WHERE id = 2")
    assert query("SELECT COUNT(*) FROM shop.carts") == [(3,)]
    assert query("SELECT id, copy.user_count() FROM copy.carts") == [(3, 1)]
    events = query("SELECT event_schema, status, event_definition FROM information_schema.events ORDER BY 1")
    assert events == [("copy", "DISABLED", "DELETE FROM `copy`.carts"), ("shop", "ENABLED", "DELETE FROM shop.carts")]
    assert all(part in output for part in ["event `nightly`", "trigger `indirect`", "procedure `tidy_dynamically`"]), output


def test_a_partial_restore_leaves_no_orphans():
    def refused(table, key):
        error = restore("--table", table, "--overwrite", succeeds=False)
        assert f"foreign key `{key}`" in error and "--no-foreign-key-checks" in error, error

    cursor.execute("INSERT INTO users VALUES (5, '', 'e')")
    cursor.execute("INSERT INTO orders VALUES (5, 5, 50)")
    refused("shop.users", "buyer")
    cursor.execute("DELETE FROM orders WHERE id = 5")
    cursor.execute("INSERT INTO letters VALUES ('a'), ('e'), (NULL)")
    refused("shop.users", "letters_ibfk_1")
    assert query("SELECT COUNT(*) FROM users") == [(3,)]
    cursor.execute("DELETE FROM letters WHERE email = 'e'")
    restore("--table", "shop.users", "--overwrite")
    cursor.execute("DELETE FROM users WHERE id = 2")
    refused("shop.orders", "buyer")
    restore("--table", "shop.orders", "--overwrite", "--no-foreign-key-checks")
    restore("--table", "shop.orders", "--table", "shop.users", "--overwrite")
    assert query("SELECT COUNT(*) FROM orders JOIN users ON user = users.id") == [(2,)]


def test_the_archived_log_is_encrypted_too():
    assert "its log would not be" in twofold("backup", "follow", "--to", BACKUPS, succeeds=False)
    follower = subprocess.Popen([TWOFOLD, "backup", "follow", "--to", BACKUPS, "--key-file", PUBLIC_KEY])
    try:
        eventually(lambda: list(BACKUPS.glob("log/*/*.zst")))
        cursor.execute("INSERT INTO journal VALUES (77)")
    finally:
        follower.send_signal(signal.SIGTERM)
    assert follower.wait() == 0
    assert all(file.read_bytes().startswith(b"age-encryption.org/v1") for file in BACKUPS.glob("**/*.zst"))
    error = restore("--table", "shop.journal", "--as", "journal_later", succeeds=False)
    assert "--until latest restores the state of 2" in error and "--backup 2" in error, error
    restore("--table", "shop.journal", "--as", "journal_later", "--until", "latest")
    assert query("SELECT MAX(id) FROM journal_later") == [(77,)]


def test_link_credentials_are_stored_encrypted():
    password, standby = "correct-horse-battery", DIR / "standby"
    # The standby also shows that the local commands work with a cluster secret.
    (DIR / "secret").write_text("0123456789abcdef" * 2)
    secret = ["--secret-file", DIR / "secret"]
    at = ["--mgm", f"127.0.0.1:{1186 + OFFSET}", *secret]
    (DIR / "password").write_text(password)
    cursor.execute(f"CREATE USER repl IDENTIFIED BY '{password}'")
    cursor.execute("GRANT SELECT ON *.* TO repl")

    def link():
        return json.loads(twofold("replication", *at, "status", "--json"))["links"][0]

    shape = ["--data-nodes", "1", "--replicas", "1", "--workers", "1"]
    twofold("cluster", "--dir", standby, "start", *shape, "--offset", str(OFFSET), *secret)
    try:
        source = ["--source", f"127.0.0.1:{os.environ['GRPC_PORT']}", "--source-user", "repl", "--source-password-file", DIR / "password"]
        twofold("replication", *at, "add", "east", *source, "--key-file", PUBLIC_KEY)
        eventually(lambda: "specify --key-file" in (link()["error"] or ""))
        twofold("cluster", "--dir", standby, "restart", "api1", *secret, TWOFOLD_KEY_FILE=str(KEY))
        eventually(lambda: link()["state"] == "streaming")
        assert not any(password.encode() in file.read_bytes() for file in standby.glob("data1/**/*") if file.is_file())
        assert "specify --key-file" in twofold("replication", *at, "promote", succeeds=False)
        promote = ["replication", *at, "promote", "--key-file", KEY]
        assert "`repl` needs SUPER" in twofold(*promote, succeeds=False)
        cursor.execute("GRANT SUPER ON *.* TO repl")
        assert "caught up" in twofold(*promote)
        assert suite.raises(pymysql.Error, lambda: query("DELETE FROM carts")).args[0] == 1290
    finally:
        twofold("cluster", "--dir", standby, "stop")


suite.run(sys.modules[__name__])
