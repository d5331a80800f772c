//! Adds links and changes their connection settings. The source must accept the settings before they are stored.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use twofold_client_driver::handle::Handle;
use twofold_encryption::Keys;
use twofold_grpc::replication::{Connection, SourceSettings, v1::FollowRequest};
use twofold_proto::{
    config::{Address, GRPC_PORT},
    error::{Error, ErrorCode},
};
use twofold_stream::{
    Position, host,
    replication::{
        Link, Mode, admin, link,
        sources::{self, SETTINGS_MAX},
    },
};

use super::{find, refusal};
use crate::passwords::read_password;

#[derive(Args)]
#[group(required = true, multiple = true)]
struct Options {
    /// gRPC addresses of the source's API nodes, as comma-separated HOST or HOST:PORT
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    #[arg(value_parser = |text: &str| Address::parse(text, GRPC_PORT))]
    source: Vec<Address>,
    /// Directory with the source's ca.pem, and with cert.pem and key.pem unless --source-user is given.
    /// The files are copied into the cluster
    #[arg(long, value_name = "DIR")]
    source_tls: Option<PathBuf>,
    /// User at the source, with SELECT on *.*
    #[arg(long, value_name = "NAME", requires = "source_password_file")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    source_user: Option<String>,
    /// File whose first line is that user's password
    #[arg(long, value_name = "FILE", requires = "source_user")]
    source_password_file: Option<PathBuf>,
    /// Connect without TLS, even to other hosts. Rows and the password travel unencrypted
    #[arg(long, conflicts_with = "source_tls")]
    insecure: bool,
}

impl Options {
    fn apply(&self, mut settings: SourceSettings) -> Result<SourceSettings, Error> {
        if !self.source.is_empty() {
            settings.addresses = self.source.iter().map(ToString::to_string).collect();
        }
        if let Some(directory) = &self.source_tls {
            settings.read_tls(directory)?;
        }
        if let (Some(user), Some(file)) = (&self.source_user, &self.source_password_file) {
            settings.set_user(user, &read_password(file)?);
        }
        if self.insecure {
            settings.set_insecure();
        }
        Ok(settings)
    }
}

/// The stored form of the settings.
fn encrypt(settings: &SourceSettings, keys: &Keys) -> Result<Vec<u8>, Error> {
    let stored = keys.encrypt(settings.to_bytes()).map_err(|error| refusal(error.to_string()))?;
    if stored.len() > SETTINGS_MAX {
        return Err(refusal(format!("the settings and certificates exceed {SETTINGS_MAX} bytes")));
    }
    Ok(stored)
}

#[derive(Clone, Copy, ValueEnum)]
enum ModeOption {
    /// This cluster becomes a read-only copy of the source
    Standby,
    /// This cluster merges the source's writes into its active-active tables
    Active,
}

#[derive(Args)]
#[command(mut_arg("source", |source| source.required(true)))]
pub struct Add {
    /// Link name: up to 32 letters, digits, '-', '_' or '.'
    name: String,
    #[command(flatten)]
    options: Options,
    /// How the changes are applied
    #[arg(long, value_enum, default_value = "standby")]
    mode: ModeOption,
    /// Allow a standby's copy to replace all tables, views, stored programs and users of this cluster
    #[arg(long)]
    overwrite: bool,
}

impl Add {
    pub async fn run(self, host: &Handle, keys: &Keys) -> Result<(), Error> {
        let Add { name, options, overwrite, .. } = self;
        let mode = match self.mode {
            ModeOption::Standby => Mode::Standby,
            ModeOption::Active if overwrite => {
                return Err(refusal("--overwrite applies only to --mode standby"));
            }
            ModeOption::Active => Mode::Active,
        };
        let settings = options.apply(SourceSettings::default())?;
        let encrypted = encrypt(&settings, keys)?;
        let hint = |error: Error| match error.code {
            ErrorCode::NotServing => refusal(format!(
                "{}\n--source must name the gRPC port of an API node ({GRPC_PORT} by default)",
                error.text
            )),
            _ => error,
        };
        let site = probe(host, &settings, mode).await.map_err(hint)?.source.site;
        let is_duplicate = |other: &&Link| mode == Mode::Active && u32::from(other.site) == site;
        if let Some(other) = link::list(host).await?.iter().find(is_duplicate) {
            return Err(refusal(format!("link `{}` already replicates from site {site}", other.name)));
        }
        // The new link must not start with the settings that an interrupted `remove` left behind.
        sources::remove_unused(host).await?;
        admin::add_link(host, &name, mode, overwrite).await.map_err(|error| match error.code {
            ErrorCode::TableExists => refusal(format!("{}; specify --overwrite to allow that", error.text)),
            _ => error,
        })?;
        sources::store(host, &name, encrypted).await?;
        println!("added {} link `{name}`; `twofold replication status` shows its progress", mode.name());
        Ok(())
    }
}

#[derive(Args)]
pub struct Change {
    /// Link name
    pub name: String,
    #[command(flatten)]
    options: Options,
}

impl Change {
    pub async fn run(self, host: &Handle, keys: &Keys) -> Result<(), Error> {
        let link = find(host, &self.name).await?;
        let settings = self.options.apply(stored(host, &link, keys).await?)?;
        reach(host, &settings, &link).await?;
        sources::store(host, &link.name, encrypt(&settings, keys)?).await?;
        println!("changed link `{}`", link.name);
        Ok(())
    }
}

/// A link's settings. They are empty after an interrupted `add`.
pub async fn stored(host: &Handle, link: &Link, keys: &Keys) -> Result<SourceSettings, Error> {
    let settings = keys.decrypt(sources::list(host).await?.remove(&link.name).unwrap_or_default());
    let unreadable = |problem| {
        Error::new(ErrorCode::AccessDenied, format!("the configuration of link `{}` {problem}", link.name))
    };
    SourceSettings::parse(&settings.map_err(unreadable)?)
}

async fn probe(host: &Handle, settings: &SourceSettings, mode: Mode) -> Result<Connection, Error> {
    let catalog = host::catalog(host).await?;
    let request =
        FollowRequest { active: mode == Mode::Active, after: String::new(), receiver: catalog.identity };
    let connection = Connection::open(settings, &request).await?;
    let source = &connection.source;
    if request.active && source.site == u32::from(catalog.replication.site) {
        return Err(refusal(format!(
            "this cluster and the source both have the site number {}",
            source.site
        )));
    }
    Ok(connection)
}

/// Connects to a link's source. Also returns a position that follows every commit that it has prepared or acknowledged.
pub async fn reach(
    host: &Handle,
    settings: &SourceSettings,
    link: &Link,
) -> Result<(Connection, Position), Error> {
    let connection = probe(host, settings, link.mode).await?;
    let head: Position = connection.source.head.parse()?;
    if link.position.is_some_and(|position| position.cluster != head.cluster) {
        return Err(refusal(format!(
            "the source is not the cluster that link `{}` was copied from",
            link.name
        )));
    }
    Ok((connection, head))
}
