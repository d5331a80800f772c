//! Commands about the server and its connections. After an error, the output has no part of the reply.

mod client;
mod command;
mod config;
mod info;
mod monitor;
mod slowlog;
mod sync;

use twofold_cluster_client::request::{Answer, Inspected, Request};
use twofold_proto::{ids::PartitionId, message::Subject, placement::PartitionMap};
use twofold_redis::{fault::Fault, number, resp::Output, spec::Command};
use twofold_redis_engine::Stop;
use twofold_sql_accounts::privilege::Privilege;

pub(super) use self::{
    client::client_name, config::Thresholds, info::UsageCache, monitor::Monitors, slowlog::SlowLog,
    sync::Handshake,
};
use super::{
    Thread,
    session::{NOT_AUTHENTICATED, Session},
    user::User,
    words::{keyword, unsupported},
};

impl Session {
    pub async fn server_command(&mut self, command: &Command<'_>) -> Result<(), Stop> {
        let (thread, args) = (self.thread.clone(), &command.args[1..]);
        match (command.spec.name, self.topology.as_ref().and(thread.server.discovery.get())) {
            ("sentinel", Some(discovery)) => discovery.sentinel(command, &mut self.output)?,
            ("sentinel", None) => {
                return Err(unsupported(
                    "sentinel",
                    "connect to the discovery port; see --redis-discovery-port",
                )
                .into());
            }
            ("role", Some(discovery)) => self.output.reply(&discovery.role()),
            ("cluster", Some(discovery)) => discovery.cluster(command, &mut self.output)?,
            ("asking" | "readonly" | "readwrite", Some(_)) => self.output.ok(),
            ("info", Some(_)) => {
                let report = Box::pin(info::report(&thread, self.user()?, args, true)).await;
                self.output.verbatim(&report);
            }
            ("client", _) => self.client_command(command).await?,
            ("replconf", _) => self.configure_sync(args)?,
            ("sync", _) => Box::pin(self.sync()).await?,
            ("monitor", _) => {
                self.user()?.require_global(Privilege::Process)?;
                self.client.mailbox.charge_to(&self.user()?.share);
                thread.server.monitors.set(&self.client, true);
                self.output.ok();
            }
            _ => {
                run(&thread, self.user.as_ref().ok_or(NOT_AUTHENTICATED)?, command, &mut self.output).await?
            }
        }
        Ok(())
    }
}

/// Runs a command that does not depend on the connection.
pub(super) async fn run(
    thread: &Thread,
    user: &User,
    command: &Command<'_>,
    out: &mut Output,
) -> Result<(), Stop> {
    match (command.spec.name, &command.args[1..]) {
        ("ping", []) => out.simple("PONG"),
        ("ping" | "echo", [text]) => out.bulk(text),
        ("ping", _) => return Err(command.spec.arity_error().into()),
        ("time", _) => {
            let milliseconds = thread.handle.cluster_time().0;
            out.bulks(&[milliseconds / 1000, milliseconds % 1000 * 1000].map(|part| part.to_string()));
        }
        ("role", _) => {
            out.array(3);
            out.bulk(b"master");
            out.count(0);
            out.array(0);
        }
        ("wait", [replicas, timeout]) => out.count(Box::pin(wait(thread, replicas, timeout)).await?),
        ("info", sections) => out.verbatim(&Box::pin(info::report(thread, user, sections, false)).await),
        ("command", _) => command::run(command, out)?,
        ("config", _) => Box::pin(config::run(thread, user, command, out)).await?,
        ("slowlog", _) => thread.server.slow_log.run(user, command, out)?,
        ("acl", [subcommand]) if keyword(subcommand) == "whoami" => {
            out.bulk(user.identity.account.user.as_bytes())
        }
        ("lolwut", _) => out.verbatim(concat!("Twofold ver. ", env!("CARGO_PKG_VERSION"), "\n")),
        (name, _) => return Err(refusal(name).into()),
    }
    Ok(())
}

fn refusal(name: &str) -> Fault {
    let reason = match name {
        // Libraries recognize a standalone server by this text.
        "cluster" | "asking" | "readonly" | "readwrite" => {
            return Fault::reply("ERR This instance has cluster support disabled");
        }
        "acl" => "only ACL WHOAMI is available; manage users with CREATE USER and GRANT in SQL",
        "save" | "bgsave" | "bgrewriteaof" | "lastsave" => {
            "data nodes write to disk continuously; see `twofold backup`"
        }
        "shutdown" => "stop nodes with the `twofold` command",
        "latency" => "see SLOWLOG and the API node's metrics",
        _ => "it depends on the internals of Redis",
    };
    unsupported(name, reason)
}

/// Acknowledged writes are already on every live replica, so this only counts the backups of the weakest partition.
async fn wait(thread: &Thread, replicas: &[u8], timeout: &[u8]) -> Result<u64, Stop> {
    number::integer(replicas)?;
    if number::integer(timeout).map_err(|_| Fault::reply("ERR timeout is not an integer or out of range"))?
        < 0
    {
        return Err(Fault::reply("ERR timeout is negative").into());
    }
    let inspected = inspect(thread, None).await?;
    let map = PartitionMap::new(&inspected.config, &inspected.view);
    let live = |partition| {
        map.replicas(PartitionId(partition))
            .iter()
            .filter(|replica| inspected.view.is_up(replica.endpoint.node))
            .count()
    };
    Ok((0..map.partitions()).map(live).min().unwrap_or(0).saturating_sub(1) as u64)
}

async fn inspect(thread: &Thread, subject: Option<Subject>) -> Result<Box<Inspected>, Stop> {
    match thread.handle.submit(Request::Inspect(subject)).await {
        Answer::Inspected(inspected) => Ok(inspected),
        Answer::Failed(failure) => Err(failure.error.into()),
        _ => Err(Fault::reply("ERR unexpected response to a cluster status request").into()),
    }
}
