//! `twofold redis`: moves data between a running Redis and the cluster. See `docs/operating/redis-migration.md`.

mod connection;
mod endpoint;
mod export;
mod import;
mod report;
mod stop;
mod stream;

use std::{
    hash::{BuildHasher, RandomState},
    time::UNIX_EPOCH,
};

use clap::{Args, Subcommand};

use crate::client::Failure;

/// Migrates data from a running Redis or Valkey server, or back to one.
#[derive(Args)]
pub struct Redis {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Import(import::Import),
    Cutover(import::Cutover),
    Export(export::Export),
}

impl Redis {
    /// Runs the command.
    pub fn run(self) -> Result<(), Failure> {
        match self.command {
            Command::Import(command) => Ok(command.run()?),
            Command::Cutover(command) => Ok(command.run()?),
            Command::Export(command) => crate::finish(async { Ok(command.run().await?) }),
        }
    }
}

/// Unix milliseconds.
fn now() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

/// 128 unpredictable bits as text.
fn nonce() -> String {
    let random = RandomState::new();
    format!("{:016x}{:016x}", random.hash_one(0), random.hash_one(1))
}

fn decimal(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}

/// The shortest text that reads back as this score.
fn score_text(score: f64) -> Vec<u8> {
    format!("{score:?}").into_bytes()
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
