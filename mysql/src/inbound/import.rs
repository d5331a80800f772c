//! Copies databases, and leaves a link that follows them.

use std::time::Instant;

use twofold_sql::parse::text::quoted;
use twofold_stream::replication::link as links;

use super::{
    Console, Scope, Session, accounts,
    check::{self, Findings, Level, Subject},
    copy::copy,
    inventory::{self, Definition},
    link::{self, Origin, State},
    snapshot::Snapshots,
    source::{Settings, Source},
    writer,
};
use crate::{Error, Result};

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
    /// The number of connections on each side.
    pub jobs: usize,
}

impl Import<'_> {
    /// Runs the import. After a failure the databases stay read-only, and it can be run again.
    pub async fn run(self, console: &dyn Console) -> Result<()> {
        let (handle, start, follows) = (console.handle(), Instant::now(), self.follow.is_some());
        crate::check_version(handle, "moving in from MySQL")?;
        let abandoned = self.abandoned_databases(console).await?;
        let (mut source, mut findings) = (Source::open(self.settings).await?, Findings::default());
        let databases = inventory::databases(&mut source, &self.scope).await?;
        let subject = Subject { scope: &self.scope, databases: &databases, follows };
        check::settings(handle, &mut source, &subject, Some(self.name), &mut findings).await?;
        report(console, std::mem::take(&mut findings))?;

        let Snapshots { readers, position, blocker: _blocker } =
            Snapshots::open(console, self.settings, &self.scope, self.jobs, follows).await?;
        if inventory::databases(&mut source, &self.scope).await? != databases {
            return Err(Error::new(
                "a database was just created or dropped at the source; run the import again",
            ));
        }
        let tables = inventory::tables(&mut source, &databases).await?;
        let definitions = inventory::definitions(&mut source, &databases).await?;
        check::objects(handle, &tables, &definitions, &mut findings);
        report(console, findings)?;

        let mut session = writer(console).await?;
        for name in abandoned.iter().chain(&databases) {
            session.execute(format!("DROP DATABASE IF EXISTS {}", quoted(name))).await?;
        }
        let (is_whole_server, server) = (self.scope == Scope::All, source.identity().await?);
        link::create(
            handle,
            self.name,
            &Origin { is_whole_server, databases: databases.iter().cloned().collect(), server },
        )
        .await?;
        create(console, &mut *session, &definitions).await?;
        // Its catalog is as new as the session's after this.
        twofold_stream::host::patch(handle, |_| Ok(())).await?;
        let rows = copy(console, readers, &tables).await?;
        let seconds = start.elapsed().as_secs_f64();
        console.note(&format!(
            "copied {rows} rows in {} tables of {} in {seconds:.1} s",
            tables.len(),
            databases.join(", ")
        ));
        if self.has_accounts {
            let count = accounts::copy(console, &mut source, &mut *writer(console).await?).await;
            match count {
                Ok(count) => console.note(&format!("copied {count} accounts")),
                Err(error) => console.warn(&format!("cannot copy the accounts: {error}")),
            }
        }
        match position.zip(self.follow) {
            Some((position, settings)) => {
                link::start(handle, self.name, &position, settings).await?;
                console.note(&format!(
                    "link `{}` follows the source from {position}; the databases are read-only until `twofold mysql cutover`",
                    self.name
                ));
                Ok(())
            }
            None => link::remove(handle, self.name).await,
        }
    }

    /// The databases that an interrupted import under this name has left.
    async fn abandoned_databases(&self, console: &dyn Console) -> Result<Vec<String>> {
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
                Ok(state.origin.databases.into_iter().collect())
            }
            None => Ok(Vec::new()),
        }
    }
}

fn report(console: &dyn Console, findings: Findings) -> Result<()> {
    let of = |wanted| findings.0.iter().filter(move |(level, _)| *level == wanted).map(|(_, text)| &**text);
    of(Level::Warning).for_each(|text| console.warn(text));
    match &of(Level::Problem).collect::<Vec<_>>()[..] {
        [] => Ok(()),
        problems => Err(Error::new(format!("nothing was imported:\n  {}", problems.join("\n  ")))),
    }
}

async fn create(
    console: &dyn Console,
    session: &mut (dyn Session + 'static),
    definitions: &[Definition],
) -> Result<()> {
    let (mut left, mut done) = (definitions.iter().collect::<Vec<_>>(), 0);
    // A view can precede the views that it reads.
    loop {
        let mut failed = Vec::new();
        for &definition in &left {
            match create_one(session, definition).await {
                Ok(()) => done += 1,
                Err(error) if definition.kind == "VIEW" && !error.is_temporary => {
                    failed.push((definition, error))
                }
                Err(error) => {
                    return Err(error.within(format_args!("cannot create {}", definition.describe())));
                }
            }
            console.progress("creating definitions", done, definitions.len() as u64);
        }
        if failed.len() == left.len() {
            for (definition, error) in failed {
                console.warn(&format!("{} was not copied: {error}", definition.describe()));
            }
            return Ok(());
        }
        left = failed.into_iter().map(|(definition, _)| definition).collect();
    }
}

async fn create_one(session: &mut (dyn Session + 'static), definition: &Definition) -> Result<()> {
    if definition.kind != "DATABASE" {
        session.execute(format!("USE {}", quoted(&definition.name.database))).await?;
    }
    session.execute(definition.settings()).await?;
    session.execute(definition.statement.clone()?).await.map(drop)
}
