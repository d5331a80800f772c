//! The command line.

use std::path::PathBuf;

use clap::Parser;
use twofold_expr::budget::STATEMENT_MIN;
use twofold_proto::{Durability, config::Address};
use twofold_runtime::{logging::Format, memory::parse_size};
use twofold_sql_bind::session::QUERY_MEMORY_MAX;

/// Twofold API node: serves SQL, gRPC, HTTP, Redis and memcached clients. It is stateless; run as many as you need.
///
/// The node fetches the cluster config, including its listen addresses, from the management nodes. It opens
/// its ports once the cluster is available. With --data-node, the process is a combined node, which also stores rows.
#[derive(Clone, Debug, Parser)]
#[command(name = "twofold-apinode", version, after_help = AFTER_HELP)]
pub struct Arguments {
    /// One or more management nodes: HOST or HOST:PORT, separated by commas
    #[arg(long, env = "TWOFOLD_MGM", value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    #[arg(value_parser = Address::of_management)]
    pub mgm: Vec<String>,

    /// This node's ID in the cluster config
    #[arg(long, env = "TWOFOLD_ID", value_parser = clap::value_parser!(u16).range(1..))]
    pub id: u16,

    /// Address to listen on (0.0.0.0 for all interfaces); overrides the host in the config
    #[arg(long, env = "TWOFOLD_BIND", value_name = "HOST")]
    pub bind: Option<String>,

    /// gRPC port; overrides the config
    #[arg(long, env = "TWOFOLD_GRPC_PORT", value_name = "PORT")]
    pub grpc_port: Option<u16>,

    /// memcached protocol port; overrides the config
    #[arg(long, env = "TWOFOLD_MEMCACHED_PORT", value_name = "PORT")]
    pub memcached_port: Option<u16>,

    /// SQL (MySQL protocol) port; overrides the config
    #[arg(long, env = "TWOFOLD_SQL_PORT", value_name = "PORT")]
    pub sql_port: Option<u16>,

    /// Redis protocol port, or 0 to disable it; overrides the config
    #[arg(long, env = "TWOFOLD_REDIS_PORT", value_name = "PORT")]
    pub redis_port: Option<u16>,

    /// Further Redis port for clients that are configured for Redis Cluster or Sentinel, or +N for the Redis port plus N
    #[arg(long, env = "TWOFOLD_REDIS_DISCOVERY_PORT", value_name = "PORT", value_parser = discovery_port)]
    pub redis_discovery_port: Option<DiscoveryPort>,

    /// Host that those clients are told to connect to; by default this node's host in the config
    #[arg(long, env = "TWOFOLD_REDIS_ANNOUNCE_HOST", value_name = "HOST", value_parser = host_name, requires = "redis_discovery_port")]
    pub redis_announce_host: Option<String>,

