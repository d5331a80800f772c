//! `twofold table`, `get`, `set`, `delete` and `scan`: tables and rows, over gRPC.

mod rows;
pub mod system;
mod tables;
pub mod values;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use twofold_expr::time_zone::TimeZone;
use twofold_grpc::v1::{DescribeTableRequest, TableDefinition, twofold_client::TwofoldClient};
use twofold_proto::config::{Address, GRPC_PORT};

use crate::{
    client::Failure,
    connect::{Channel, Peer},
};

pub type Client = TwofoldClient<Channel>;

/// Rows may be large, and a scan's answer holds many.
pub const ANSWER_BYTES_MAX: usize = 512 << 20;
/// An API node answers sooner than that, if need be that it could not do it in time.
const PATIENCE: Duration = Duration::from_secs(60);
/// A rebuild takes time in proportion to the table's size.
const REBUILD_PATIENCE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Where API nodes are.
#[derive(Args, Clone, Debug)]
pub struct Api {
    /// gRPC addresses of API nodes, as comma-separated HOST or HOST:PORT; the first to respond is used
    #[arg(
        long,
        global = true,
        env = "TWOFOLD_API",
        default_value = "127.0.0.1:50051",
        value_name = "HOST:PORT,…"
    )]
    #[arg(value_delimiter = ',', value_parser = address)]
    api: Vec<Address>,
    #[command(flatten)]
    login: Login,
}

/// Who asks.
#[derive(Args, Clone, Debug, Default)]
pub struct Login {
    /// SQL user name, if the cluster requires authentication
    #[arg(long, global = true, env = "TWOFOLD_USER", value_name = "NAME")]
    user: Option<String>,
    /// File whose first line is the user's password
    #[arg(long, global = true, env = "TWOFOLD_PASSWORD_FILE", value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

fn address(text: &str) -> Result<Address, String> {
    Address::parse(text, GRPC_PORT)
}

/// What is done with tables.
#[derive(Args, Debug)]
pub struct Table {
    #[command(flatten)]
    api: Api,
    #[command(subcommand)]
    command: TableCommand,
}

#[derive(Subcommand, Debug)]
enum TableCommand {
    /// Lists tables with their row count, size of one replica, total memory (all replicas and indexes) and
    /// skew (rows on the fullest worker relative to the average)
    List {
        /// Print JSON, including read and write counts
        #[arg(long)]
        json: bool,
    },
    /// Shows a table's columns, size and partition distribution
    Show {
        /// Table name
        table: String,
        /// Print size and distribution as JSON
        #[arg(long)]
        json: bool,
    },
    /// Creates a table
    #[command(
        after_help = "Example: twofold table create fruit name:text:30 price:int32 note:text:200:null --key name"
    )]
    Create {
        /// Table name
        table: String,
        /// Column definitions. Types: bool, int8 to int64, uint8 to uint64, float32, float64, date, datetime,
        /// timestamp, text:LENGTH, binary:LENGTH; append `:null` for a nullable column
        #[arg(required = true, value_name = "NAME:TYPE[:LENGTH][:null]")]
        columns: Vec<String>,
        /// Primary key columns
        #[arg(long, required = true, value_delimiter = ',', value_name = "COLUMN,…")]
        key: Vec<String>,
        /// Do not fail if the table already exists
        #[arg(long)]
        if_not_exists: bool,
        /// Where rows are kept
        #[arg(long, value_enum, default_value = "memory")]
        storage: tables::Storage,
    },
    /// Converts a table to disk or memory storage while it is in use
    Alter {
        /// Table name
        table: String,
        /// Where rows are kept; conversion to memory copies the table
        #[arg(long, value_enum)]
        storage: tables::Storage,
    },
    /// Drops a table with all its rows
    Drop {
        /// Table name
        table: String,
        /// Do not fail if the table does not exist
        #[arg(long)]
        if_exists: bool,
    },
}

/// Prints a row. Exits with 3 if it does not exist
#[derive(Args, Debug)]
pub struct Get {
    #[command(flatten)]
    api: Api,
    /// Table name
    table: String,
    /// Primary key values, in key order
    #[arg(required = true)]
    key: Vec<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Inserts or replaces a row
#[derive(Args, Debug)]
pub struct Set {
    #[command(flatten)]
    api: Api,
    /// Table name
    table: String,
    /// Column values; omitted columns take their defaults
    #[arg(required = true, value_name = "COLUMN=VALUE")]
    columns: Vec<String>,
}

/// Deletes a row. Exits with 3 if it does not exist
#[derive(Args, Debug)]
pub struct Delete {
    #[command(flatten)]
    api: Api,
    /// Table name
    table: String,
    /// Primary key values, in key order
    #[arg(required = true)]
    key: Vec<String>,
}

/// Prints the rows of a table, in no particular order
#[derive(Args, Debug)]
pub struct Scan {
    #[command(flatten)]
    api: Api,
    /// Table name
    table: String,
    /// Maximum number of rows [default: all]
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
    /// Print JSON, one row per line
    #[arg(long)]
    json: bool,
}

/// Exit code where there is no such row.
const EXIT_NO_ROW: u8 = 3;

fn found(found: bool) -> ExitCode {
    if found {
        return ExitCode::SUCCESS;
    }
    eprintln!("no such row");
    ExitCode::from(EXIT_NO_ROW)
}

impl Api {
    /// Connects to the one that answers first.
    ///
    /// # Errors
    /// If none does.
    pub async fn connect(&self) -> Result<Client, Failure> {
        connect(&self.api, &self.login).await
    }

