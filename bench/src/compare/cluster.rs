//! Finds the cluster that is measured.

use std::sync::Arc;

use twofold_client_driver::find::Found;
use twofold_proto::config::{Address, ClusterConfig};
use twofold_runtime::{Credentials, thread, uses_unix_socket};

use crate::Failure;

use super::{Arguments, CONNECT_TIME};

/// The configuration of the cluster that `--mgm` names.
pub fn config(arguments: &Arguments) -> Result<Arc<ClusterConfig>, Failure> {
    let found = Found::find_blocking(&arguments.mgm, &Credentials::default(), CONNECT_TIME)
        .map_err(|error| format!("{}; is the cluster up? see --mgm", error.text))?;
    Ok(found.config)
}

/// Whether connections to a data node bypass TCP.
pub fn is_on_unix_socket(data_node: &str) -> Result<bool, Failure> {
    let answer = thread::runtime().and_then(|runtime| runtime.block_on(uses_unix_socket(data_node)));
    answer.map_err(|error| format!("{data_node}: {error}").into())
}

/// A port of this machine.
pub fn local(port: u16) -> Address {
    Address { host: "127.0.0.1".into(), port }
}
