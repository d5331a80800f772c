//! The management nodes that a data node remembers in its directory, for when those of `--mgm` have been removed.
//!
//! The file has a line `ID HOST:PORT` for each. It is written only after online node changes, and can be deleted.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::Duration,
};

use twofold_proto::{
    config::{Address, ClusterConfig, MANAGEMENT_PORT},
    ids::NodeId,
};
use twofold_runtime::{Credentials, bootstrap};

use crate::arguments::Arguments;

const FILE: &str = "management-nodes";

/// Management nodes with their addresses.
pub type Contacts = Vec<(NodeId, Address)>;

/// The management nodes of a configuration.
pub fn of(config: &ClusterConfig) -> Contacts {
    config.management_nodes.iter().map(|node| (node.id, node.address.clone())).collect()
}

/// The remembered management nodes, unless the file is missing or damaged.
pub fn read(directory: &Path) -> Option<Contacts> {
    let contact = |line: &str| {
        let (id, address) = line.split_once(' ')?;
        Some((NodeId(id.parse().ok()?), Address::parse(address, MANAGEMENT_PORT).ok()?))
    };
    let contacts: Contacts =
        fs::read_to_string(directory.join(FILE)).ok()?.lines().map(contact).collect::<Option<_>>()?;
    (!contacts.is_empty()).then_some(contacts)
}

fn write(directory: &Path, contacts: &Contacts) -> io::Result<()> {
    let new = directory.join(format!("{FILE}.new"));
    let mut file = File::create(&new)?;
    contacts.iter().try_for_each(|(id, address)| writeln!(file, "{id} {address}"))?;
    file.sync_all()?;
    fs::rename(new, directory.join(FILE))?;
    File::open(directory)?.sync_all()
}

/// Forgets the management nodes, because the directory may be reused for another cluster.
pub fn forget(directory: &Path) -> io::Result<()> {
    fs::remove_file(directory.join(FILE))
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Waits for the configuration from the management nodes on the command line or the remembered ones.
pub fn learn_config(arguments: &Arguments, credentials: &Credentials) -> ClusterConfig {
    let Some(remembered) = read(&arguments.dir) else {
        return bootstrap::learn_config(&arguments.mgm, credentials, NodeId(arguments.id));
    };
    let addresses: Vec<String> = remembered.iter().map(|(_, address)| address.to_string()).collect();
    let mut all = arguments.mgm.clone();
    all.extend(addresses.iter().filter(|address| !arguments.mgm.contains(address)).cloned());
    let first = bootstrap::learn_config(&all, credentials, NodeId(arguments.id));
    if of(&first) == remembered {
        return first;
    }
    // The answer may come from a node that missed its own removal or lost its store.
    let others =
        addresses.chunks(1).flat_map(|one| bootstrap::try_learn_config(one, credentials, Duration::ZERO));
    others.fold(first, |best, other| {
        if other.name == best.name && other.roster.revision > best.roster.revision { other } else { best }
    })
}

/// Writes the file in a thread of its own, so that a slow disk cannot delay heartbeats.
pub struct Recorder(mpsc::Sender<Contacts>);

impl Recorder {
    pub fn start(directory: PathBuf) -> io::Result<Recorder> {
        let (sender, receiver) = mpsc::channel();
        thread::Builder::new().name("contacts".into()).spawn(move || {
            for contacts in receiver {
                if read(&directory).as_ref() != Some(&contacts)
                    && let Err(error) = write(&directory, &contacts)
                {
                    tracing::warn!("cannot write {}: {error}", directory.join(FILE).display());
                }
            }
        })?;
        Ok(Recorder(sender))
    }

    pub fn record(&self, config: &ClusterConfig) {
        if !config.roster.is_initial() {
            // The thread runs as long as the sender exists.
            let _ = self.0.send(of(config));
        }
    }
}
