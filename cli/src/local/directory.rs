//! A cluster's directory: its config, what runs, and a log for each node.

use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::{Map, Value, json};
use twofold_mgmnode::{config, status};
use twofold_proto::{catalog::sql_profile::SqlSettings, config::ClusterConfig};
use twofold_runtime::Credentials;

use crate::{certs, client::Failure, connect};

use super::{
    placement::Placement,
    process::{self, Activity, Process},
};

const CONFIG: &str = "twofold.toml";
const PROCESSES: &str = "processes.json";
const PLACEMENT: &str = "placement.json";
const LOCK: &str = "lock";
/// The nodes' certificates, if they speak TLS.
const CERTIFICATES: &str = "certs";
/// For how many days they are good.
const CERTIFICATE_DAYS: i64 = 730;
/// How long a command waits for another to end: most take less, those that wait for nodes take longer.
const LOCK_PATIENCE: Duration = Duration::from_secs(3);
/// Between two looks at the lock.
const LOCK_AGAIN: Duration = Duration::from_millis(20);

/// Shows the nodes of this directory's cluster the certificate that they want to see, if there is one.
///
/// # Errors
/// If it cannot be read.
pub fn show_certificate(path: &Path) -> Result<(), Failure> {
    let own = path.join(CERTIFICATES).join(certs::CLIENT);
    if own.exists() {
        connect::show(Credentials::load(Some(&own)).map_err(Failure)?);
    }
    Ok(())
}

/// The directory of a cluster. Only one command at a time changes it.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    /// It was made just now.
    is_new: bool,
    /// What was started, by the node's name: for a data node its angel.
    started: BTreeMap<String, Process>,
    placement: Placement,
    _lock: Option<File>,
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure(format!("{}: {error}", path.display()))
}

impl Directory {
    /// Whether there is a cluster here, running or not.
    pub fn is_there(path: &Path) -> bool {
        path.join(CONFIG).exists()
    }

    /// Opens a directory, or makes it.
    ///
    /// # Errors
    /// If it cannot be written, or another command works on it for long.
    pub fn make(path: &Path) -> Result<Directory, Failure> {
        let is_new = !path.exists();
        fs::create_dir_all(path).map_err(failed(path))?;
        Ok(Directory { is_new, ..Directory::alone(path)? })
    }

    /// Opens the directory of a cluster that has been started once.
    ///
    /// # Errors
    /// If there is no cluster, or another command works on it for long.
    pub fn open(path: &Path) -> Result<Directory, Failure> {
        Directory::expect(path)?;
        let directory = Directory::alone(path)?;
        // Who had the lock may have wiped it.
        Directory::expect(path)?;
        Ok(directory)
    }

    /// The same for one who changes nothing, whatever others do.
    ///
    /// # Errors
    /// If there is no cluster.
    pub fn look(path: &Path) -> Result<Directory, Failure> {
        Directory::expect(path)?;
        let path = path.canonicalize().map_err(failed(path))?;
        let started = read_processes(&path.join(PROCESSES))?;
        let placement = read_placement(&path.join(PLACEMENT))?;
        Ok(Directory { path, is_new: false, started, placement, _lock: None })
    }

    fn expect(path: &Path) -> Result<(), Failure> {
        let missing =
            || format!("there is no cluster in {}; create one with `cluster start`", path.display());
        if Directory::is_there(path) { Ok(()) } else { Err(Failure(missing())) }
    }

    /// Waits until no other command is at work, and then sees what it has done.
    fn alone(path: &Path) -> Result<Directory, Failure> {
        // Nodes are given it, whatever their own working directory.
        let path = path.canonicalize().map_err(failed(path))?;
        let lock = lock(&path)?;
        let started = read_processes(&path.join(PROCESSES))?;
        let placement = read_placement(&path.join(PLACEMENT))?;
        Ok(Directory { path, is_new: false, started, placement, _lock: Some(lock) })
    }

