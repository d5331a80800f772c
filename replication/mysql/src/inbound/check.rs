//! Finds what would stop a move, without changing either side.

mod definitions;
mod server;
mod values;

use std::fmt::Display;

use twofold_binlog::{
    object::{Kind, Object},
    read::Scope,
};
use twofold_client_driver::handle::Handle;
use twofold_stream::host;

pub(super) use self::definitions::definers;
use super::{
    Console,
    globals::Changes,
    inventory::{self, SourceTable},
    link::State,
    objects::{self, Definition},
    source::{Settings, Source},
};
use crate::{Error, Result};

/// The share of `data_memory` that rows should leave free is a fifth.
const MEMORY_MARGIN: f64 = 1.25;

/// How much a finding matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// It is only information.
    Note,
    /// The move can go on, but the user should look at it.
    Warning,
    /// The move would fail.
    Problem,
}

/// The results of the checks.
#[derive(Default, Debug)]
pub struct Findings(pub Vec<(Level, String)>);

impl Findings {
    pub(super) fn add(&mut self, level: Level, text: impl Into<String>) {
        self.0.push((level, text.into()));
    }

    /// Adds something that the cluster would lack, and that the application may depend on.
    pub(super) fn add_unsupported(&mut self, subject: &Subject<'_>, text: impl Display) {
        match subject.exceptions.skips_unsupported {
            true => self.add(Level::Warning, text.to_string()),
            false => self.add(Level::Problem, format!("{text}; to go on anyway, specify --skip-unsupported")),
        }
    }

    /// Prints the warnings. If there are problems, it fails with them and with their `outcome`.
    pub(super) fn report(self, console: &dyn Console, outcome: &str) -> Result<()> {
        let of = |wanted| self.0.iter().filter(move |(level, _)| *level == wanted).map(|(_, text)| &**text);
        of(Level::Warning).for_each(|text| console.warn(text));
        match &of(Level::Problem).collect::<Vec<_>>()[..] {
            [] => Ok(()),
            problems => Err(Error::new(format!("{outcome}:\n  {}", problems.join("\n  ")))),
        }
    }
}

/// What the user allows to differ from the source.
#[derive(Clone, Copy)]
pub struct Exceptions {
    /// The cluster's global variables stay as they are.
    pub keeps_globals: bool,
    /// Definitions and settings that cannot be carried over only cause warnings.
    pub skips_unsupported: bool,
}

/// What is to be moved.
pub(super) struct Subject<'a> {
    pub scope: &'a Scope,
    pub databases: &'a [String],
    pub follows: bool,
    pub exceptions: Exceptions,
}

/// Runs all checks. This reads every row at the source.
pub async fn check(
    console: &dyn Console,
    settings: &Settings,
    scope: &Scope,
    follows: bool,
    exceptions: Exceptions,
) -> Result<Findings> {
    let (handle, mut source) = (console.handle(), Source::open(settings).await?);
    let databases = inventory::databases(&mut source, scope).await?;
    let tables = inventory::tables(&mut source, &databases).await?;
    let definitions = objects::of_source(&mut source, &databases, |_| true).await?;
    let subject = Subject { scope, databases: &databases, follows, exceptions };
    let mut findings = Findings::default();
    let tls = if source.has_tls { "with TLS" } else { "without TLS" };
    findings.add(Level::Note, format!("the source is version {}, connected {tls}", source.version));
    self::settings(console, &mut source, &subject, None, &mut findings).await?;
    let schemas = self::objects(handle, source.is_mariadb, &subject, &tables, &definitions, &mut findings);
    definers(console, &mut source, &definitions, false, &mut findings).await?;

    let (mut rows, mut bytes) = (0, 0);
    for (at, table) in tables.iter().enumerate() {
        console.progress("reading tables", at as u64, tables.len() as u64);
        let size =
            values::check(&mut source, table, schemas.get(&table.name.catalog()), &mut findings).await?;
        (rows, bytes) = (rows + size.rows, bytes + size.bytes);
    }
    findings.add(
        Level::Note,
        format!("databases: {}; tables: {}; rows: {rows}", databases.join(", "), tables.len()),
    );
    let config = host::topology(handle).await?.config;
    let needed = (bytes as f64 * MEMORY_MARGIN) as u64 / config.groups().max(1) as u64;
    let [needed_mib, present_mib] = [needed, config.data_memory].map(|bytes| bytes.div_ceil(1 << 20));
    let text = format!(
        "each data node needs about {needed_mib} MiB for these rows, and data_memory is {present_mib} MiB"
    );
    match needed > config.data_memory {
        true => findings.add(Level::Problem, text + "; raise it, add node groups, or leave out databases"),
        false => findings.add(Level::Note, text),
    }
    Ok(findings)
}

