//! Checks of this machine: of what the nodes of the config that are on it need.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, ErrorKind, Seek, Write},
    path::{Path, PathBuf, absolute},
    time::{Duration, Instant},
};

use rustix::process::{Resource, getrlimit};
use twofold_mgmnode::status;
use twofold_proto::{
    config::{ClusterConfig, NodeKind},
    error::counted,
};
use twofold_runtime::memory::{
    cgroup,
    sizing::{self, MIB},
};

use crate::local::{
    ports::{self, Fault},
    process::{self, Process},
};

use super::Finding;

/// What is written before each flush: about a small batch of commits.
const FLUSH_BYTES: usize = 4096;
const FLUSHES: usize = 100;
/// A slow disk is known by fewer.
const FLUSH_TIME: Duration = Duration::from_secs(1);
/// A commit with durability `disk` waits for one or two flushes on each of its nodes.
const FLUSH_MAX: Duration = Duration::from_millis(10);
/// What an API node with its usual `--max-connections` needs, and by far enough for the others.
const OPEN_FILES: u64 = 12_048;

/// The nodes of a config that are on this machine.
#[derive(Default, Debug)]
pub struct Nodes {
    /// Those that can be examined, running or not.
    pub here: Vec<(String, NodeKind)>,
    /// Those that run.
    pub processes: BTreeMap<String, Process>,
    /// Those whose ports are in use by processes that this user cannot see into.
    pub unseen: Vec<String>,
    free: usize,
    held: usize,
    faults: Vec<Fault>,
}

/// The name of a node's process: the system keeps 15 bytes of it.
fn process_name(kind: NodeKind) -> &'static str {
    match kind {
        NodeKind::Management => "twofold-mgmnode",
        NodeKind::Data => "twofold-datanod",
        NodeKind::Api => "twofold-apinode",
    }
}

/// Finds out which nodes are here, which of them run, and who has their ports.
pub fn nodes(config: &ClusterConfig) -> Nodes {
    let mut nodes = Nodes::default();
    for (id, kind, name) in status::nodes(config) {
        let ports = ports::all(config, &[id]);
        // Only an address of this machine can be listened on.
        let is_here = |port: &ports::Port| match (ports::Port { number: 0, ..port.clone() }).bind() {
            Err(error) => error.kind() != ErrorKind::AddrNotAvailable,
            Ok(_) => true,
        };
        if !ports.first().is_some_and(is_here) {
            continue;
        }
        let count = ports.len();
        let faults = ports::faults(ports);
        if faults.iter().any(|fault| {
            fault.error.kind() == ErrorKind::AddrInUse && fault.holder.is_none() && !fault.is_temporary()
        }) {
            nodes.unseen.push(name);
            continue;
        }
        nodes.free += count - faults.len();
        for fault in faults {
            let own = |pid: &u32| {
                let process = Process::of(*pid)?;
                let program = process::name(*pid)?;
                let is_own = match kind == NodeKind::Data && program == process_name(NodeKind::Api) {
                    // A combined node.
                    true => process.option("--data-node").is_none_or(|given| given == id.to_string()),
                    false => {
                        program == process_name(kind)
                            && process.option("--id").is_none_or(|given| given == id.to_string())
                    }
                };
                is_own.then_some(process)
            };
            match fault.holder.as_ref().and_then(own) {
                Some(process) => {
                    nodes.held += 1;
                    nodes.processes.insert(name.clone(), process);
                }
                None => nodes.faults.push(fault),
            }
        }
        nodes.here.push((name, kind));
    }
    nodes
}

