//! The node's directory.

use std::{
    fs::{self, File, TryLockError},
    path::Path,
};

use twofold_datanode::disk::{INITIAL, MANIFEST, owner};
use twofold_proto::ids::NodeId;
use twofold_runtime::files::{create_directory, make_files_private};

use crate::Failure;

/// The directory, this process's alone for as long as this lives.
#[derive(Debug)]
pub struct Lock(#[expect(dead_code, reason = "held, not used: the lock goes with the file")] File);

/// Makes the directory if it is missing, makes it private, and locks it by a file of this name.
///
/// # Errors
/// If it cannot be made or written to, or another process has it.
pub fn lock(directory: &Path, name: &str) -> Result<Lock, Failure> {
    let path = directory.join(name);
    let named = |error| Failure::Setting(format!("cannot write to --dir {}: {error}", directory.display()));
    create_directory(directory, File::sync_all).map_err(named)?;
    make_files_private(directory).map_err(named)?;
    let file = File::options().create(true).truncate(false).write(true).open(&path).map_err(named)?;
    match file.try_lock() {
        Ok(()) => Ok(Lock(file)),
        Err(TryLockError::WouldBlock) => Err(Failure::Setting(format!(
            "another data node is running in --dir {} (it has locked {}); give each node its own directory",
            directory.display(),
            path.display()
        ))),
        Err(TryLockError::Error(error)) => Err(named(error)),
    }
}

/// Checks that what is in the directory is this node's, or is to go.
///
/// # Errors
/// If it is another node's, or another cluster's.
pub fn check_owner(directory: &Path, node: NodeId, cluster: &str) -> Result<(), Failure> {
    let manifest = fs::read(directory.join(MANIFEST)).ok();
    // What is damaged is made good by the buddies.
    let Some((of_cluster, of_node)) = manifest.and_then(|manifest| owner(&manifest)) else { return Ok(()) };
    if (of_node, &*of_cluster) == (node, cluster) || directory.join(INITIAL).exists() {
        return Ok(());
    }
    Err(Failure::Setting(format!(
        "--dir {} contains the data of node {of_node} of cluster '{of_cluster}', but this is node {node} of \
         '{cluster}': start this node with its own directory, or with --initial to discard the data",
        directory.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(result: Result<Lock, Failure>) -> String {
        match result {
            Err(Failure::Setting(text)) => text,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_directory_is_made_and_has_one_owner() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("a/b");
        let first = lock(&directory, "lock").unwrap();
        assert!(text(lock(&directory, "lock")).contains("another data node is running"));
        drop(first);
        lock(&directory, "lock").unwrap();
    }

    #[test]
    fn what_is_no_directory_is_named() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("file");
        fs::write(&path, "x").unwrap();
        assert!(text(lock(&path, "lock")).starts_with(&format!("cannot write to --dir {}", path.display())));
    }
}
