//! A cluster whose data nodes and API node run under Callgrind.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use tempfile::TempDir;

use super::Arguments;
use crate::{Failure, compare::run_program, own_program};

pub const MGM_PORT: u16 = 1186;
pub const SQL_PORT: u16 = 3306;
pub const REDIS_PORT: u16 = 6379;
pub const MEMCACHED_PORT: u16 = 11211;
pub const GRPC_PORT: u16 = 50051;
const START_TIME: Duration = Duration::from_secs(300);
/// How long idle nodes are observed.
const IDLE_TIME: Duration = Duration::from_secs(3);

/// A server process. Dropping it kills it.
struct Node {
    name: &'static str,
    child: Child,
    /// Instructions per second without clients.
    idle_rate: f64,
}

impl Drop for Node {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub struct Cluster {
    /// The nodes that run under Callgrind.
    measured: Vec<Node>,
    /// It takes no part in transactions, and is not measured.
    management: Node,
    dir: TempDir,
    offset: u16,
    profiles: Option<PathBuf>,
}

impl Cluster {
    /// Starts the nodes. They count nothing, and so run faster, until [`Cluster::instrument`].
    pub fn start(arguments: &Arguments, sql_profile: &str) -> Result<Cluster, Failure> {
        let dir = tempfile::tempdir().map_err(|error| format!("cannot create a directory: {error}"))?;
        let (root, offset) = (dir.path(), arguments.offset);
        let programs = match &arguments.programs {
            Some(programs) => fs::canonicalize(programs).map_err(about(programs))?,
            None => Path::new(&own_program()?).with_file_name(""),
        };
        if TcpStream::connect((Ipv4Addr::LOCALHOST, MGM_PORT + offset)).is_ok() {
            return Err(format!("port {} is already in use; see --offset", MGM_PORT + offset).into());
        }
        fs::write(root.join("twofold.toml"), config(offset, sql_profile)).map_err(about(root))?;
        let spawn = |name: &'static str, mut command: Command, words: &str| {
            let log = File::create(root.join(format!("{name}.log"))).map_err(about(root))?;
            command.args(words.split(' ')).current_dir(root).stdin(Stdio::null()).stdout(Stdio::null());
            let child = command.stderr(log).spawn().map_err(about(Path::new(command.get_program())))?;
            Ok::<_, Failure>(Node { name, child, idle_rate: 0.0 })
        };
        let measure = |name, program: &str, words: &str| {
            let mut command = callgrind(&root.join(name));
            // Metrics are collected and fetched every second. That costs as much as dozens of statements.
            command
                .args(
                    ["Metrics::text", "DriverMetrics::tell"]
                        .map(|name| format!("--toggle-collect=twofold_runtime::metrics::{name}*")),
                )
                .arg("--collect-atstart=yes");
            command.args(["--instr-atstart=no", &pipes(root)]).arg(programs.join(program));
            spawn(name, command, &format!("--mgm 127.0.0.1:{} {words}", MGM_PORT + offset))
        };
        let management = Command::new(programs.join("twofold-mgmnode"));
        let management = spawn("mgm", management, "--id 1 --config twofold.toml --dir mgm.dir")?;
        // With an incarnation, a data node runs without its angel. Valgrind 3.19 does not support io_uring's features.
        let data_node = |id| format!("{id} --dir {id}.dir --incarnation {id} --tcp-only --no-io-uring");
        let mut measured = vec![measure("data2", "twofold-datanode", &format!("--id {}", data_node(12)))?];
        if arguments.combined {
            measured.push(measure(
                "api",
                "twofold-apinode",
                &format!("--id 21 --data-node {}", data_node(11)),
            )?);
        } else {
            measured.push(measure("data1", "twofold-datanode", &format!("--id {}", data_node(11)))?);
            measured.push(measure("api", "twofold-apinode", "--id 21")?);
        }
        let profiles = arguments.profiles.clone();
        let mut cluster = Cluster { measured, management, dir, offset, profiles };
        cluster.await_start()?;
        Ok(cluster)
    }

    fn await_start(&mut self) -> Result<(), Failure> {
        let end = Instant::now() + START_TIME;
        while let Err(error) = crate::compare::create_database(self.port(SQL_PORT), "sbtest") {
            for Node { name, child, .. } in self.measured.iter_mut().chain([&mut self.management]) {
                if let Ok(Some(status)) = child.try_wait() {
                    let log = fs::read_to_string(self.dir.path().join(format!("{name}.log")));
                    return Err(format!("{name}: {status}: {}", log.unwrap_or_default()).into());
                }
            }
            if Instant::now() > end {
                return Err(format!("timed out waiting for the cluster: {error}").into());
            }
            sleep(Duration::from_millis(500));
        }
        Ok(())
    }

    pub fn port(&self, default: u16) -> u16 {
        default + self.offset
    }