/// Checks the settings and privileges of both sides. `link` names a link whose unfinished copy is to be replaced.
/// Returns the global variables that the cluster must get.
pub(super) async fn settings(
    console: &dyn Console,
    source: &mut Source,
    subject: &Subject<'_>,
    link: Option<&str>,
    findings: &mut Findings,
) -> Result<Changes> {
    if let Scope::Named(names) = subject.scope {
        for name in names.iter().filter(|name| !subject.databases.contains(name)) {
            findings.add(
                Level::Problem,
                format!("the source has no database `{name}`, or the user has no privilege on it"),
            );
        }
    } else if subject.databases.is_empty() {
        findings.add(Level::Problem, "the source has no database on which the user has a privilege");
    }
    server::check(source, subject, findings).await?;
    check_target(console.handle(), subject, link, findings).await?;
    if !console.handle().tables().newest().sql_settings().has_mysql_rules() {
        let text =
            "locking and JSON text would differ from the source's; run `twofold upgrade finalize` first";
        findings.add(Level::Problem, text);
    }
    Changes::find(console, source, subject, findings).await
}

/// Checks the source's tables and other objects, without reading their rows.
pub(super) fn objects(
    handle: &Handle,
    is_mariadb: bool,
    subject: &Subject<'_>,
    tables: &[SourceTable],
    definitions: &[Definition],
    findings: &mut Findings,
) -> definitions::Schemas {
    for SourceTable { name, engine, .. } in tables.iter().filter(|table| table.engine != "InnoDB") {
        findings.add(
            Level::Note,
            format!("table `{name}` uses {engine}, so its writers wait while it is copied"),
        );
        let own = definitions.iter().filter(|definition| definition.object == Object::table(name));
        if own.flat_map(|definition| definition.words(is_mariadb)).any(|word| word.is("FULLTEXT")) {
            let text =
                format!("table `{name}` has the full-text rules of {engine}, and Twofold those of InnoDB");
            findings.add_unsupported(subject, text);
        }
    }
    for event in definitions.iter().filter(|definition| definition.object.kind == Kind::Event) {
        let text = format!(
            "{} is copied with the time zone {}, and is disabled until the cutover",
            event.object, event.time_zone
        );
        findings.add(Level::Note, text);
    }
    definitions::check(definitions, handle.tables().newest(), is_mariadb, subject, findings)
}

async fn check_target(
    handle: &Handle,
    subject: &Subject<'_>,
    link: Option<&str>,
    findings: &mut Findings,
) -> Result<()> {
    let (catalog, links) = (host::catalog(handle).await?, State::list(handle).await?);
    if catalog.replication.standby.is_some() || handle.tables().newest().sql_settings().is_read_only {
        findings.add(Level::Problem, "this cluster is read-only");
    }
    let tables =
        catalog.tables.iter().map(|table| &table.name).chain(catalog.views.iter().map(|view| &view.name));
    let of_programs = catalog.programs.iter().map(|program| &*program.database);
    let used: std::collections::BTreeSet<&str> = tables
        .map(|name| twofold_proto::catalog::constraint::split_name(name).0)
        .chain(of_programs)
        .collect();
    for name in subject.databases {
        match links.iter().find(|(_, state)| state.origin.databases.contains(name)) {
            Some((owner, state)) if state.position.is_none() && link.is_none_or(|link| link == owner) => {}
            Some((owner, _)) => {
                findings.add(Level::Problem, format!("database `{name}` belongs to link `{owner}` already"))
            }
            None if used.contains(&**name) => {
                findings.add(
                    Level::Problem,
                    format!("database `{name}` is not empty here; drop it, or leave it out with --database"),
                );
            }
            None => {}
        }
    }
    Ok(())
}
