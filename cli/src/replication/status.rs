//! Reports a cluster's role and links.

use serde_json::{Value, json};
use twofold_client_driver::handle::Handle;
use twofold_encryption::Keys;
use twofold_grpc::{replication::SourceSettings, show::aligned};
use twofold_proto::error::Error;
use twofold_proto::error::ErrorCode;
use twofold_stream::{
    host,
    replication::{Link, election, link},
};

use super::{source, utc};

struct LinkStatus {
    link: Link,
    settings: SourceSettings,
    has_tls: bool,
    position: Option<String>,
    /// The API node that runs it.
    node: Option<u64>,
    lag_ms: Option<u64>,
    /// The tables that a link from MySQL is copying again.
    stale_tables: Vec<String>,
}

impl LinkStatus {
    /// Adds what a link from MySQL keeps elsewhere. It has no settings until its copy is complete.
    async fn add_mysql(&mut self, host: &Handle, keys: &Keys) {
        self.position =
            twofold_mysql::inbound::link::position(host, &self.link.name).await.unwrap_or_default();
        self.stale_tables =
            twofold_mysql::inbound::link::stale_tables(host, &self.link.name).await.unwrap_or_default();
        match crate::mysql::stored(host, &self.link.name, keys).await {
            Ok(source) => {
                (self.has_tls, self.settings.addresses) = (source.requires_tls(), vec![source.to_string()]);
                self.settings.user = source.user;
            }
            Err(_) => self.settings.addresses.extend(self.position.as_ref().map(|_| "(encrypted)".into())),
        }
    }

    fn error(&self) -> Option<&str> {
        if self.settings.addresses.is_empty() && !self.link.is_from_mysql() {
            return Some("the link has no source; run `twofold replication change`");
        }
        Some(&*self.link.error).filter(|error| !error.is_empty())
    }

    fn state(&self) -> &'static str {
        match self.link.has_copied() {
            _ if self.link.is_paused => "paused",
            _ if self.error().is_some() => "failing",
            _ if !self.stale_tables.is_empty() => "copying",
            false if self.link.is_from_mysql() => "copying",
            _ if self.node.is_none() => "waiting",
            false => "copying",
            true => "streaming",
        }
    }

    fn to_json(&self) -> Value {
        let LinkStatus { link, settings, has_tls, position, node, lag_ms, stale_tables } = self;
        json!({
            "name": link.name,
            "mode": link.kind(),
            "state": self.state(),
            "source": settings.addresses,
            "source_site": (link.site != 0).then_some(link.site),
            "source_user": (!settings.user.is_empty()).then_some(&settings.user),
            "tls": has_tls,
            "api_node": node,
            "position": position,
            "source_time": lag_ms.map(|_| utc(link.source_time)),
            "lag_ms": lag_ms,
            "stale_tables": stale_tables,
            "conflicts": link.conflicts,
            "error": self.error(),
        })
    }

    fn cells(&self) -> [String; 7] {
        [
            self.link.name.clone(),
            self.link.kind().into(),
            self.state().into(),
            self.lag_ms.map_or("-".into(), |lag| format!("{:.1} s", lag as f64 / 1000.0)),
            self.link.conflicts.to_string(),
            self.node.map_or("-".into(), |node| node.to_string()),
            self.settings.addresses.join(","),
        ]
    }
}

pub async fn print(host: &Handle, keys: &Keys, as_json: bool) -> Result<(), Error> {
    let (catalog, holders) = (host::catalog(host).await?, election::holders(host).await?);
    let (all, now, mut links) = (link::list(host).await?, host.cluster_time(), Vec::new());
    for link in all {
        let lag_ms = link.lag_ms(now);
        let node = holders.get(&link.name).copied().filter(|_| !link.is_paused);
        if link.is_from_mysql() {
            let mut status = LinkStatus {
                settings: SourceSettings::default(),
                has_tls: false,
                position: None,
                link,
                node,
                lag_ms,
                stale_tables: Vec::new(),
            };
            status.add_mysql(host, keys).await;
            links.push(status);
            continue;
        }
        let settings = match source::stored(host, &link, keys).await {
            // Monitoring needs no key.
            Err(error) if error.code == ErrorCode::AccessDenied => {
                let mut settings = SourceSettings::default();
                settings.addresses.push("(encrypted)".into());
                settings
            }
            settings => settings?,
        };
        let (has_tls, position) = (settings.has_tls(), link.position.map(|position| position.to_string()));
        links.push(LinkStatus { settings, has_tls, position, link, node, lag_ms, stale_tables: Vec::new() });
    }
    let replication = &catalog.replication;
    let active = catalog
        .tables
        .iter()
        .filter(|table| replication.active.get(&table.id).is_some_and(|active| active.is_ready));
    let tables: Vec<&str> = active.map(|table| &*table.name).collect();
    let site = (replication.site != 0).then_some(replication.site);
    let (role, details) = match site {
        _ if replication.standby.is_some() => ("standby", " (read-only)".into()),
        Some(site) => ("active", format!(" (site {site})\nactive-active tables: {}", tables.join(", "))),
        None => ("primary", String::new()),
    };
    if as_json {
        let links: Vec<Value> = links.iter().map(LinkStatus::to_json).collect();
        println!("{:#}", json!({ "role": role, "site": site, "active_tables": tables, "links": links }));
    } else {
        println!("role: {role}{details}");
        print_links(&links);
    }
    Ok(())
}

fn print_links(links: &[LinkStatus]) {
    if links.is_empty() {
        return println!("no incoming links");
    }
    let mut rows =
        vec![["LINK", "MODE", "STATE", "LAG", "CONFLICTS", "API NODE", "SOURCE"].map(String::from)];
    rows.extend(links.iter().map(LinkStatus::cells));
    print!("{}", aligned(&rows));
    for status in links {
        if !status.stale_tables.is_empty() {
            println!("{}: copying again: {}", status.link.name, status.stale_tables.join(", "));
        }
        if let Some(error) = status.error() {
            println!("{}: {error}", status.link.name);
        }
    }
}
