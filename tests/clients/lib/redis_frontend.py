"""Connections, transactions, blocking commands, publish/subscribe and users of the Redis frontend."""

import re
import socket
import sys

import suite
from redis_connection import Connection, encode, sql, until, user

first, second = Connection(0), Connection(1)


def exchange(request):
    connection = Connection()
    connection.socket.sendall(request)
    connection.socket.shutdown(socket.SHUT_WR)
    return connection.file.read()


def test_inline_and_malformed_requests():
    assert exchange(b'SET inline "a b"\r\n\r\nGET inline\nQUIT\r\nPING\r\n') == b"+OK\r\n$3\r\na b\r\n+OK\r\n"
    assert exchange(b"DEL inline\r\n*1\r\n$999999999\r\n") == b":1\r\n-ERR Protocol error: invalid bulk length\r\n"
    assert exchange(b"a" * 100_000) == b"-ERR Protocol error: too big inline request\r\n"
    for method in (b"GET", b"POST", b"OPTIONS"):
        assert exchange(method + b" / HTTP/1.1\r\n\r\nSET inline 1\r\n") == b""
    assert first("EXISTS inline") == 0


def test_a_client_may_write_everything_before_it_reads():
    text = "x" * 500_000
    first.socket.sendall(encode("ECHO", text) * 60)
    assert all(first.read() == text for _ in range(60))


def test_approximate_trimming_keeps_few_large_entries():
    for _ in range(120):
        first("XADD capped MAXLEN ~ 5 * text", "x" * 20_000)
    assert (first("XLEN capped"), first("XTRIM capped MAXLEN ~ 2")) == (5, 3)


def test_connection_state():
    client = Connection()
    assert client("HELLO 4").startswith("-NOPROTO") and client("HELLO 3 SETNAME me")["proto"] == 3
    assert client.pipeline("SELECT 16", "SELECT 1", "CLIENT GETNAME") == ["-ERR DB index is out of range", "OK", "me"]
    assert client.pipeline("MULTI", "RESET", "CLIENT GETNAME") == ["OK", "RESET", None]
    assert {"db=0", "resp=2", "multi=-1"} <= set(client("CLIENT INFO").split())
    assert first("CLIENT KILL ID", client("CLIENT ID")) == 1
    suite.raises(EOFError, client.read)
    requests = b"INCR mute\nCLIENT REPLY OFF\nINCR mute\nCLIENT REPLY ON\nCLIENT REPLY SKIP\nINCR mute\nINCR mute\n"
    assert exchange(requests) == b":1\r\n+OK\r\n:4\r\n"


def test_no_evict_is_a_flag_of_the_connection():
    client = Connection()
    for line, reply, flags in [
        ("CLIENT NO-EVICT on", "OK", "e"),
        ("CLIENT NO-EVICT maybe", "-ERR syntax error", "e"),
        ("CLIENT NO-EVICT OFF", "OK", "N"),
        ("CLIENT NO-EVICT ON", "OK", "e"),
        ("RESET", "RESET", "N"),
    ]:
        assert client(line) == reply and f" flags={flags} " in client("CLIENT INFO"), line
    assert client("CLIENT NO-EVICT").startswith("-ERR wrong number of arguments")


def test_unsupported_features_are_refused_by_name():
    for line in ("FCALL f 0", "PFSELFTEST", "MODULE LIST", "SYNC", "SENTINEL MASTERS", "CLIENT PAUSE 1"):
        assert first(line).startswith(f"-ERR {line.split()[0]}") and "not supported" in first(line)
    assert first("CONFIG SET set-max-intset-entries 1 notify-keyspace-events KEm").startswith("-ERR CONFIG SET failed")
    assert first("CONFIG GET set-max-*") == ["set-max-intset-entries", "512"]


def test_exec_runs_every_kind_of_command():
    queue = ["SET t a", "INCR t", "SELECT 1", "PING", "GET t", "BLPOP t 0", "EVAL return(7) 0", "PUBLISH t x", "ECHO e"]
    client, error = Connection(), "-ERR value is not an integer or out of range"
    assert client.pipeline("MULTI", *queue, "EXEC")[-1] == ["OK", error, "OK", "PONG", None, None, 7, 0, "e"]
    assert client("GET t") is None
    assert first.pipeline("MULTI", "DEL t", "GET", "EXEC")[-1].startswith("-EXECABORT")
    assert first.pipeline("MULTI", "DEL t", "DISCARD", "MULTI", "EXEC", "GET t")[-2:] == [[], "a"]


