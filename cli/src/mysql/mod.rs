//! `twofold mysql`. See `docs/operating/move-from-mysql.md`.

mod binlog;
mod console;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use twofold_binlog::read::Scope;
use twofold_client_driver::handle::Handle;
use twofold_encryption::Keys;
use twofold_mysql::{
    Error, Result,
    inbound::{
        Console as _,
        check::{Exceptions, Level, check},
        cutover::Cutover,
        import::Import,
        link,
        recopy::recopy,
        source::Settings,
        verify::{has_way_back, verify, verify_way_back},
    },
};
use twofold_proto::{config::Address, error::counted};
use twofold_stream::replication::sources;

use self::console::Console;
use crate::{Management, client::Failure, connect, data::Api, keys::KeyFile, passwords::read_password};

const SQL_PORT: u16 = 3306;

/// Moves databases in from a live MySQL or MariaDB server, and manages the binary log for MySQL replicas.
///
/// A move takes `check`, `import --follow`, `verify` and `cutover`. `twofold replication status` shows its lag.
#[derive(Args)]
pub struct Mysql {
    #[command(flatten)]
    at: Management,
    #[command(flatten)]
    api: Api,
    #[command(flatten)]
    keys: KeyFile,
    #[command(subcommand)]
    command: Command,
}

#[derive(Args)]
struct From {
    /// The source, such as mysql://user:password@host:3306?ssl-mode=required. A link remembers it
    #[arg(long, value_name = "URL", env = "TWOFOLD_MYSQL_URL", hide_env_values = true)]
    from: Option<String>,
    /// File whose first line is that user's password
    #[arg(long, value_name = "FILE", requires = "from")]
    source_password_file: Option<PathBuf>,
}

#[derive(Args)]
struct Databases {
    /// A database to move; can be repeated [default: all but the server's own]
    #[arg(long = "database", value_name = "NAME")]
    names: Vec<String>,
}

#[derive(Args)]
struct Link {
    /// Link name
    #[arg(long, default_value = "mysql")]
    name: String,
}

#[derive(Args)]
struct Jobs {
    /// Connections on each side
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: u8,
}

#[derive(Args)]
struct Differences {
    /// Do not give the cluster the source's time zone, isolation level, SQL mode and other global variables
    #[arg(long)]
    keep_globals: bool,
    /// Only warn about the definitions and settings of the source that the cluster would lack
    #[arg(long)]
    skip_unsupported: bool,
}

impl Differences {
    fn exceptions(&self) -> Exceptions {
        Exceptions { keeps_globals: self.keep_globals, skips_unsupported: self.skip_unsupported }
    }
}