/// Whether each port is free, or its node's own. `serves`: whether a node is known to serve.
pub fn ports(nodes: &Nodes, serves: impl Fn(&str) -> bool) -> Vec<Finding> {
    let Nodes { here, unseen, free, held, faults, .. } = nodes;
    if here.is_empty() && unseen.is_empty() {
        return vec![Finding::fine("ports", "no configured node is on this machine")];
    }
    let found = |fault: &Fault| {
        let (key, node) = (fault.port.key, &fault.port.node);
        if fault.is_temporary() {
            let change = format!(
                "{node} will wait for the port; to prevent this, add it to net.ipv4.ip_local_reserved_ports"
            );
            return Finding::warning("ports", fault.to_string(), change);
        }
        let change = match fault.holder {
            Some(pid) => format!("stop process {pid}, or change {key} of {node} in the config"),
            None => format!("change host or {key} of {node} in the config"),
        };
        Finding::problem("ports", fault.to_string(), change)
    };
    let mut findings: Vec<Finding> = faults.iter().map(found).collect();
    if faults.is_empty() && !here.is_empty() {
        let names: Vec<&str> = here.iter().map(|(name, _)| name.as_str()).collect();
        let names = names.join(", ");
        let fine = format!("{names}: {free} free, {held} held by these nodes");
        findings.push(Finding::fine("ports", fine));
    }
    if !unseen.is_empty() {
        let text = format!(
            "{}: ports in use by another user's processes, which cannot be inspected",
            unseen.join(", ")
        );
        findings.push(match unseen.iter().all(|name| serves(name)) {
            true => {
                Finding::fine("ports", format!("{text}; these nodes are serving; run as root for details"))
            }
            false => Finding::warning("ports", text, "run this command as root to identify the processes"),
        });
    }
    findings
}

/// The directory that a node was started with.
fn directory(process: &Process) -> Option<PathBuf> {
    // Relative to the process's own working directory.
    let own = fs::read_link(format!("/proc/{}/cwd", process.pid)).ok()?;
    Some(own.join(process.option("--dir")?))
}

/// How long flushes take in the directories of data nodes.
pub fn disks(config: &ClusterConfig, nodes: &Nodes, given: Option<&Path>) -> Vec<Finding> {
    let data = nodes.here.iter().filter(|(_, kind)| *kind == NodeKind::Data);
    let running: Vec<PathBuf> = match given {
        Some(path) => vec![path.into()],
        None => data.clone().filter_map(|(name, _)| directory(nodes.processes.get(name)?)).collect(),
    };
    if running.is_empty() && data.count() > 0 {
        return vec![Finding::fine(
            "disk",
            "not measured: no data node is running on this machine; specify a data directory with --dir DIR",
        )];
    }
    running.iter().map(|path| disk(path, Duration::from_millis(config.flush_ms.into()))).collect()
}

fn disk(path: &Path, flush: Duration) -> Finding {
    let mut times = match flushes(path) {
        Ok(times) => times,
        Err(error) => {
            let change =
                "specify a directory that is writable by the data node's user, on a disk with free space";
            return Finding::problem("disk", format!("{}: {error}", path.display()), change);
        }
    };
    times.sort();
    let (median, slowest) = (times[times.len() / 2], times[times.len() - 1]);
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let measured = format!(
        "fdatasync in {} takes {:.1} ms (median of {}; slowest {:.1} ms)",
        path.display(),
        ms(median),
        times.len(),
        ms(slowest)
    );
    if median > flush {
        let change = "flushes take longer than flush_ms: use a faster disk, or raise flush_ms";
        Finding::warning("disk", measured, change)
    } else if median > FLUSH_MAX {
        let change = format!(
            "commits with durability `disk` wait for fdatasync: use a disk with a latency below {} \
             ms, such as a dedicated SSD",
            FLUSH_MAX.as_millis()
        );
        Finding::warning("disk", measured, change)
    } else {
        Finding::fine("disk", measured)
    }
}

/// Writes and flushes as redo does, into room that the file has already; at least once.
fn flushes(path: &Path) -> io::Result<Vec<Duration>> {
    // Data nodes make their directories themselves.
    let path = absolute(path)?;
    let there = path.ancestors().find(|path| path.exists()).unwrap_or(&path);
    let mut file = tempfile::tempfile_in(there)?;
    file.write_all(&vec![0; FLUSH_BYTES * FLUSHES])?;
    file.sync_all()?;
    file.rewind()?;
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.len() < FLUSHES && (times.is_empty() || began.elapsed() < FLUSH_TIME) {
        file.write_all(&[1; FLUSH_BYTES])?;
        let flushed = Instant::now();
        file.sync_data()?;
        times.push(flushed.elapsed());
    }
    Ok(times)
}