    /// Master names that this node lists as a Sentinel, separated by commas
    #[arg(
        long,
        env = "TWOFOLD_REDIS_SENTINEL_NAMES",
        value_name = "NAME",
        value_delimiter = ',',
        default_value = "mymaster"
    )]
    pub redis_sentinel_names: Vec<String>,

    /// The master that this node names as a Sentinel: shared (the same on all nodes, preferably a combined one) or own (itself)
    #[arg(long, env = "TWOFOLD_REDIS_SENTINEL_MASTER", value_name = "CHOICE", default_value = "shared")]
    pub redis_sentinel_master: twofold_apinode_redis::MasterChoice,

    /// Version of Redis that HELLO and INFO report instead of 7.0.15, for libraries that check it
    #[arg(long, env = "TWOFOLD_REDIS_REPORTED_VERSION", value_name = "X.Y.Z", value_parser = redis_version)]
    pub redis_reported_version: Option<String>,

    /// HTTP/JSON port, or 0 to disable it; overrides the config
    #[arg(long, env = "TWOFOLD_HTTP_PORT", value_name = "PORT")]
    pub http_port: Option<u16>,

    /// Host names that HTTP clients may use, separated by commas, besides IP addresses, localhost and this
    /// node's host in the config
    #[arg(long, env = "TWOFOLD_HTTP_HOSTS", value_name = "NAME", value_delimiter = ',', value_parser = host_name)]
    pub http_hosts: Vec<String>,

    /// Durability for SQL clients that choose none: disk or memory. Without it, the tables and the cluster decide
    #[arg(long, env = "TWOFOLD_SQL_DURABILITY", value_name = "LEVEL")]
    pub sql_durability: Option<Durability>,

    /// Default durability for gRPC clients: disk or memory
    #[arg(long, env = "TWOFOLD_GRPC_DURABILITY", value_name = "LEVEL")]
    pub grpc_durability: Option<Durability>,

    /// Default durability for HTTP clients: disk or memory
    #[arg(long, env = "TWOFOLD_HTTP_DURABILITY", value_name = "LEVEL")]
    pub http_durability: Option<Durability>,

    /// Default durability for Redis clients: disk or memory
    #[arg(long, env = "TWOFOLD_REDIS_DURABILITY", value_name = "LEVEL")]
    pub redis_durability: Option<Durability>,

    /// Default durability for memcached clients: disk or memory
    #[arg(long, env = "TWOFOLD_MEMCACHED_DURABILITY", value_name = "LEVEL")]
    pub memcached_durability: Option<Durability>,

    /// This node's certificate directory, created by `twofold certs`. Use it on all nodes of a cluster or on
    /// none
    #[arg(long, env = "TWOFOLD_TLS", value_name = "DIR")]
    pub tls: Option<PathBuf>,

    /// File with the secret that all nodes and native clients of a cluster without TLS must know
    #[arg(long, env = "TWOFOLD_SECRET_FILE", value_name = "FILE")]
    pub secret_file: Option<PathBuf>,

    /// To enable --tls or --secret-file in a running cluster, restart all nodes with allow, then prefer, then require
    #[arg(long, env = "TWOFOLD_AUTH_MODE", value_name = "MODE", default_value = "require")]
    pub auth_mode: twofold_runtime::AuthMode,

    /// Append logins, account changes and schema changes to this file, as JSON lines
    #[arg(long, env = "TWOFOLD_AUDIT_LOG", value_name = "FILE")]
    pub audit_log: Option<PathBuf>,

    /// Key file, created by `twofold keygen`, that decrypts the credentials of replication links
    #[arg(long, env = "TWOFOLD_KEY_FILE", value_name = "FILE")]
    pub key_file: Option<PathBuf>,

    /// Allow listening on non-loopback addresses without a certificate, and passwords without TLS. While root has no
    /// password, gRPC, HTTP, Redis and memcached clients on other machines have full access
    #[arg(long, env = "TWOFOLD_INSECURE")]
    pub insecure: bool,

    /// Availability zone of this machine, such as eu-west-1a
    #[arg(long, env = "TWOFOLD_ZONE", value_name = "NAME", value_parser = twofold_runtime::zone_name)]
    pub zone: Option<String>,

    /// File whose first line is the password of the SQL user root on this node, valid from any host. By
    /// default the cluster's root account applies, which initially has no password and is local only
    #[arg(long, env = "TWOFOLD_SQL_PASSWORD_FILE", value_name = "FILE")]
    pub sql_password_file: Option<PathBuf>,

    /// Certificate chain (PEM) to present to TLS clients instead of this node's own certificate
    #[arg(long, env = "TWOFOLD_TLS_CERT", value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,

    /// Private key (PEM) for --tls-cert
    #[arg(long, env = "TWOFOLD_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,

    /// Reject clients that connect without TLS
    #[arg(long, env = "TWOFOLD_REQUIRE_TLS")]
    pub require_tls: bool,

    /// Prometheus metrics port; overrides the config
    #[arg(long, env = "TWOFOLD_METRICS_PORT", value_name = "PORT")]
    pub metrics_port: Option<u16>,

    /// Number of threads (0 for one per core); overrides the config
    #[arg(long, env = "TWOFOLD_THREADS")]
    pub threads: Option<u16>,

    /// Maximum number of connections, applied separately to SQL, HTTP, Redis and memcached
    #[arg(long, env = "TWOFOLD_MAX_CONNECTIONS", default_value_t = 10_000, value_name = "NUMBER")]
    pub max_connections: usize,

    /// Maximum number of change stream subscriptions; each can hold about 40 MiB
    #[arg(long, env = "TWOFOLD_MAX_SUBSCRIPTIONS", value_name = "NUMBER")]
    #[arg(default_value_t = twofold_apinode_server::grpc::changes::SUBSCRIPTIONS_DEFAULT)]
    pub max_subscriptions: usize,

    /// Memory that one SQL statement may use before it spills to disk; at least 256KiB. Sessions can lower it
    /// with SET query_memory
    #[arg(long, env = "TWOFOLD_QUERY_MEMORY", default_value = "64MiB", value_name = "SIZE")]
    #[arg(value_parser = query_memory)]
    pub query_memory: usize,

    /// Directory for the temporary files of large sorts, groups and joins [default: /var/tmp]
    #[arg(long, env = "TWOFOLD_SPILL_DIR", value_name = "DIR")]
    pub spill_dir: Option<PathBuf>,

    /// Total size of this node's temporary files; 0 disables spilling
    #[arg(long, env = "TWOFOLD_SPILL_LIMIT", default_value = "8GiB", value_name = "SIZE", value_parser = parse_size)]
    pub spill_limit: u64,

    /// Log SQL statements, gRPC and HTTP requests and memcached command batches that take longer than this many
    /// milliseconds; 0 disables the slow log
    #[arg(long, env = "TWOFOLD_SLOW_MS", default_value_t = 1000, value_name = "MS")]
    pub slow_ms: u64,

    /// Log level, or per-module levels
    #[arg(long, env = "TWOFOLD_LOG", default_value = "info")]
    pub log: String,

    /// Format of the log on stderr: text or json
    #[arg(long, env = "TWOFOLD_LOG_FORMAT", default_value_t)]
    pub log_format: Format,

    #[command(flatten)]
    pub combined: crate::combined::Combined,
}

