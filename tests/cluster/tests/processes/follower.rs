//! Runs `twofold changes`, and replays its output as a consumer would.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, read_to_string},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::Instant,
};

use serde_json::Value;
use twofold_cluster_tests::{Cluster, PATIENCE, binary};

pub struct Follower {
    child: Child,
    lines: Receiver<String>,
    /// The lines up to the last token.
    pub log: Vec<Value>,
}

impl Follower {
    /// Returns once the stream has printed its first token.
    pub fn start(cluster: &Cluster, nodes: &[&str], arguments: &[&str]) -> Follower {
        let api: Vec<_> =
            nodes.iter().map(|node| format!("127.0.0.1:{}", cluster.port(node, "grpc_port"))).collect();
        let mut command = Command::new(binary("twofold"));
        command.args(["changes", "--api", &api.join(",")]).args(arguments);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (output, (sender, lines)) = (BufReader::new(child.stdout.take().unwrap()), mpsc::sync_channel(1));
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        let mut follower = Follower { child, lines, log: Vec::new() };
        follower.until(|_| true);
        follower
    }

    fn line(&self, deadline: Instant) -> Option<Value> {
        match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(line) => Some(serde_json::from_str(&line).unwrap()),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => panic!("timed out after {:?}", self.log.last()),
        }
    }

    /// Reads through the checkpoint after a matching line. Returns the changes that it has read.
    pub fn until(&mut self, matches: impl Fn(&Value) -> bool) -> Vec<Value> {
        let (first, deadline, mut pending) = (self.log.len(), Instant::now() + PATIENCE, Vec::new());
        while !self.log[first..].iter().any(&matches) {
            let line = self.line(deadline).unwrap_or_else(|| panic!("{:?}", self.exit()));
            match line["token"] {
                Value::String(_) => self.log.extend(pending.drain(..).chain([line])),
                _ if line["type"] == "rollback" => pending.clear(),
                _ => pending.push(line),
            }
        }
        self.log[first..].iter().filter(|line| line.get("token").is_none()).cloned().collect()
    }

    pub fn token(&self) -> String {
        self.log.last().unwrap()["token"].as_str().unwrap().into()
    }

    /// Waits for the command's exit code and error messages.
    pub fn exit(&mut self) -> (Option<i32>, String) {
        let deadline = Instant::now() + PATIENCE;
        while let Some(line) = self.line(deadline) {
            self.log.push(line);
        }
        (self.child.wait().unwrap().code(), read_to_string(self.child.stderr.take().unwrap()).unwrap())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// The rows that the lines leave in a single table, ordered by its key `id`.
pub fn replay<'l>(lines: impl IntoIterator<Item = &'l Value>) -> Vec<Value> {
    let mut rows = BTreeMap::new();
    for line in lines {
        match (line["key"]["id"].as_i64(), line.get("row")) {
            (Some(id), Some(row)) => _ = rows.insert(id, row.clone()),
            (Some(id), None) => _ = rows.remove(&id),
            (None, _) if line["action"] == "replaced" => rows.clear(),
            (None, _) => {}
        }
    }
    rows.into_values().collect()
}

/// Runs statements that must succeed, and returns their rows.
pub fn sql(cluster: &Cluster, statements: &str) -> Vec<Value> {
    let output = cluster.twofold(&["sql", "twofold", "--json", "-e", statements]);
    assert!(output.status.success(), "{statements}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout.lines().map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect()
}
