//! Runs the backup commands for tests.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
};

use serde_json::Value;
use tempfile::NamedTempFile;
use twofold_cluster_tests::{Cluster, binary, eventually, run};

use crate::bad_input::text;

pub const ONE_NODE: &[&str] = &["--data-nodes", "1", "--replicas", "1"];

/// A command in the background, which is killed when this is dropped.
pub struct Running {
    child: Child,
    output: NamedTempFile,
}

impl Running {
    pub fn start(command: &mut Command) -> Running {
        let output = NamedTempFile::new().unwrap();
        let file = || output.as_file().try_clone().unwrap();
        Running { child: command.stdout(file()).stderr(file()).spawn().unwrap(), output }
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }

    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    pub fn wait_for(&mut self, expected: &str) {
        eventually(|| {
            let (status, output) = (self.child.try_wait().unwrap(), self.output());
            assert!(status.is_none() || output.contains(expected), "exited without {expected:?}: {output}");
            (!output.contains(expected)).then(|| format!("no {expected:?} in: {output}"))
        });
    }

    pub fn signal(&self, name: &str) {
        assert!(
            run(Command::new("sh").args(["-c", &format!("kill -{name} {}", self.child.id())]))
                .status
                .success()
        );
    }

    /// Waits for the exit code, and returns the output.
    #[track_caller]
    pub fn exits(mut self, code: i32) -> String {
        eventually(|| {
            self.child.try_wait().unwrap().is_none().then(|| format!("still running: {}", self.output()))
        });
        assert_eq!(self.child.wait().unwrap().code(), Some(code), "{}", self.output());
        self.output()
    }

    #[track_caller]
    pub fn stop(self) -> String {
        self.signal("TERM");
        self.exits(0)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// A cluster and a backup location.
pub struct Backups {
    management: String,
    pub path: PathBuf,
}

impl Backups {
    pub fn new(cluster: &Cluster, path: &Path) -> Backups {
        Backups { management: cluster.management(), path: path.into() }
    }

    /// Starts `twofold backup` with these words and the location.
    pub fn start(&self, words: &str) -> Running {
        let option =
            if words.starts_with("create") || words.starts_with("follow") { "--to" } else { "--from" };
        let mut command = Command::new(binary("twofold"));
        Running::start(
            command
                .env("TWOFOLD_MGM", &self.management)
                .arg("backup")
                .args(words.split(' '))
                .arg(option)
                .arg(&self.path),
        )
    }

    #[track_caller]
    pub fn run(&self, words: &str) -> String {
        self.start(words).exits(0)
    }

    #[track_caller]
    pub fn refuses(&self, words: &str, expected: &str) {
        let output = self.start(words).exits(1);
        assert!(output.contains(expected), "no {expected:?} in: {output}");
    }

    pub fn follow(&self) -> Running {
        let mut follower = self.start("follow");
        follower.wait_for("archiving");
        follower
    }

    pub fn list(&self, key: &str) -> Vec<Value> {
        serde_json::from_str::<Value>(&self.run("list --json")).unwrap()[key].as_array().unwrap().clone()
    }

    /// A field of the newest recoverable range.
    pub fn range(&self, field: &str) -> String {
        self.list("ranges").last().unwrap()[field].as_str().unwrap().into()
    }

    pub fn wait_for_next_segment(&self) {
        let before = self.range("until");
        eventually(|| (self.range("until") == before).then(|| format!("the log ends at {before}")));
    }
}

#[track_caller]
pub fn sql(cluster: &Cluster, statements: &str) -> String {
    let output = cluster.twofold(&["sql", "twofold", &format!("--execute={statements}")]);
    assert!(output.status.success(), "{statements}: {}", text(&output));
    text(&output)
}

/// The rows of a query, separated by commas.
#[track_caller]
pub fn rows(cluster: &Cluster, query: &str) -> String {
    sql(cluster, query).lines().skip(1).collect::<Vec<_>>().join(",")
}