    /// Leaves the place as it was before [`Directory::make`], if no cluster has been made there.
    pub fn abandon(self) {
        if !self.config_path().exists() {
            // What cannot be removed does no harm.
            let _ = fs::remove_file(self.path.join(LOCK));
            if self.is_new {
                let _ = fs::remove_dir(&self.path);
            }
        }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of its config.
    pub fn config_path(&self) -> PathBuf {
        self.path.join(CONFIG)
    }

    /// Where the certificate of this node is, if there are any.
    pub fn certificate(&self, name: &str) -> Option<PathBuf> {
        Some(self.path.join(CERTIFICATES))
            .filter(|certificates| certificates.exists())
            .map(|all| all.join(name))
    }

    /// Makes certificates for all nodes of the config.
    ///
    /// # Errors
    /// If they cannot be written.
    pub fn certify(&self, config: &ClusterConfig) -> Result<(), Failure> {
        certs::init(&self.path.join(CERTIFICATES), config, CERTIFICATE_DAYS)?;
        show_certificate(&self.path)
    }

    /// Its config.
    ///
    /// # Errors
    /// If there is none, or it has faults.
    pub fn config(&self) -> Result<ClusterConfig, Failure> {
        self.config_with_sql().map(|(config, _)| config)
    }

    /// Its config, and what that says about SQL.
    ///
    /// # Errors
    /// If there is none, or it has faults.
    pub fn config_with_sql(&self) -> Result<(ClusterConfig, SqlSettings), Failure> {
        let path = self.config_path();
        let text = fs::read_to_string(&path).map_err(failed(&path))?;
        config::read_with_sql(&path.display().to_string(), &text).map_err(|error| Failure(error.to_string()))
    }

    /// Its config; none if there is no cluster yet.
    ///
    /// # Errors
    /// If it has faults.
    pub fn existing_config(&self) -> Result<Option<ClusterConfig>, Failure> {
        match self.config_path().exists() {
            true => self.config().map(Some),
            false => Ok(None),
        }
    }

    /// Gives a directory without a cluster its config.
    ///
    /// # Errors
    /// If it makes no cluster, or cannot be written.
    pub fn create(&self, text: &str) -> Result<ClusterConfig, Failure> {
        let config = config::read(CONFIG, text).map_err(|error| Failure(error.to_string()))?;
        let path = self.config_path();
        fs::write(&path, text).map_err(failed(&path))?;
        Ok(config)
    }

    /// Which nodes share a process, and their zones.
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Changes that, for all later starts of the nodes.
    ///
    /// # Errors
    /// If `change` fails, or the result cannot be written.
    pub fn place(
        &mut self,
        change: impl FnOnce(&mut Placement) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut placement = self.placement.clone();
        change(&mut placement)?;
        if placement != self.placement {
            self.replace(PLACEMENT, &placement.to_json())?;
            self.placement = placement;
        }
        Ok(())
    }

    /// Writes a file whole or not at all.
    fn replace(&self, name: &str, contents: &Value) -> Result<(), Failure> {
        let (path, new) = (self.path.join(name), self.path.join(format!("{name}.new")));
        fs::write(&new, format!("{contents:#}\n"))
            .and_then(|()| fs::rename(&new, &path))
            .map_err(failed(&path))
    }

    /// Where a node keeps its files.
    pub fn of_node(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Where a node's output goes.
    pub fn log(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}.log"))
    }

    /// Removes what a node keeps.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn empty_node(&self, name: &str) -> Result<(), Failure> {
        let path = self.of_node(name);
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(&path)(error)),
            _ => Ok(()),
        }
    }

    /// The process that was started for a node; none if it has ended.
    pub fn process(&self, name: &str) -> Option<Process> {
        let process = *self.started.get(name)?;
        (process.activity() != Activity::Gone).then_some(process)
    }

    /// Those that have a process.
    pub fn running(&self) -> Vec<(String, Process)> {
        let process = |name: &String| Some((name.clone(), self.process(name)?));
        self.started.keys().filter_map(process).collect()
    }

    /// Notes what was started for a node, and makes its files private.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn note(&mut self, name: &str, process: Process) -> Result<(), Failure> {
        for path in [
            self.of_node(name),
            self.log(name),
            self.config_path(),
            self.path.join(LOCK),
            self.path.join(PLACEMENT),
        ] {
            twofold_runtime::files::make_private(&path);
        }
        self.started.insert(name.into(), process);
        let nodes: Map<String, Value> =
            self.started.iter().map(|(name, process)| (name.clone(), process.to_json())).collect();
        self.replace(PROCESSES, &json!({ "boot": process::boot(), "nodes": nodes }))
    }

    /// Removes all that `cluster` and the nodes of this config have made.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn wipe(self, config: &ClusterConfig) -> Result<(), Failure> {
        // The roster also names removed nodes.
        for name in status::nodes(config).map(|(.., name)| name).chain(config.roster.names.values().cloned())
        {
            self.empty_node(&name)?;
            remove(&self.log(&name))?;
        }
        match fs::remove_dir_all(self.path.join(CERTIFICATES)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(&self.path)(error)),
            _ => {}
        }
        // The config last: what is left can be wiped as long as it is there.
        for file in [PROCESSES, PLACEMENT, LOCK, CONFIG] {
            remove(&self.path.join(file))?;
        }
        // Other files are their owner's.
        match fs::remove_dir(&self.path) {
            Err(error) if error.kind() != ErrorKind::DirectoryNotEmpty => Err(failed(&self.path)(error)),
            _ => Ok(()),
        }
    }
}

fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(path)(error)),
        _ => Ok(()),
    }
}

fn lock(directory: &Path) -> Result<File, Failure> {
    let path = directory.join(LOCK);
    let file = File::create(&path).map_err(failed(&path))?;
    let until = Instant::now() + LOCK_PATIENCE;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Instant::now() < until => sleep(LOCK_AGAIN),
            Err(TryLockError::WouldBlock) => {
                let directory = directory.display();
                return Err(Failure(format!("another `cluster` command is using {directory}; try again")));
            }
            Err(TryLockError::Error(error)) => return Err(failed(&path)(error)),
        }
    }
}

