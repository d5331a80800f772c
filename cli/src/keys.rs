//! `twofold keygen`, and the option that names its file.

use std::{fs::OpenOptions, io::Write, os::unix::fs::OpenOptionsExt, path::PathBuf};

use clap::Args;
use twofold_encryption::Keys;

use crate::client::Failure;

/// Creates a key file for encrypting backups and the credentials of replication links, and prints its public key.
///
/// Keep a copy in a safe place: without it, encrypted backups cannot be restored.
#[derive(Args)]
pub struct Keygen {
    /// The file to create; it must not exist.
    file: PathBuf,
}

impl Keygen {
    pub fn run(self) -> Result<(), Failure> {
        let (text, public) = twofold_encryption::generate();
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&self.file);
        file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            .map_err(|error| Failure(format!("cannot create {}: {error}", self.file.display())))?;
        println!("{public}");
        Ok(())
    }
}

#[derive(Args)]
pub struct KeyFile {
    /// Encrypt and decrypt with this key file, created by `twofold keygen`. Public keys suffice for encrypting.
    #[arg(long, global = true, env = "TWOFOLD_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl KeyFile {
    pub fn read(&self) -> Result<Keys, Failure> {
        Keys::read(self.key_file.as_deref()).map_err(Failure)
    }
}