fn host_name(text: &str) -> Result<String, String> {
    let is_valid = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    is_valid.then(|| text.into()).ok_or_else(|| "specify a host name without scheme, port or wildcard".into())
}

fn redis_version(text: &str) -> Result<String, String> {
    let is_valid = text.split('.').count() == 3 && text.split('.').all(|part| part.parse::<u8>().is_ok());
    is_valid.then(|| text.into()).ok_or_else(|| "specify three numbers, such as 7.4.0".into())
}

fn query_memory(text: &str) -> Result<usize, String> {
    let bytes = usize::try_from(parse_size(text)?).ok();
    bytes
        .filter(|bytes| (STATEMENT_MIN..=QUERY_MEMORY_MAX).contains(bytes))
        .ok_or_else(|| "specify a size from 256KiB to 1TiB".into())
}

const AFTER_HELP: &str = "\
On SIGTERM the node finishes in-flight requests and exits. A second SIGTERM makes it exit immediately.

Exit codes: 0 stopped on request; 78 invalid setting on the command line or in the config; 1 a system \
resource was unavailable; 128+N terminated by signal N.";

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn sizes_have_units_and_bounds() {
        assert_eq!(["0", "1000", "3 MiB", "2TiB"].map(parse_size), [0, 1000, 3 << 20, 2 << 40].map(Ok));
        assert!(
            ["", "MiB", "1MB", "-1", "1.5GiB", "99999999TiB"].iter().all(|text| parse_size(text).is_err())
        );
        assert_eq!(query_memory("256KiB"), Ok(STATEMENT_MIN));
        assert!(query_memory("255KiB").is_err() && query_memory("2TiB").is_err());
    }
}

/// The value of `--redis-discovery-port`.
#[derive(Clone, Copy, Debug)]
pub enum DiscoveryPort {
    Exactly(u16),
    AboveRedisPort(u16),
}

fn discovery_port(text: &str) -> Result<DiscoveryPort, String> {
    let number =
        text.parse::<std::num::NonZeroU16>().map_err(|_| "expected a port, or + and an offset")?.get();
    Ok(if text.starts_with('+') {
        DiscoveryPort::AboveRedisPort(number)
    } else {
        DiscoveryPort::Exactly(number)
    })
}
