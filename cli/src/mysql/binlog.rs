//! `twofold mysql binlog`.

use clap::Subcommand;
use serde_json::json;
use twofold_client_driver::handle::Handle;
use twofold_mysql::{Error, Result, log};
use twofold_proto::catalog::{mysql_replication::LogPoint, way_back::Databases};
use twofold_runtime::memory::parse_size;

const RETENTION_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=1 << 40;

#[derive(Subcommand)]
pub enum Command {
    /// Enables the binary log, or changes how much of it is kept
    Enable {
        /// Keep this much, from 1MiB to 1024GiB, on the disks of the data nodes [default: 4GiB]
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        keep: Option<u64>,
        /// Keep it for at most this many days [default: 7]
        #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u64).range(1..=3650))]
        keep_days: Option<u64>,
    },
    /// Disables the binary log and discards it. Replicas must then be seeded again, and a way back ends
    Disable,
    /// Shows its position, its GTIDs and its size
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

impl Command {
    pub async fn run(self, handle: &Handle) -> Result<()> {
        match self {
            Command::Enable { keep: Some(bytes), .. } if !RETENTION_BYTES.contains(&bytes) => {
                return Err(Error::new("--keep must be 1MiB to 1024GiB"));
            }
            Command::Enable { keep, keep_days } => {
                log::enable(handle, keep, keep_days.map(|days| days * 86_400)).await?;
                print_status(handle, false).await?;
            }
            Command::Disable if log::disable(handle).await? => println!("disabled the binary log"),
            Command::Disable => println!("the binary log is not enabled"),
            Command::Status { json } => print_status(handle, json).await?,
        }
        Ok(())
    }
}

async fn print_status(handle: &Handle, as_json: bool) -> Result<()> {
    let Some((log, retention)) = log::settings(handle).await? else {
        println!(
            "{}",
            if as_json {
                json!({ "enabled": false }).to_string()
            } else {
                "the binary log is not enabled".into()
            }
        );
        return Ok(());
    };
    let status = log::status(handle, LogPoint::Acknowledged).await?;
    let (bytes, days) = (status.files.iter().map(|(_, size)| size).sum::<u64>(), retention.seconds / 86_400);
    let [executed, purged] = [status.executed, status.purged].map(|last| log.gtids_through(last));
    let way_backs = log::way_backs(handle).await?.0;
    if as_json {
        let way_backs = way_backs.iter().map(|way_back| match &way_back.databases {
            Databases::Only(names) => json!({ "user": way_back.user, "databases": names }),
            Databases::AllBut(names) => json!({ "user": way_back.user, "all_databases_but": names }),
        });
        let document = json!({
            "enabled": true, "server_id": log.server_id(), "server_uuid": log.uuid_text(), "file": status.file,
            "position": status.offset, "gtid_executed": executed, "gtid_purged": purged, "bytes": bytes,
            "keep_bytes": retention.bytes, "keep_days": days, "way_backs": way_backs.collect::<Vec<_>>(),
        });
        println!("{document:#}");
    } else {
        println!("the binary log is enabled, with server_uuid {}", log.uuid_text());
        println!(
            "position: {}:{}\ngtid_executed: {executed}\ngtid_purged: {purged}",
            status.file, status.offset
        );
        println!(
            "size: {} MiB; it keeps {} MiB, for at most {days} days",
            bytes.div_ceil(1 << 20),
            retention.bytes >> 20
        );
        for way_back in way_backs {
            let (kind, names) = match way_back.databases {
                Databases::Only(names) => ("", names),
                Databases::AllBut(names) => ("all databases but ", names),
            };
            println!(
                "way back: user {} replicates {kind}{}",
                way_back.user,
                Vec::from_iter(names).join(", ")
            );
        }
    }
    Ok(())
}
