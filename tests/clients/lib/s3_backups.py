"""The backup commands with an S3 location."""

import asyncio
import contextlib
import json
import os
import select
import socket
import ssl
import subprocess
import sys
import tempfile
import threading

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


@contextlib.contextmanager
def tls_proxy(certificate, key):
    """Serves the S3 server over TLS, and yields the port."""

    async def copy(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)
                await writer.drain()

    async def serve(reader, writer):
        server_reader, server_writer = await asyncio.open_connection("127.0.0.1", os.environ["S3_PORT"])
        await asyncio.gather(copy(reader, server_writer), copy(server_reader, writer))

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    loop = asyncio.new_event_loop()
    server = loop.run_until_complete(asyncio.start_server(serve, "127.0.0.1", 0, ssl=context))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    yield server.sockets[0].getsockname()[1]
    loop.call_soon_threadsafe(server.close)


def test_https_needs_the_certificate_of_its_authority():
    with tempfile.TemporaryDirectory() as directory:
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        for command in (
            f"{request} -subj /CN=authority -keyout ca.key -out ca.pem",
            f"{request} -subj /CN=other -keyout other.key -out other.pem",
            f"{request} -subj /CN=s3 -keyout s3.key -out s3.pem -CA ca.pem -CAkey ca.key {extensions}",
        ):
            subprocess.run(command.split(), cwd=directory, capture_output=True, check=True)
        with tls_proxy(f"{directory}/s3.pem", f"{directory}/s3.key") as port:

            def backup(*arguments, trusted, code=0):
                # SSL_CERT_FILE replaces the system's certificates.
                variables = {"AWS_ENDPOINT_URL": f"https://127.0.0.1:{port}", "AWS_ALLOW_HTTP": None, "SSL_CERT_FILE": trusted}
                return twofold("backup", *arguments, "s3://bucket/https", code=code, **variables)

            backup("create", "--to", trusted=f"{directory}/ca.pem")
            backup("verify", "--from", trusted=f"{directory}/ca.pem")
            assert len(listing("s3://bucket/https")["backups"]) == 1
            assert "UnknownIssuer" in backup("list", "--from", trusted=f"{directory}/other.pem", code=1)
            assert "No CA certificates" in backup("list", "--from", trusted="/dev/null", code=1)


def test_missing_credentials_send_no_request():
    with socket.create_server(("127.0.0.1", 0)) as server:
        variables = dict.fromkeys(
            ["AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT"], f"http://127.0.0.1:{server.getsockname()[1]}"
        )
        variables |= dict.fromkeys(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])
        assert "no S3 credentials" in twofold("backup", "list", "--from", "s3://bucket", code=1, **variables)
        assert not select.select([server], [], [], 0)[0]


suite.run(sys.modules[__name__])
