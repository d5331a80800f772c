"""Which jobs run when. A job that is in neither ALWAYS nor SOAK_ONLY rotates. The patterns are the shell's."""

from collections.abc import Iterable
from fnmatch import fnmatchcase

ALWAYS = (
    "build",
    "lint *",
    "unit *",
    "docs references",
    "sql recorded*",
    "sim fresh_seeds",
    "processes failover::an_api_node_killed*",
    "processes failover::each_data_node_killed*",
    "processes failover::each_host_lost*",
    "processes failover::one_node_of_each*",
    # The released fixtures.
    "processes upgrade::data_of_release_*",
    "processes backup::*_keep_their_meaning",
    "clients tutorial",
    # One suite per protocol.
    "clients grpc",
    "clients http",
    "clients memcached",
    "clients redis",
    "clients sql",
    "processes client::every_kind_of_request",
)

# Exceptions to ALWAYS. Each of these tests starts a cluster.
CLUSTER_UNITS = ("unit apinode/server frontends sql::*",)

# Each with the reason why no rotation can hold it.
SOAK_ONLY = {
    "fuzz *": "compiles the workspace again with coverage instrumentation",
    "clients install *": "compiles the workspace again with full optimization",
    "clients soak/upgrade*": "compiles an earlier release, and needs the repository's history",
    "clients bindings --wheel": "compiles the client again; `clients bindings` rotates",
    "clients soak/overload": "needs an otherwise idle machine for minutes",
    "sim extended *": "repeats a rotating test with up to 60 times as many seeds",
    "sql extended *": "repeats a rotating test with up to 100 times as many cases",
    "clients extended *": "repeats a rotating suite at up to 60 times the size",
    "clients soak/job_queue": "repeats `clients job_queue` with 100,000 jobs",
    "clients soak/online_schema_change": "repeats `clients online_schema_change` 20 times",
    "clients soak/redis_differential": "repeats `clients redis_differential` at 50 times the scale",
}

# A job with real timers that takes longer has hung, and would block its lane. The soak's jobs have no limit.
HUNG_SECONDS = 15 * 60

QUICK = (
    "lint format",
    "lint clippy",
    "lint scripts",
    "lint manual",
    "unit *",
    "sim fresh_seeds",
    "sql recorded*",
    "processes client::*",
    "processes sql::*",
    "processes upgrade::*",
)

# The soak ends by repeating these, whose seeds or timing differ in each run.
RANDOMIZED = ("unit *", "sim fresh_seeds", "processes *")

# These cost less after their first run in a target directory.
CACHED = ("build", "lint *", "api", "docs *", "clients bindings", "clients helm", "clients soak/go_examples")


def matches(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)


def rotates(name: str) -> bool:
    return matches(name, CLUSTER_UNITS) or not matches(name, [*ALWAYS, *SOAK_ONLY])