    /// A directory that is removed with the cluster.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Begins to count, and measures the work of the idle nodes.
    pub fn instrument(&mut self) -> Result<(), Failure> {
        self.measured.iter().try_for_each(|node| self.monitor(node, "instrumentation on"))?;
        // Background work after loading must end first.
        sleep(IDLE_TIME);
        let counts = self.count_each("idle", || {
            sleep(IDLE_TIME);
            Ok(())
        })?;
        for (node, (count, seconds)) in self.measured.iter_mut().zip(counts) {
            node.idle_rate = count / seconds;
        }
        Ok(())
    }

    /// The instructions of all nodes during `work`, less those that idle nodes would have executed.
    pub fn count(&self, name: &str, work: impl FnOnce() -> Result<(), Failure>) -> Result<f64, Failure> {
        let counts = self.count_each(name, work)?.into_iter().zip(&self.measured);
        Ok(counts.map(|((count, seconds), node)| count - node.idle_rate * seconds).sum())
    }

    /// The instructions of each node during `work`, and the seconds in which they were counted.
    fn count_each(
        &self,
        name: &str,
        work: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<Vec<(f64, f64)>, Failure> {
        let zero = |node| self.monitor(node, "zero").map(|()| Instant::now());
        let starts = self.measured.iter().map(zero).collect::<Result<Vec<_>, _>>()?;
        work()?;
        let dump = |(node, start): (&Node, Instant)| {
            let seconds = start.elapsed().as_secs_f64();
            self.monitor(node, "dump")?;
            Ok((self.take_profile(node.name, name)?, seconds))
        };
        self.measured.iter().zip(starts).map(dump).collect()
    }

    /// Sends a command to a node's Callgrind.
    fn monitor(&self, node: &Node, command: &str) -> Result<(), Failure> {
        let (pid, pipes) = (format!("--pid={}", node.child.id()), pipes(self.dir()));
        run_program("vgdb", [&*pid, &pipes].into_iter().chain(command.split(' ')))
    }

    /// Reads the total of the profile that a process has just written, and removes the file or keeps it as the workload's.
    pub fn take_profile(&self, process: &str, workload: &str) -> Result<f64, Failure> {
        // Callgrind numbers its dumps, and creates an empty file for the last one at the start.
        let is_dump = |path: &PathBuf| {
            path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&format!("{process}.out")))
                && path.metadata().is_ok_and(|file| file.len() > 0)
        };
        let mut files =
            fs::read_dir(self.dir()).map_err(about(self.dir()))?.flatten().map(|file| file.path());
        let path = files.find(is_dump).ok_or_else(|| format!("Callgrind wrote no profile of {process}"))?;
        let profile = fs::read_to_string(&path).map_err(about(&path))?;
        fs::remove_file(&path).map_err(about(&path))?;
        if let Some(dir) = &self.profiles {
            let kept = dir.join(format!("{}.{process}", workload.replace('/', ".")));
            fs::create_dir_all(dir).and_then(|()| fs::write(&kept, &profile)).map_err(about(&kept))?;
        }
        total(&profile).ok_or_else(|| format!("the profile of {process} has no total").into())
    }
}

/// The command that runs a program under Callgrind, which writes `output` with the extension `out`.
pub fn callgrind(output: &Path) -> Command {
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--fair-sched=yes", "--quiet"]);
    command.arg(format!("--callgrind-out-file={}.out", output.display()));
    command
}

fn pipes(dir: &Path) -> String {
    format!("--vgdb-prefix={}/vgdb", dir.display())
}

fn about(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// The timeouts allow for nodes that run fifty times slower. Epochs are as long as those of an idle cluster, so that the
/// background work is the same as that which is subtracted. Otherwise a count would grow with the time that an operation takes.
fn config(offset: u16, sql_profile: &str) -> String {
    let [mgm, web, data1, data2, grpc, memcached, sql, redis, metrics] =
        [MGM_PORT, 1188, 2202, 2203, GRPC_PORT, MEMCACHED_PORT, SQL_PORT, REDIS_PORT, 9464]
            .map(|port| port + offset);
    format!(
        "mgm = [{{ id = 1, port = {mgm}, web_port = {web} }}]
        data = [
            {{ id = 11, host = '127.0.0.1', port = {data1}, workers = 1 }},
            {{ id = 12, host = '127.0.0.1', port = {data2}, workers = 1 }},
        ]
        [cluster]
        sql_profile = '{sql_profile}'
        durability = 'memory'
        epoch_ms = 200
        heartbeat_ms = 1000
        lease_ms = 4000
        failure_ms = 120000
        [[api]]
        id = 21
        threads = 1
        grpc_port = {grpc}
        memcached_port = {memcached}
        sql_port = {sql}
        redis_port = {redis}
        metrics_port = {metrics}"
    )
}

fn total(profile: &str) -> Option<f64> {
    profile.lines().rev().find_map(|line| line.strip_prefix("totals:"))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_of_a_profile_is_read() {
        assert_eq!(total("events: Ir\nsummary: 7\nfn=(1) main\n3 120\n\ntotals: 120\n"), Some(120.0));
        assert_eq!(total("events: Ir\n"), None);
    }
}
