"""The backup commands with an S3 location."""

import json
import os
import select
import socket
import subprocess
import sys

import suite

TWOFOLD = os.environ["TWOFOLD"]
ENDPOINT = f"http://127.0.0.1:{os.environ['S3_PORT']}"
# Nothing is inherited, so that a developer's own AWS account is never used.
ENVIRONMENT = {
    "TWOFOLD_MGM": f"127.0.0.1:{os.environ['MGM_PORT']}",
    "TWOFOLD_API": f"127.0.0.1:{os.environ['GRPC_PORT']}",
    "AWS_ENDPOINT_URL": ENDPOINT,
    "AWS_METADATA_ENDPOINT": ENDPOINT,
    "AWS_ALLOW_HTTP": "true",
    "AWS_ACCESS_KEY_ID": "writer",
    "AWS_SECRET_ACCESS_KEY": "test-secret",
}


def twofold(*arguments, code=0, **variables):
    environment = {name: value for name, value in (ENVIRONMENT | variables).items() if value is not None}
    done = subprocess.run(
        [TWOFOLD, *arguments], env=environment, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == code and "-secret" not in done.stdout + done.stderr, done
    return done.stderr if code else done.stdout


def sql(statements):
    return twofold("sql", "twofold", "-e", statements).split()[1:]


def listing(location):
    return json.loads(twofold("backup", "list", "--json", "--from", location))


def test_all_commands():
    location = "s3://bucket/a prefix/é/"
    sql("CREATE TABLE t (id INT PRIMARY KEY, v LONGBLOB); INSERT INTO t VALUES (1, REPEAT('a', 9000000))")
    twofold("backup", "create", "--to", location)
    sql("INSERT INTO t VALUES (2, 'logged')")
    command = [TWOFOLD, "backup", "follow", "--to", location]
    with subprocess.Popen(command, env=ENVIRONMENT, stderr=subprocess.PIPE, text=True) as follower:
        first_line = follower.stderr.readline()
        follower.terminate()
        assert follower.wait(120) == 0, first_line + follower.stderr.read()
    sql("DROP TABLE t")
    twofold("restore", "--from", location, "--until", "latest", AWS_ACCESS_KEY_ID="reader")
    assert sql("SELECT LENGTH(v) FROM t ORDER BY id") == ["9000000", "6"]

    twofold("backup", "create", "--to", location)
    assert "deleted 1 backup" in twofold("backup", "prune", "--keep", "1", "--from", location)
    twofold("backup", "verify", "--from", location)
    assert len(listing(location)["backups"]) == 1


def test_wrong_settings_leave_nothing():
    for variables, cause in [
        ({"AWS_SECRET_ACCESS_KEY": "wrong-secret"}, "SignatureDoesNotMatch"),
        ({"AWS_ACCESS_KEY_ID": "nobody"}, "InvalidAccessKeyId"),
        ({"AWS_ACCESS_KEY_ID": "reader"}, "AccessDenied"),
        ({"AWS_SESSION_TOKEN": "token-secret\n"}, "AWS_SESSION_TOKEN"),
        ({"AWS_ALLOW_HTTP": None}, "AWS_ALLOW_HTTP"),
    ]:
        for command in ("create", "follow"):
            error = twofold("backup", command, "--to", "s3://bucket/refused", code=1, **variables)
            assert cause in error, error
    assert not any(listing("s3://bucket/refused").values())
    assert "NoSuchBucket" in twofold("backup", "list", "--from", "s3://missing", code=1)


def test_missing_credentials_send_no_request():
    with socket.create_server(("127.0.0.1", 0)) as server:
        variables = dict.fromkeys(
            ["AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT"], f"http://127.0.0.1:{server.getsockname()[1]}"
        )
        variables |= dict.fromkeys(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])
        assert "no S3 credentials" in twofold("backup", "list", "--from", "s3://bucket", code=1, **variables)
        assert not select.select([server], [], [], 0)[0]


suite.run(sys.modules[__name__])