/// A figure of `/proc/meminfo` or `/proc/PID/status`, in bytes.
fn kibibytes(path: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    Some(value.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

/// The cgroup that is furthest from holding all of its nodes, if any is too small. Nodes that are not running are
/// assumed to start in this command's cgroup.
fn cgroup_shortage(
    config: &ClusterConfig,
    nodes: &Nodes,
    limits: impl Fn(Option<u32>) -> Vec<(PathBuf, u64)>,
) -> Option<Finding> {
    let mut groups: BTreeMap<(PathBuf, u64), BTreeMap<String, u64>> = BTreeMap::new();
    for (id, kind, name) in
        status::nodes(config).filter(|(.., name)| nodes.here.iter().any(|(here, _)| here == name))
    {
        let process = nodes.processes.get(&name);
        let needed = match kind {
            NodeKind::Management => sizing::MANAGEMENT_NODE_MIN,
            NodeKind::Api => sizing::API_NODE_MIN,
            NodeKind::Data => {
                let given = process.and_then(|process| process.option("--workers")?.parse().ok());
                let section = config.data_nodes.iter().find(|node| node.id == id && node.workers > 0);
                let cores = || std::thread::available_parallelism().map_or(1, |cores| cores.get() as u16);
                let workers = given.or(section.map(|node| node.workers)).unwrap_or_else(cores);
                sizing::data_node(config.data_memory, workers)
            }
        };
        for group in limits(process.map(|process| process.pid)) {
            groups.entry(group).or_default().insert(name.clone(), needed);
        }
    }
    let total = |members: &BTreeMap<String, u64>| members.values().copied().fold(0, u64::saturating_add);
    let short = groups.into_iter().filter(|((_, limit), members)| total(members) > *limit);
    let ((directory, limit), members) = short.max_by_key(|((_, limit), members)| total(members) - limit)?;
    let measured = format!(
        "{} may use {} MiB; the limit of cgroup {} is {} MiB",
        members.keys().cloned().collect::<Vec<_>>().join(", "),
        total(&members).div_ceil(MIB),
        directory.display(),
        limit / MIB
    );
    Some(Finding::warning("memory", measured, "raise the limit, or lower data_memory"))
}

/// Whether the data nodes that are here have room for `data_memory`.
pub fn memory(config: &ClusterConfig, nodes: &Nodes) -> Option<Finding> {
    if let Some(shortage) = cgroup_shortage(config, nodes, cgroup::limits) {
        return Some(shortage);
    }
    let data: Vec<&String> =
        nodes.here.iter().filter(|(_, kind)| *kind == NodeKind::Data).map(|(name, _)| name).collect();
    let resident = |name: &&String| {
        let pid = nodes.processes.get(*name)?.pid;
        kibibytes(&format!("/proc/{pid}/status"), "VmRSS")
    };
    // What they have taken already is theirs.
    let taken: u64 = data.iter().filter_map(resident).sum();
    let room = kibibytes("/proc/meminfo", "MemAvailable")? + taken;
    // Nodes in one cgroup share its limit; the limits of separate cgroups add up.
    let tightest = |name: &&String| {
        let limits = cgroup::limits(nodes.processes.get(*name).map(|process| process.pid));
        limits.into_iter().rev().min_by_key(|(_, bytes)| *bytes)
    };
    let limits: Option<BTreeMap<PathBuf, u64>> = data.iter().map(tightest).collect();
    let room = limits.map_or(room, |limits| room.min(limits.values().sum()));
    (!data.is_empty()).then(|| room_for(config.data_memory, data.len() as u64, room))
}

fn room_for(data_memory: u64, nodes: u64, room: u64) -> Finding {
    let gib = |bytes: u64| format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30));
    let needed = data_memory * nodes;
    let measured = format!(
        "{} with {} of data_memory each may use {}; {} available",
        counted(nodes as usize, "data node"),
        gib(data_memory),
        gib(needed),
        gib(room)
    );
    match needed <= room {
        true => Finding::fine("memory", measured),
        false => {
            let change = format!(
                "the OS would kill the data nodes before they are full: lower data_memory below {}, \
                 or stop other processes to free memory",
                gib(room / nodes)
            );
            Finding::warning("memory", measured, change)
        }
    }
}

/// The soft limit of open files in `/proc/PID/limits`.
fn limit(text: &str) -> Option<u64> {
    let limits = text.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    match limits.split_whitespace().next()? {
        "unlimited" => Some(u64::MAX),
        number => number.parse().ok(),
    }
}

