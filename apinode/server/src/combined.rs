//! The options with which the program also runs a data node. See `docs/operating/layouts.md`.

use std::{ffi::OsString, path::PathBuf};

use clap::{Args, Parser};
use twofold_datanode_server::{Arguments as DataNodeArguments, Failure};

use crate::arguments::Arguments;

/// The data node reads the environment variables of `twofold-datanode` for those of its options that are not given here.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Combined node")]
pub struct Combined {
    /// Also run the data node with this ID, in the same process, and read its rows without a network hop
    #[arg(long, env = "TWOFOLD_DATA_NODE", value_name = "ID", value_parser = clap::value_parser!(u16).range(1..))]
    pub data_node: Option<u16>,

    /// The data node's directory [env: TWOFOLD_DIR]
    #[arg(long, requires = "data_node")]
    dir: Option<PathBuf>,

    /// The data node's certificate directory; required with --tls
    #[arg(long, env = "TWOFOLD_DATA_NODE_TLS", value_name = "DIR", requires = "data_node")]
    data_node_tls: Option<PathBuf>,

    /// Number of worker threads of the data node; overrides the config [env: TWOFOLD_WORKERS]
    #[arg(long, requires = "data_node")]
    workers: Option<u16>,

    /// Memory for rows and indexes instead of the cluster's data_memory [env: TWOFOLD_NODE_DATA_MEMORY]
    #[arg(long, value_name = "SIZE", requires = "data_node")]
    data_memory: Option<String>,

    /// The data node accepts only TCP connections [env: TWOFOLD_TCP_ONLY]
    #[arg(long, requires = "data_node")]
    tcp_only: bool,

    /// Read the cold rows of disk tables with threads [env: TWOFOLD_NO_IO_URING]
    #[arg(long, requires = "data_node")]
    no_io_uring: bool,

    /// Discard the data node's local data and copy it from its buddies
    #[arg(long, requires = "data_node")]
    initial: bool,

    /// Incarnation of the data node, assigned by its angel.
    #[arg(long, hide = true, requires = "data_node")]
    incarnation: Option<u64>,
}

impl Arguments {
    /// The arguments of the data node with this ID. It shares the API node's cluster, secret, address and zone.
    pub fn data_node(&self, id: u16) -> Result<DataNodeArguments, Failure> {
        let own = &self.combined;
        if self.tls.is_some() != own.data_node_tls.is_some() {
            let text = "a combined node needs both --tls and --data-node-tls, because each of its nodes has its own certificate";
            return Err(Failure::Setting(text.into()));
        }
        let path = |path: &Option<PathBuf>| path.clone().map(OsString::from);
        let values = [
            ("--mgm", Some(self.mgm.join(",").into())),
            ("--id", Some(id.to_string().into())),
            ("--dir", path(&own.dir)),
            ("--tls", path(&own.data_node_tls)),
            ("--secret-file", path(&self.secret_file)),
            ("--bind", self.bind.clone().map(Into::into)),
            ("--zone", self.zone.clone().map(Into::into)),
            ("--workers", own.workers.map(|count| count.to_string().into())),
            ("--data-memory", own.data_memory.clone().map(Into::into)),
            ("--incarnation", own.incarnation.map(|number| number.to_string().into())),
        ];
        let words = values.into_iter().filter_map(|(option, value)| Some([option.into(), value?])).flatten();
        let parsed = DataNodeArguments::try_parse_from([OsString::new()].into_iter().chain(words));
        let parsed = parsed.map_err(|error| {
            let text = error.to_string();
            let cause = text.split("\n\n").next().unwrap_or_default().split_whitespace().skip(1);
            Failure::Setting(format!("--data-node {id}: {}", cause.collect::<Vec<_>>().join(" ")))
        })?;
        Ok(DataNodeArguments {
            auth_mode: self.auth_mode,
            insecure: self.insecure,
            tcp_only: parsed.tcp_only || own.tcp_only,
            no_io_uring: parsed.no_io_uring || own.no_io_uring,
            initial: own.initial,
            ..parsed
        })
    }
}
