//! Decides which tables a running link copies again. This is the remedy for every change that it cannot reproduce.

use std::collections::BTreeSet;

use twofold_binlog::{
    object::{Kind, Object},
    read::Scope,
};
use twofold_client_driver::handle::Handle;
use twofold_cluster_client::tables::Tables;
use twofold_sql_accounts::name::TableName;
use twofold_stream::{host, replication::link as links};

use super::{
    Console,
    canonical::Draft,
    inventory::{self, Listed},
    link::{self, State},
    marks::{self, Mark},
    objects::{self, Definition},
    source::{Settings, Source},
};
use crate::{Error, Result};

/// The source's definitions of these tables and views, and of the tables' triggers. Fails if a link could not copy or follow one.
pub(super) async fn definitions(
    handle: &Handle,
    source: &mut Source,
    scope: &Scope,
    names: &BTreeSet<TableName>,
) -> Result<Vec<Definition>> {
    let is_wanted = |Listed { object, table }: &Listed| match table {
        Some(table) => names.contains(table),
        None => object.kind.is_relation() && names.contains(&object.name),
    };
    let databases = objects::databases_of(&names.iter().map(Object::table).collect::<Vec<_>>());
    let definitions = objects::of_source(source, &databases, is_wanted).await?;
    let mut draft = Draft::new(handle.tables().newest());
    // Views can depend on functions, which a draft lacks.
    for definition in definitions.iter().filter(|definition| definition.object.kind != Kind::View) {
        let object = &definition.object;
        let canonical = draft
            .add(definition)
            .map_err(|problem| Error::new(format!("{object} does not load: {problem}")))?;
        if let Some(obstacle) = canonical.obstacle(definition, scope, source.is_mariadb) {
            return Err(Error::new(format!("{object} cannot be followed: {obstacle}")));
        }
    }
    Ok(definitions)
}

/// The tables with a foreign key to one of these.
pub(super) fn children(tables: &Tables, parents: &BTreeSet<TableName>) -> BTreeSet<TableName> {
    let has_parent = |parent: &str| parents.contains(&TableName::from_catalog(parent));
    let found = tables
        .schemas()
        .filter(|table| table.constraints().declared.foreign_keys.iter().any(|key| has_parent(&key.parent)));
    found.filter(|table| table.is_link_target()).map(|table| TableName::from_catalog(&table.name)).collect()
}

/// Adds the tables that the link cannot follow while these are missing: those that their changes cascade to, and those whose own
/// cascades run with all their foreign keys checked.
pub(super) fn with_dependents(tables: &Tables, mut names: BTreeSet<TableName>) -> BTreeSet<TableName> {
    loop {
        let depends = |child: &TableName| {
            let Ok(constraints) = tables.table(&child.catalog()).map(|table| table.constraints()) else {
                return false;
            };
            let from_missing = constraints
                .declared
                .foreign_keys
                .iter()
                .filter(|key| names.contains(&TableName::from_catalog(&key.parent)));
            let mut keys = from_missing.chain(constraints.from_children.iter().map(|relation| &relation.key));
            keys.any(|key| key.on_delete.writes() || key.on_update.writes())
        };
        let new: Vec<TableName> = children(tables, &names)
            .into_iter()
            .filter(|child| !names.contains(child) && depends(child))
            .collect();
        if new.is_empty() {
            return names;
        }
        names.extend(new);
    }
}

/// `twofold mysql recopy`. Makes a link copy these tables or views again, and waits for that. Names are `DATABASE.TABLE`.
pub async fn recopy(console: &dyn Console, name: &str, settings: &Settings, wanted: &[String]) -> Result<()> {
    let handle = console.handle();
    let (link, State { origin, position, .. }) =
        (link::find(handle, name).await?, State::read(handle, name).await?);
    let position = position.ok_or_else(|| Error::new(format!("link `{name}` has not finished its copy")))?;
    // Further tables would be dropped, and then wait for the one that fails.
    if !link.error.is_empty() && !link::stale_tables(handle, name).await?.is_empty() {
        return Err(Error::new(format!("link `{name}` is failing: {}", link.error)));
    }
    let (mut source, scope) = (Source::open(settings).await?, origin.scope());
    origin.check_server(&mut source, &position).await?;
    host::patch(handle, |_| Ok(())).await?;
    let (databases, tables) = (inventory::databases(&mut source, &scope).await?, handle.tables().newest());
    let own = tables.names().chain(tables.views().map(|view| &*view.name)).map(TableName::from_catalog);
    let own = own.filter(|table| origin.databases.contains(&table.database));
    let known: Vec<TableName> = inventory::tables_and_views(&mut source, &databases)
        .await?
        .into_iter()
        .map(|object| object.name)
        .chain(own)
        .collect();
    let find = |wanted: &String| {
        let found =
            known.iter().find(|table| format!("{}.{}", table.database, table.table) == *wanted).cloned();
        found.ok_or_else(|| {
            Error::new(format!("link `{name}` has no table `{wanted}` on either side; write DATABASE.TABLE"))
        })
    };
    let names = with_dependents(&tables, wanted.iter().map(find).collect::<Result<_>>()?);
    definitions(handle, &mut source, &scope, &names).await?;
    marks::add(handle, name, &names.iter().cloned().map(Mark::Stale).collect::<Vec<_>>()).await?;
    // This makes the applier start again, without a pause.
    links::set_paused(handle, name, true).await?;
    links::set_error(handle, name, "").await?;
    links::set_paused(handle, name, link.is_paused).await?;
    let list = names.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if link.is_paused {
        console.note(&format!("link `{name}` will copy {list} when it is resumed"));
        return Ok(());
    }
    link::await_settled(handle, name, &position, async || Ok(())).await?;
    console.note(&format!("copied {list}"));
    Ok(())
}