/// Whether API nodes may have as many connections as they take.
pub fn open_files(nodes: &Nodes) -> Vec<Finding> {
    let api = nodes.here.iter().filter(|(_, kind)| *kind == NodeKind::Api);
    let found = |(name, _): &(String, NodeKind)| {
        let running = nodes.processes.get(name).map(|process| format!("/proc/{}/limits", process.pid));
        let (whose, allowed) = match running {
            Some(path) => (name.as_str(), limit(&fs::read_to_string(path).ok()?)?),
            // API nodes raise their own limit as far as they may.
            None => ("a process started here", getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX)),
        };
        let allowed_text = if allowed == u64::MAX { "any number of".into() } else { allowed.to_string() };
        let measured =
            format!("{whose} may open {allowed_text} files; {name} needs {OPEN_FILES} for 10000 connections");
        let change = "raise the hard limit (`ulimit -Hn`, LimitNOFILE= in systemd), or lower the API node's \
         --max-connections";
        Some(match allowed >= OPEN_FILES {
            true => Finding::fine("files", measured),
            false => Finding::warning("files", measured, change),
        })
    };
    api.filter_map(found).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Level;

    #[test]
    fn ports_of_processes_that_cannot_be_seen_are_fine_if_their_nodes_serve() {
        let nodes = Nodes { unseen: vec!["data1".into(), "api1".into()], ..Nodes::default() };
        let level = |serves: &[&str]| ports(&nodes, |name| serves.contains(&name))[0].level;
        assert_eq!(level(&["data1", "api1"]), Level::Fine);
        assert_eq!(level(&["data1"]), Level::Warning);
        assert_eq!(ports(&Nodes::default(), |_| false)[0].level, Level::Fine, "none is here");
    }

    #[test]
    fn memory_has_to_be_there_for_all_data_nodes_together() {
        assert_eq!(room_for(1 << 30, 2, 2 << 30).level, Level::Fine);
        let short = room_for(1 << 30, 2, (2 << 30) - 1);
        assert!(short.level == Level::Warning && short.change.contains("below 1.0 GiB"), "{short:?}");
        assert!(kibibytes("/proc/meminfo", "MemAvailable").is_some_and(|bytes| bytes > 0));
        assert_eq!(kibibytes("/proc/meminfo", "Mem"), None);
    }

    #[test]
    fn nodes_in_one_cgroup_have_to_fit_together() {
        let node = |id| format!("[[data]]\nid = {id}\nhost = '127.0.0.{id}'\nworkers = 4\n");
        let config = twofold_mgmnode::config::read("", &(node(11) + &node(12))).unwrap();
        let here = ["data1", "data2"].map(|name| (name.into(), NodeKind::Data)).into();
        let nodes = Nodes { here, ..Nodes::default() };
        let shortage = |mib| cgroup_shortage(&config, &nodes, |_| vec![("/a".into(), mib * MIB)]);
        assert_eq!(shortage(2816), None);
        let expected = "data1, data2 may use 2816 MiB; the limit of cgroup /a is 2815 MiB";
        assert_eq!(shortage(2815).unwrap().measured, expected);
    }

    #[test]
    fn disks_are_measured_where_a_directory_will_be() {
        let parent = tempfile::tempdir().unwrap();
        let measured = disk(&parent.path().join("a/b"), Duration::from_secs(60));
        assert!(
            measured.measured.contains("fdatasync in ") && measured.level < Level::Problem,
            "{measured:?}"
        );
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0, "it leaves nothing");
        let slow = disk(parent.path(), Duration::ZERO);
        assert!(slow.level == Level::Warning && slow.change.contains("flush_ms"), "{slow:?}");
        let file = parent.path().join("file");
        fs::write(&file, "x").unwrap();
        assert_eq!(disk(&file, Duration::from_secs(60)).level, Level::Problem);
    }

    #[test]
    fn limits_are_read() {
        let line = "Limit  Soft Limit  Hard Limit  Units\nMax open files   1024   4096   files\n";
        assert_eq!(limit(line), Some(1024));
        assert_eq!(limit("Max open files   unlimited   unlimited   files\n"), Some(u64::MAX));
        assert!(limit(&fs::read_to_string("/proc/self/limits").unwrap()).is_some());
    }
}
