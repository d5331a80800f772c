//! `twofold probe`: a health check for callers that cannot present a client certificate themselves, such as a kubelet.

use std::time::Duration;

use twofold_proto::config::Address;
use twofold_runtime::scrape;

use crate::{client::Failure, connect};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Requests /health from one API or management node; exits with 0 if it is ready, and with 1 otherwise.
#[derive(clap::Args)]
pub struct Probe {
    /// An API node's host and `metrics_port`, or a management node's host and `web_port`.
    #[arg(value_name = "HOST:PORT", value_parser = address)]
    address: Address,
}

fn address(text: &str) -> Result<Address, String> {
    Some(Address::parse(text, 0)?)
        .filter(|address| address.port != 0)
        .ok_or_else(|| "a port is required".into())
}

impl Probe {
    pub async fn run(self) -> Result<(), Failure> {
        let health = scrape::get(&self.address, &connect::credentials(), "/health", TIMEOUT).await;
        health.map_err(|error| Failure(format!("{} is not ready: {error}", self.address)))?;
        println!("{} is ready", self.address);
        Ok(())
    }
}