fn read_placement(path: &Path) -> Result<Placement, Failure> {
    match fs::read_to_string(path) {
        Ok(text) => serde_json::from_str(&text).ok().and_then(Placement::from_json).ok_or_else(|| {
            Failure(format!(
                "{} is damaged; without it, all nodes start separately and in no zone",
                path.display()
            ))
        }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Placement::default()),
        Err(error) => Err(failed(path)(error)),
    }
}

/// What was noted during this boot of the system.
fn read_processes(path: &Path) -> Result<BTreeMap<String, Process>, Failure> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(failed(path)(error)),
    };
    let damaged = || {
        Failure(format!("{} is damaged; stop this cluster's processes and remove the file", path.display()))
    };
    let noted: Value = serde_json::from_str(&text).map_err(|_| damaged())?;
    let nodes = noted.get("nodes").and_then(Value::as_object).ok_or_else(damaged)?;
    if noted.get("boot") != Some(&json!(process::boot())) {
        return Ok(BTreeMap::new());
    }
    let process = |(name, value): (&String, &Value)| Some((name.clone(), Process::from_json(value)?));
    nodes.iter().map(process).collect::<Option<_>>().ok_or_else(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOML: &str = "[[data]]\nid = 11\nhost = \"127.0.0.1\"\n[[data]]\nid = 12\nhost = \"127.0.0.1\"\n";

    #[test]
    fn what_is_noted_is_there_when_it_is_opened_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a/b");
        let own = Process::of(std::process::id()).unwrap();
        let mut directory = Directory::make(&path).unwrap();
        assert!(directory.existing_config().unwrap().is_none());
        directory.create(TOML).unwrap();
        directory.note("data1", own).unwrap();
        assert_eq!(directory.running(), [("data1".to_string(), own)]);
        let refused = Directory::open(&path).unwrap_err();
        assert!(refused.0.contains("another `cluster` command"), "{refused:?}");
        assert_eq!(Directory::look(&path).unwrap().process("data1"), Some(own));
        // One that is done soon is waited for.
        let waiting = {
            let path = path.clone();
            std::thread::spawn(move || Directory::open(&path))
        };
        directory.note("data2", own).unwrap();
        directory.started.clear();
        directory.note("data1", own).unwrap();
        drop(directory);
        let directory = waiting.join().unwrap().unwrap();
        assert_eq!((directory.process("data1"), directory.process("data2")), (Some(own), None));
        assert_eq!(directory.config().unwrap().data_nodes.len(), 2);
    }

    #[test]
    fn what_was_noted_before_the_system_was_booted_does_not_count() {
        let folder = tempfile::tempdir().unwrap();
        let own = Process::of(std::process::id()).unwrap();
        let path = folder.path().join(PROCESSES);
        fs::write(&path, json!({ "boot": "another", "nodes": { "data1": own.to_json() } }).to_string())
            .unwrap();
        assert_eq!(read_processes(&path).unwrap(), BTreeMap::new());
        for damaged in ["", "[]", "{\"boot\": 1}", "{\"nodes\": 1}"] {
            fs::write(&path, damaged).unwrap();
            let refused = read_processes(&path).unwrap_err();
            assert!(refused.0.contains("processes.json is damaged"), "{refused:?}");
        }
    }

    #[test]
    fn wiping_removes_what_is_ours_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("run");
        let directory = Directory::make(&path).unwrap();
        let config = directory.create(TOML).unwrap();
        fs::create_dir_all(directory.of_node("data1").join("deep")).unwrap();
        fs::write(directory.log("data1"), "x").unwrap();
        fs::write(path.join("notes.txt"), "mine").unwrap();
        directory.wipe(&config).unwrap();
        let left: Vec<_> = fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["notes.txt"]);
        fs::remove_file(path.join("notes.txt")).unwrap();
        let directory = Directory::make(&path).unwrap();
        let config = directory.create(TOML).unwrap();
        directory.wipe(&config).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn a_start_that_is_given_up_leaves_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("run");
        Directory::make(&path).unwrap().abandon();
        assert!(!path.exists());
        fs::create_dir(&path).unwrap();
        Directory::make(&path).unwrap().abandon();
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0, "a directory that was there stays, as it was");
        let directory = Directory::make(&path).unwrap();
        directory.create(TOML).unwrap();
        directory.abandon();
        assert!(Directory::is_there(&path));
    }

    #[test]
    fn a_place_that_is_no_directory_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        fs::write(&file, "").unwrap();
        let refused = Directory::make(&file.join("run")).unwrap_err();
        assert!(refused.0.starts_with(&format!("{}/run: ", file.display())), "{refused:?}");
        let refused = Directory::open(folder.path()).unwrap_err();
        assert!(refused.0.starts_with("there is no cluster in "), "{refused:?}");
    }

    #[test]
    fn a_config_with_faults_is_not_written() {
        let folder = tempfile::tempdir().unwrap();
        let directory = Directory::make(folder.path()).unwrap();
        let refused = directory.create("[cluster]\nreplicas = 9\n").unwrap_err();
        assert!(refused.0.starts_with("twofold.toml:"), "{refused:?}");
        assert!(!directory.config_path().exists());
    }
}