    /// Like [`Api::connect`], for any service.
    pub async fn channel(&self) -> Result<Channel, Failure> {
        channel(&self.api, &self.login, PATIENCE).await
    }
}

/// Connects to that of these API nodes which answers first.
///
/// # Errors
/// If none does, or the password cannot be read.
pub async fn connect(api_nodes: &[Address], login: &Login) -> Result<Client, Failure> {
    Ok(Client::new(channel(api_nodes, login, PATIENCE).await?).max_decoding_message_size(ANSWER_BYTES_MAX))
}

async fn channel(api_nodes: &[Address], login: &Login, patience: Duration) -> Result<Channel, Failure> {
    let mut channel = Channel::open(Peer::Api, api_nodes, patience).await?;
    if let Some(user) = &login.user {
        if !channel.keeps_secrets() {
            let text = "refusing to send a password to a remote host without TLS: specify --tls with a \
             directory that contains the cluster's ca.pem";
            return Err(Failure(text.into()));
        }
        let read = |file: &PathBuf| {
            let failed = |error| Failure(format!("--password-file {}: {error}", file.display()));
            std::fs::read_to_string(file).map_err(failed)
        };
        let text = login.password_file.as_ref().map(read).transpose()?.unwrap_or_default();
        channel = channel.with_login(user, text.lines().next().unwrap_or_default());
    }
    Ok(channel)
}

/// A table's definition, and the global time zone.
async fn describe(client: &mut Client, name: &str) -> Result<(TableDefinition, TimeZone), Failure> {
    let answer = client.describe_table(DescribeTableRequest { name: name.into() }).await?.into_inner();
    let missing = || Failure(format!("the API node returned no definition for table {name}"));
    let zone = match &*answer.time_zone {
        "" => TimeZone::default(),
        zone => TimeZone::parse(zone).ok_or_else(|| {
            Failure(format!(
                "the cluster's time zone {zone} is unknown here: use the cluster's release of twofold"
            ))
        })?,
    };
    Ok((answer.table.ok_or_else(missing)?, zone))
}

impl Table {
    /// Does it.
    ///
    /// # Errors
    /// If it cannot be done.
    pub async fn run(self) -> Result<ExitCode, Failure> {
        let mut client = match self.command {
            TableCommand::Alter { .. } => {
                Client::new(channel(&self.api.api, &self.api.login, REBUILD_PATIENCE).await?)
            }
            _ => self.api.connect().await?,
        };
        match self.command {
            TableCommand::List { json } => tables::list(&mut client, json).await,
            TableCommand::Show { table, json } => tables::show(&mut client, &table, json).await,
            TableCommand::Create { table, columns, key, if_not_exists, storage } => {
                tables::create(&mut client, table, &columns, key, if_not_exists, storage).await
            }
            TableCommand::Alter { table, storage } => tables::alter(&mut client, table, storage).await,
            TableCommand::Drop { table, if_exists } => tables::drop(&mut client, table, if_exists).await,
        }
        .map(|()| ExitCode::SUCCESS)
    }
}

impl Get {
    /// Does it.
    ///
    /// # Errors
    /// If it cannot be done.
    pub async fn run(self) -> Result<ExitCode, Failure> {
        rows::get(&mut self.api.connect().await?, &self.table, &self.key, self.json).await.map(found)
    }
}

impl Set {
    /// Does it.
    ///
    /// # Errors
    /// If it cannot be done.
    pub async fn run(self) -> Result<ExitCode, Failure> {
        rows::set(&mut self.api.connect().await?, &self.table, &self.columns)
            .await
            .map(|()| ExitCode::SUCCESS)
    }
}

impl Delete {
    /// Does it.
    ///
    /// # Errors
    /// If it cannot be done.
    pub async fn run(self) -> Result<ExitCode, Failure> {
        rows::delete(&mut self.api.connect().await?, &self.table, &self.key).await.map(found)
    }
}

impl Scan {
    /// Does it.
    ///
    /// # Errors
    /// If it cannot be done.
    pub async fn run(self) -> Result<ExitCode, Failure> {
        let Scan { api, table, limit, json } = self;
        // In a request, 0 means no limit.
        rows::scan(&mut api.connect().await?, table, limit.unwrap_or(0), json)
            .await
            .map(|()| ExitCode::SUCCESS)
    }
}