def test_watch():
    assert first.pipeline("WATCH w", "MULTI", "INCR w", "EXEC")[-1] == [1]
    assert first("WATCH w") == "OK" and second("INCR w") == 2
    assert first.pipeline("WATCH w", "MULTI", "INCR w", "EXEC")[-1] is None
    assert first.pipeline("WATCH " + "w" * 4000, "MULTI", "INCR w", "EXEC", "GET w")[-2:] == [None, "2"]


def test_watch_notices_a_key_that_existed_only_within_a_transaction():
    def is_noticed(*commands):
        assert first("WATCH passing") == "OK"
        second.pipeline("MULTI", *commands, "EXEC")
        assert second("EXISTS passing") == 0
        return first.pipeline("MULTI", "PING", "EXEC")[-1] is None

    assert second("SET resident 1") == "OK"
    assert is_noticed("RENAME resident passing", "RENAME passing resident")
    assert is_noticed("SET passing 1", "RENAME passing resident")
    assert is_noticed("COPY resident passing", "SINTERSTORE passing missing")
    assert is_noticed("SET passing 1", "DEL passing")
    assert not is_noticed("GET resident", "SINTERSTORE passing missing", "DEL passing")


def test_blocked_clients_are_served_in_order_unless_they_left():
    waiters = [Connection(1).block("BLPOP other jobs 0") for _ in range(5)]
    waiters.pop(0).close()
    until(lambda: "blocked_clients:4" in second("INFO clients"))
    assert first("RPUSH jobs a b c d e") == 5
    assert [waiter.read() for waiter in waiters] == [["jobs", job] for job in "abcd"]
    assert first("LRANGE jobs 0 -1") == ["e"]


def test_a_blocked_client_ignores_other_types():
    waiter = Connection().block("BLPOP typed 0")
    first.pipeline("MULTI", "RPUSH typed a", "SET typed text", "EXEC")
    assert second("BLPOP typed 0").startswith("-WRONGTYPE")
    assert first("DEL typed") == 1 and first("RPUSH typed b") == 1 and waiter.read() == ["typed", "b"]


def test_blocking_ends_by_timeout_or_request():
    waiter = Connection().block("BZPOPMIN none 0")
    assert first.pipeline("BZPOPMIN none 0.01", "PING") == [None, "PONG"]
    waiter.send("PING")
    assert first.pipeline(*[f"CLIENT UNBLOCK {waiter.id} ERROR"] * 2) == [1, 0]
    assert waiter.read().startswith("-UNBLOCKED") and waiter.read() == "PONG"


def test_messages_reach_every_node_in_order():
    near, far = Connection(0), Connection(1)
    assert near("SUBSCRIBE news") == ["subscribe", "news", 1] and far("PSUBSCRIBE n*") == ["psubscribe", "n*", 1]
    assert near("GET a").startswith("-ERR Can't execute 'get'")
    assert second.pipeline("PUBSUB CHANNELS n*", "PUBSUB NUMSUB news", "PUBSUB NUMPAT") == [["news"], ["news", 1], 1]
    texts = [*map(str, range(100)), "x" * 600_000, "last"]
    assert first.pipeline(*(f"PUBLISH news {text}" for text in texts)) == [2] * len(texts)
    near.send("UNSUBSCRIBE")
    for text in texts:
        assert near.read() == ["message", "news", text] and far.read() == ["pmessage", "n*", "news", text]
    assert near.read() == ["unsubscribe", "news", 0] and first("PUBLISH news x") == 1
    far.close()
    until(lambda: first("PUBLISH news x") == 0)


def test_a_subscription_precedes_later_commands_of_its_host():
    client = Connection()
    for channel in range(10):
        client.pipeline("RESET", "CLIENT SETNAME hasty")
        client.send("SUBSCRIBE", channel)
        until(lambda: re.search("name=hasty .* cmd=subscribe", first("CLIENT LIST")))
        assert first("PUBLISH", channel, "m") == 1
        assert [client.read()[0], client.read()[0]] == ["subscribe", "message"]


