//! Replication between two clusters, through proxies that can cut the links.

mod active;
mod standby;

use std::{
    net::{Ipv4Addr, SocketAddr},
    process::{Command, Output},
    thread,
};

use serde_json::Value;
use twofold_cluster_tests::{Cluster, Proxy, binary, eventually, run};
use twofold_ports::ReservedPort;

use crate::bad_input::{refused, text};

const ONE_DATA_NODE: &[&str] = &["--data-nodes", "1", "--replicas", "1"];

/// A cluster whose gRPC port is also reachable through a proxy.
struct Site {
    cluster: Cluster,
    environment: Vec<(&'static str, String)>,
    proxy: Proxy,
    proxy_port: ReservedPort,
}

#[track_caller]
fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{}", text(output));
    text(output)
}

/// The rows of a result, without its header.
fn rows(output: &str) -> String {
    output.lines().skip(1).collect::<Vec<_>>().join("\n")
}

impl Site {
    fn start_pair(options: [&[&str]; 2]) -> [Site; 2] {
        thread::scope(|scope| {
            options.map(|options| scope.spawn(|| Site::start(options))).map(|site| site.join().unwrap())
        })
    }

    fn start(options: &[&str]) -> Site {
        let cluster = Cluster::start(options);
        let status = cluster.status();
        let ports =
            status["nodes"].as_array().unwrap().iter().filter_map(|node| node["ports"]["grpc_port"].as_u64());
        let apis: Vec<SocketAddr> = ports.map(|port| (Ipv4Addr::LOCALHOST, port as u16).into()).collect();
        let listed = apis.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let mut environment = vec![("TWOFOLD_MGM", cluster.management()), ("TWOFOLD_API", listed)];
        if options.contains(&"--with-tls") {
            environment.push(("TWOFOLD_TLS", cluster.file("certs/client").display().to_string()));
        }
        let proxy_port = ReservedPort::new();
        Site { cluster, environment, proxy: Proxy::start(proxy_port.address(), apis[0]), proxy_port }
    }

    /// The address for other clusters.
    fn address(&self) -> SocketAddr {
        self.proxy_port.address()
    }

    fn twofold(&self) -> Command {
        let mut command = Command::new(binary("twofold"));
        command.envs(self.environment.iter().cloned());
        command
    }

    /// Runs `twofold replication` with arguments that are separated by spaces.
    #[track_caller]
    fn manage(&self, arguments: &str) -> String {
        succeeded(&run(self.twofold().arg("replication").args(arguments.split(' '))))
    }

    #[track_caller]
    fn refuses(&self, arguments: &str, words: &[&str]) {
        refused(&run(self.twofold().arg("replication").args(arguments.split(' '))), 1, words);
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.manage("status --json")).unwrap()
    }

    /// Waits until a field of the first link contains this text.
    fn await_link(&self, field: &str, expected: &str) {
        eventually(|| {
            let link = &self.status()["links"][0];
            (!link[field].to_string().contains(expected)).then(|| format!("no {field} {expected} in {link}"))
        });
    }

    fn try_sql(&self, statements: &str) -> Output {
        run(self.twofold().args(["sql", "twofold", "-e", statements]))
    }

    #[track_caller]
    fn sql(&self, statements: &str) -> String {
        rows(&succeeded(&self.try_sql(statements)))
    }

    fn await_rows(&self, query: &str, expected: &str) {
        eventually(|| {
            let output = self.try_sql(query);
            let is_equal = output.status.success() && rows(&text(&output)) == expected;
            (!is_equal).then(|| {
                format!("{query}: {}\nexpected: {expected}\n{}", text(&output), self.manage("status"))
            })
        });
    }

    /// Waits until a query has the same result as at `source`.
    fn await_same(&self, source: &Site, query: &str) {
        self.await_rows(query, &source.sql(query));
    }
}
