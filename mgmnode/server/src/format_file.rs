//! The `format` file, which holds the cluster version that a build must support to open the metadata store.
//!
//! Opening sled modifies its files, so the version is kept outside it. The file is raised before any newer data is
//! written. Release 0.1.0 has no such file.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
};

use twofold_proto::format::ClusterVersion;

use crate::store::Sync;

const NAME: &str = "format";

pub struct FormatFile {
    directory: PathBuf,
    version: ClusterVersion,
}

impl FormatFile {
    /// Reads the file without modifying anything.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`] if this build must not open the store.
    pub fn check(directory: &Path) -> io::Result<FormatFile> {
        let refuse =
            |reason: String| io::Error::new(ErrorKind::Unsupported, format!("{reason}. No file was changed"));
        let version = match fs::read(directory.join(NAME)) {
            Ok(bytes) => match String::from_utf8_lossy(&bytes).trim().parse() {
                Ok(number) => ClusterVersion(number),
                Err(_) => return Err(refuse(format!("the file '{NAME}' does not contain a version number"))),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => ClusterVersion::FIRST,
            Err(error) => return Err(error),
        };
        let version = version.check().map_err(|error| refuse(error.to_string()))?;
        Ok(FormatFile { directory: directory.into(), version })
    }

    /// Whether the previous release may still have to open the store.
    pub fn awaits_migration(&self) -> bool {
        self.version < ClusterVersion::OLDEST
    }

    /// Atomically and durably raises the recorded version to at least `version`.
    pub fn raise(&mut self, version: ClusterVersion, sync: &mut Sync) -> io::Result<()> {
        if version <= self.version {
            return Ok(());
        }
        let path = self.directory.join(NAME);
        let temporary = path.with_extension("new");
        let mut file = File::create(&temporary)?;
        writeln!(file, "{version}")?;
        sync(&file)?;
        fs::rename(temporary, path)?;
        sync(&File::open(&self.directory)?)?;
        self.version = version;
        Ok(())
    }
}