def test_a_resp3_subscriber_can_run_commands():
    client = Connection(1)
    assert client.pipeline("HELLO 3", "SSUBSCRIBE shard")[1] == ("ssubscribe", "shard", 1)
    client.block("BLPOP pushed 0")
    assert first.pipeline("PUBLISH shard a", "SPUBLISH shard b") == [0, 1]
    assert client.read() == ("smessage", "shard", "b")
    assert first("RPUSH pushed c") == 1 and client.read() == ["pushed", "c"]


def test_messages_commit_with_their_transaction():
    client = Connection(1)
    client("SUBSCRIBE done")
    assert first.pipeline("WATCH v", "SET v 1", "MULTI", "PUBLISH done 1", "EXEC")[-1] is None
    assert first.pipeline("MULTI", "PUBLISH done 2", "SET v 2", "EXEC")[-1] == [1, "OK"]
    assert client.read() == ["message", "done", "2"] and second("GET v") == "2"
    assert first("EVAL", "return redis.call('publish', 'done', 3)", 0) == 1
    assert client("PING") == ["message", "done", "3"] and client.read() == ["pong", ""]


def test_privileges():
    ann = user("ann", "ALL ON redis.db0", "SELECT ON redis.db1")
    assert ann("AUTH ann wrong").startswith("-WRONGPASS") and ann("ACL WHOAMI") == "ann"
    assert ann.pipeline("SET p 1", "COPY p q", f"CLIENT KILL ID {first('CLIENT ID')}") == ["OK", 1, 0]
    assert len(ann("CLIENT LIST").splitlines()) == 1
    other_databases = ["MOVE p 1", "COPY p q REPLACE DB 1", "FLUSHALL", "SWAPDB 0 1"]
    for line in [*other_databases, "PUBLISH c m", "SUBSCRIBE c", "CONFIG RESETSTAT"]:
        assert ann(line).startswith("-NOPERM"), line
    assert "NOPERM" in ann("EVAL", "redis.call('select', 1) redis.call('set', 'p', 1)", 0)
    assert ann.pipeline("MULTI", "SELECT 1", "SET p 1", "EXEC")[2].startswith("-NOPERM")
    replies = ann.pipeline("SELECT 1", "GET p", "SELECT 2", "GET p")
    assert replies[1] is None and replies[3].startswith("-NOPERM")


def test_account_changes_reach_open_connections():
    queued = user("bob", "ALL ON redis.db0", "ALL ON redis.channels")
    blocked, subscriber = Connection(), Connection()
    assert blocked("AUTH bob secret") == subscriber("AUTH bob secret") == "OK"
    assert queued.pipeline("MULTI", "DEL revoked")[1] == "QUEUED" and subscriber("SUBSCRIBE revoked")[2] == 1
    blocked.block("BLPOP revoked 0")
    sql("REVOKE ALL, GRANT OPTION FROM bob")
    first.pipeline("RPUSH revoked a", "PUBLISH revoked a")
    assert "NOPERM" in queued("EXEC") and "NOPERM" in blocked.read() and first("LLEN revoked") == 1
    suite.raises(EOFError, subscriber.read)
    sql("DROP USER bob")
    suite.raises(EOFError, queued.read)


def test_quotas():
    client = user("cy", "ALL ON redis.db0", limits="WITH MAX_USER_CONNECTIONS 1 MAX_MEMORY 1")
    assert Connection()("AUTH cy secret").startswith("-ERR max number") and client("AUTH cy secret") == "OK"
    replies = client.pipeline("MULTI", *["SET quota " + "x" * 20_000] * 60, "EXEC")
    assert any(reply.startswith("-OOM") for reply in replies) and replies[-1].startswith("-EXECABORT")
    assert client("SET quota", "x" * 2_000_000).startswith("-OOM")
    client = user("di", "ALL ON redis.db0", limits="WITH MAX_OPERATIONS_PER_SECOND 1")
    assert "operations per second" in client.pipeline("MULTI", *["PING"] * 100, "EXEC", "GET quota")[-1]


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
