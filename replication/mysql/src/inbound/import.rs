//! Copies databases, and leaves a link that follows them.

use std::time::Instant;

use twofold_binlog::{object::Kind, read::Scope};
use twofold_sql_accounts::name::quoted;
use twofold_stream::replication::link as links;

use super::{
    Console, accounts,
    check::{self, Exceptions, Findings, Subject},
    copy::copy,
    inventory,
    link::{self, Origin, State},
    objects,
    snapshot::Snapshots,
    source::{Settings, Source},
    writer,
};
use crate::{Error, Result};

const REFUSED: &str = "nothing was imported";

/// The options of `twofold mysql import`.
pub struct Import<'a> {
    /// The link's name.
    pub name: &'a str,
    /// The source.
    pub settings: &'a Settings,
    /// The databases.
    pub scope: Scope,
    /// To follow the source afterwards: the settings as they are to be stored.
    pub follow: Option<Vec<u8>>,
    /// Whether to copy accounts.
    pub has_accounts: bool,
    /// What may differ from the source.
    pub exceptions: Exceptions,
    /// The number of connections on each side.
    pub jobs: usize,
}

impl Import<'_> {
    /// Runs the import. After a failure the databases stay read-only, and it can be run again.
    pub async fn run(self, console: &dyn Console) -> Result<()> {
        let (handle, start, follows) = (console.handle(), Instant::now(), self.follow.is_some());

        let abandoned = self.abandoned(console).await?;
        let (mut source, mut findings) = (Source::open(self.settings).await?, Findings::default());
        let databases = inventory::databases(&mut source, &self.scope).await?;
        let subject =
            Subject { scope: &self.scope, databases: &databases, follows, exceptions: self.exceptions };
        let globals = check::settings(console, &mut source, &subject, Some(self.name), &mut findings).await?;
        std::mem::take(&mut findings).report(console, REFUSED)?;
        if self.has_accounts {
            let listed = accounts::list(&mut source).await;
            listed.map_err(|error| error.within(format_args!("{REFUSED}: cannot read the accounts")))?;
        }

        let mut snapshots =
            Snapshots::open(console, self.settings, &self.scope, self.jobs, follows, |_| true).await?;
        if inventory::databases(&mut source, &self.scope).await? != databases {
            return Err(Error::new(
                "a database was just created or dropped at the source; run the import again",
            ));
        }
        let tables = inventory::tables(&mut source, &databases).await?;
        let definitions = objects::of_source(&mut source, &databases, |_| true).await?;
        check::objects(handle, source.is_mariadb, &subject, &tables, &definitions, &mut findings);
        check::definers(console, &mut source, &definitions, self.has_accounts, &mut findings).await?;
        std::mem::take(&mut findings).report(console, REFUSED)?;

        let mut session = writer(console).await?;
        for name in abandoned.databases.iter().chain(&databases) {
            session.execute(format!("DROP DATABASE IF EXISTS {}", quoted(name))).await?;
        }
        let mut origin = Origin::new(self.scope == Scope::All, databases.iter().cloned().collect());
        origin.identify(&mut source).await?;
        origin.accounts = abandoned.accounts.filter(|_| self.has_accounts);
        link::create(handle, self.name, &origin).await?;
        let (rows, omitted) =
            copy(console, &mut *session, &mut snapshots, &definitions, &tables, None).await?;
        omitted.iter().for_each(|text| findings.add_unsupported(&subject, text));
        findings.report(console, "the import is incomplete")?;
        let seconds = start.elapsed().as_secs_f64();
        console.note(&format!(
            "copied {rows} rows in {} tables of {} in {seconds:.1} s",
            tables.len(),
            databases.join(", ")
        ));
        if definitions.iter().any(|definition| definition.object.kind == Kind::Event) {
            console.note(match follows {
                true => "the events are disabled until the cutover",
                false => "the events are disabled; enable them with ALTER EVENT once the source no longer runs them",
            });
        }
        globals.apply(console).await?;
        if self.has_accounts {
            let copied = accounts::follow(console, &mut source, Some(self.name), &mut origin).await;
            let count =
                copied.map_err(|error| error.within("the import is incomplete: cannot copy the accounts"))?;
            console.note(&format!("copied {count} accounts"));
        }
        match snapshots.position.take().zip(self.follow) {
            Some((position, settings)) => {
                if !snapshots.blocks_schema_changes {
                    origin.unblocked_until = Some(source.position().await?.encode());
                    link::set_origin(handle, self.name, &origin).await?;
                }
                link::start(handle, self.name, &position, settings).await?;
                console.note(&format!(
                    "link `{}` follows the source from {position}; the databases are read-only until `twofold mysql cutover`",
                    self.name
                ));
                Ok(())
            }
            None => link::remove(handle, self.name).await.map(drop),
        }
    }

    /// The databases and accounts that an interrupted import under this name has left.
    async fn abandoned(&self, console: &dyn Console) -> Result<Origin> {
        let (handle, name) = (console.handle(), self.name);
        let is_other =
            links::list(handle).await?.iter().any(|link| link.name == name && !link.is_from_mysql());
        let has_settings = twofold_stream::replication::sources::list(handle).await?.contains_key(name);
        match State::list(handle).await?.into_iter().find(|(own, _)| own == name) {
            _ if is_other => Err(Error::new(format!(
                "this cluster has a link `{name}` already; choose another with --name"
            ))),
            Some((_, state)) if state.position.is_some() && has_settings => Err(Error::new(format!(
                "link `{name}` follows a source already; choose another with --name, or run `twofold replication remove {name}`"
            ))),
            Some((_, state)) => {
                link::create(handle, name, &state.origin).await?;
                Ok(state.origin)
            }
            None => Ok(Origin::new(false, Default::default())),
        }
    }
}