#[derive(Subcommand)]
enum Command {
    /// Reports what would stop a move, and changes nothing. Reads every row at the source. Exits with 1 on a problem
    Check {
        #[command(flatten)]
        from: From,
        #[command(flatten)]
        databases: Databases,
        /// Check only for an import without --follow
        #[arg(long)]
        no_follow: bool,
        #[command(flatten)]
        differences: Differences,
    },
    /// Copies tables, rows, views, stored programs and events from one snapshot
    Import {
        #[command(flatten)]
        from: From,
        #[command(flatten)]
        databases: Databases,
        /// Leave a link that applies the source's binary log. The databases are read-only until the cutover
        #[arg(long)]
        follow: bool,
        /// Also copy the accounts other than root, with their grants. A link follows their changes
        #[arg(long)]
        accounts: bool,
        #[command(flatten)]
        differences: Differences,
        #[command(flatten)]
        link: Link,
        #[command(flatten)]
        jobs: Jobs,
    },
    /// Compares all rows and definitions while writes go on, and names those that differ. Exits with 1 if any does
    ///
    /// After a cutover with --way-back, it compares with the old server that --from names.
    Verify {
        #[command(flatten)]
        from: From,
        #[command(flatten)]
        link: Link,
        #[command(flatten)]
        jobs: Jobs,
    },
    /// Makes the source read-only, applies its last transactions, and makes the databases writable here
    Cutover {
        #[command(flatten)]
        from: From,
        #[command(flatten)]
        link: Link,
        /// Make the source a replica of this cluster, through the SQL port of an API node as the source reaches it
        #[arg(long, value_name = "HOST:PORT", value_parser = |text: &str| Address::parse(text, SQL_PORT))]
        way_back: Option<Address>,
        /// Leave the source's read_only alone, because you have stopped the writers of these databases
        #[arg(long)]
        keep_source_writable: bool,
        /// Confirm that you have stopped the writers that read_only does not stop, at MariaDB or at the primary of a replica
        #[arg(long)]
        writers_stopped: bool,
        /// Give up if the link has not caught up after this many seconds
        #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u32).range(1..))]
        timeout: u32,
        /// Undo the cutover if writes would pause for more than this many seconds
        #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3600))]
        max_pause: u32,
        /// Do not compare both sides first
        #[arg(long)]
        no_verify: bool,
        #[command(flatten)]
        differences: Differences,
        #[command(flatten)]
        jobs: Jobs,
    },
    /// Makes a link copy tables again, and waits for that. They are missing here meanwhile
    Recopy {
        /// The tables or views
        #[arg(required = true, value_name = "DATABASE.TABLE")]
        tables: Vec<String>,
        #[command(flatten)]
        from: From,
        #[command(flatten)]
        link: Link,
    },
    /// Gives a link another address or account, as after a failover of the source
    Change {
        #[command(flatten)]
        from: From,
        #[command(flatten)]
        link: Link,
    },
    /// Makes a link pass the statement at which it has stopped
    Skip(Link),
    /// Enables, disables and shows this cluster's binary log
    #[command(subcommand)]
    Binlog(binlog::Command),
}

impl From {
    /// The settings, and the database in the URL.
    fn given(&self) -> Result<(Settings, Option<String>)> {
        let url = self
            .from
            .as_ref()
            .ok_or_else(|| Error::new("specify the source with --from mysql://USER@HOST:PORT"))?;
        let (mut settings, database) = Settings::parse(url)?;
        if let Some(path) = &self.source_password_file {
            settings.password = Some(read_password(path)?);
        }
        Ok((settings, database))
    }

    fn with_scope(&self, Databases { names }: Databases) -> Result<(Settings, Scope)> {
        let (settings, database) = self.given()?;
        let names: Vec<String> = names.into_iter().chain(database).collect();
        if let Some(name) = names.iter().find(|name| !Scope::All.has(name)) {
            return Err(Error::new(format!(
                "database `{name}` cannot be moved; use --accounts to copy accounts"
            )));
        }
        Ok((settings, if names.is_empty() { Scope::All } else { Scope::Named(names.into_iter().collect()) }))
    }

    async fn or_stored(&self, handle: &Handle, name: &str, keys: &Keys) -> Result<Settings> {
        link::find(handle, name).await?;
        if self.from.is_some() {
            self.given().map(|(settings, _)| settings)
        } else {
            stored(handle, name, keys).await
        }
    }
}

/// The settings of a link.
pub async fn stored(handle: &Handle, name: &str, keys: &Keys) -> Result<Settings> {
    let bytes = sources::list(handle).await?.remove(name);
    let bytes = bytes.ok_or_else(|| Error::new(format!("link `{name}` has not finished its copy")))?;
    Settings::decode(
        &keys
            .decrypt(bytes)
            .map_err(|problem| Error::new(format!("the configuration of link `{name}` {problem}")))?,
    )
}

fn encrypted(settings: &Settings, keys: &Keys) -> Result<Vec<u8>> {
    keys.encrypt(settings.encode()).map_err(|error| Error::new(error.to_string()))
}

impl Mysql {
    pub async fn run(self) -> std::result::Result<ExitCode, Failure> {
        let (keys, cluster) = (self.keys.read()?, connect::cluster(&self.at.mgm).await?);
        let console = Console { handle: cluster.stream_host(), api: self.api, progress: Default::default() };
        let result = self.command.run(&console, &keys).await;
        drop(console);
        cluster.close().await;
        Ok(if result.map_err(|error| Failure(error.text))? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

impl Command {
    /// Returns false if a check or a comparison has found something.
    async fn run(self, console: &Console, keys: &Keys) -> Result<bool> {
        let handle = &console.handle;
        match self {
            Command::Check { from, databases, no_follow, differences } => {
                let (settings, scope) = from.with_scope(databases)?;
                let mut findings =
                    check(console, &settings, &scope, !no_follow, differences.exceptions()).await?.0;
                console.progress.clear();
                findings.sort_by_key(|(level, _)| *level);
                for (level, text) in &findings {
                    println!("{}: {text}", format!("{level:?}").to_lowercase());
                }
                let count = |wanted| findings.iter().filter(|(level, _)| *level == wanted).count();
                println!(
                    "{}, {}",
                    counted(count(Level::Problem), "problem"),
                    counted(count(Level::Warning), "warning")
                );
                return Ok(count(Level::Problem) == 0);
            }
            Command::Import { from, databases, follow, accounts, differences, link, jobs } => {
                let (settings, scope) = from.with_scope(databases)?;
                let (follow, jobs) =
                    (follow.then(|| encrypted(&settings, keys)).transpose()?, jobs.jobs.into());
                Import {
                    name: &link.name,
                    settings: &settings,
                    scope,
                    follow,
                    has_accounts: accounts,
                    exceptions: differences.exceptions(),
                    jobs,
                }
                .run(console)
                .await?;
            }
            Command::Verify { from, link, jobs } => {
                let jobs = jobs.jobs.into();
                let verified = match link::find(handle, &link.name).await.is_err()
                    && has_way_back(console).await?
                {
                    true => verify_way_back(console, &from.given()?.0, jobs).await?,
                    false => {
                        verify(console, &link.name, &from.or_stored(handle, &link.name, keys).await?, jobs)
                            .await?
                    }
                };
                verified.warnings.iter().for_each(|line| console.warn(line));
                console.progress.clear();
                verified
                    .wrong_rows
                    .iter()
                    .chain(&verified.wrong_definitions)
                    .for_each(|line| println!("{line}"));
                println!("{}", verified.summary());
                return Ok(verified.agrees());
            }
            Command::Recopy { tables, from, link } => {
                recopy(console, &link.name, &from.or_stored(handle, &link.name, keys).await?, &tables)
                    .await?;
            }
            Command::Cutover {
                from,
                link,
                way_back,
                keep_source_writable,
                writers_stopped,
                timeout,
                max_pause,
                no_verify,
                differences,
                jobs,
            } => {
                let cutover = Cutover {
                    name: &link.name,
                    settings: &from.or_stored(handle, &link.name, keys).await?,
                    exceptions: differences.exceptions(),
                    stops_writes: !keep_source_writable,
                    are_writers_stopped: writers_stopped,
                    way_back: way_back.map(|address| (address.host, address.port)),
                    timeout: Duration::from_secs(timeout.into()),
                    pause_max: Duration::from_secs(max_pause.into()),
                    verify_jobs: (!no_verify).then_some(jobs.jobs.into()),
                };
                cutover.run(console).await?;
            }
            Command::Change { from, link } => {
                let (settings, _) = from.given()?;
                link::change(handle, &link.name, &settings, encrypted(&settings, keys)?).await?;
                println!("changed link `{}`", link.name);
            }
            Command::Skip(Link { name }) => {
                link::skip(handle, &name).await?;
                println!("link `{name}` will pass the statement");
            }
            Command::Binlog(command) => command.run(handle).await?,
        }
        Ok(true)
    }
}
