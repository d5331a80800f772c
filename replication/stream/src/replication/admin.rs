//! Changes of a cluster's role in replication. Each can be repeated after an interruption.

use std::time::Duration;

use twofold_proto::{
    catalog::{
        Table,
        replication::{ActiveTable, SITES_MAX, STANDBY_OWNER},
        sql_profile::SqlSettings,
    },
    error::{Error, ErrorCode},
    ids::TableId,
    message::Catalog,
    operation::{Operation, range_lock::LockedRange},
    placement::KeyHash,
};

use super::{
    link::{self, Mode, NAME_MAX},
    refusal,
};
use crate::{
    copy::has_rows,
    host::{self, Host, patch},
    mirror, rows,
};

/// The usual [`Replication::grace_ms`](twofold_proto::catalog::replication::Replication::grace_ms).
pub const GRACE: Duration = Duration::from_secs(3600);

/// Checks the name of a new link.
///
/// # Errors
/// If it is invalid.
pub fn check_name(name: &str) -> Result<(), Error> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !(1..=NAME_MAX as usize).contains(&name.len()) || !name.chars().all(is_allowed) {
        return Err(refusal(format!(
            "a link's name must have 1 to {NAME_MAX} letters, digits, '-', '_' or '.'"
        )));
    }
    Ok(())
}

/// Adds a link. A standby becomes read-only at once. It must have no data, unless `overwrite` allows the copy to replace it.
///
/// # Errors
/// If the name is invalid or taken, or the mode does not fit the cluster's role.
pub async fn add_link(host: &impl Host, name: &str, mode: Mode, overwrite: bool) -> Result<(), Error> {
    check_name(name)?;
    let (catalog, links) = (host::initialized_catalog(host).await?, link::list(host).await?);
    if let Some(other) =
        links.iter().find(|other| other.name == name || mode == Mode::Standby || other.mode == Mode::Standby)
    {
        return Err(refusal(format!("this cluster already has the {} link `{}`", other.kind(), other.name)));
    }
    match mode {
        Mode::Active if catalog.replication.site == 0 => {
            return Err(refusal(
                "this cluster has no active-active tables; run `twofold replication enable` first",
            ));
        }
        Mode::Active => {}
        Mode::Standby => {
            if !overwrite {
                check_empty(host, &catalog).await?;
            }
            patch(host, |catalog| {
                if !catalog.replication.active.is_empty() {
                    return Err(refusal("a cluster with active-active tables cannot be a standby"));
                }
                catalog.replication.standby = Some(Default::default());
                Ok(())
            })
            .await?;
        }
    }
    link::insert(host, name, mode).await
}

async fn check_empty(host: &impl Host, catalog: &Catalog) -> Result<(), Error> {
    let lost = |name: &str| {
        Err(Error::new(ErrorCode::TableExists, format!("becoming a standby would discard `{name}`")))
    };
    // The name of a user's table explains more than that of a system table.
    let (system, own): (Vec<_>, Vec<_>) =
        catalog.tables.iter().partition(|table| mirror::is_built_in(&table.name));
    for table in own.into_iter().chain(system) {
        let is_kept = table.purpose().is_cluster_local() || table.purpose().is_hidden();
        if !is_kept && (!mirror::is_built_in(&table.name) || has_rows(host, [table.id].into()).await?) {
            return lost(&table.name);
        }
    }
    let mut others = catalog
        .views
        .iter()
        .map(|view| &view.name)
        .chain(catalog.programs.iter().map(|program| &program.name));
    others.next().map_or(Ok(()), |name| lost(name))
}

/// Removes a link. A standby stays read-only.
///
/// # Errors
/// If the link does not exist.
pub async fn remove_link(host: &impl Host, name: &str) -> Result<(), Error> {
    link::find(host, name).await?;
    link::delete(host, name).await
}

/// Makes a standby writable, with the transactions that it has applied. An unfinished copy is discarded. It also clears `read_only`,
/// which a cluster still has from the failover in which it was the source.
///
/// # Errors
/// If the cluster is not a standby.
pub async fn promote(host: &impl Host) -> Result<(), Error> {
    let before = host::catalog(host).await?;
    if before.replication.standby.is_none() {
        return Err(refusal("this cluster is not a standby"));
    }
    for link in link::list(host).await? {
        link::delete(host, &link.name).await?;
    }
    let after = patch(host, |catalog| {
        mirror::remove_tables(catalog, |_, table| table.purpose().owner() == Some(STANDBY_OWNER));
        catalog.replication.standby = None;
        let settings = SqlSettings::of(catalog);
        if settings.is_read_only {
            SqlSettings { is_read_only: false, ..settings }.store(catalog);
        }
        Ok(())
    })
    .await?;
    mirror::discard_counters(host, &before, &after).await;
    Ok(())
}

fn table<'c>(catalog: &'c Catalog, name: &str) -> Result<&'c Table, Error> {
    catalog
        .table(name)
        .ok_or_else(|| Error::new(ErrorCode::NoSuchTable, format!("there is no table `{name}`")))
}

/// Makes the tables with these catalog names active-active, and gives the cluster its site number.
///
/// # Errors
/// Names every table that cannot converge. Nothing is changed then.
pub async fn enable(host: &impl Host, site: u8, names: &[String], grace: Duration) -> Result<(), Error> {
    if !(1..=SITES_MAX).contains(&site) {
        return Err(refusal(format!("the site number must be 1 to {SITES_MAX}, not {site}")));
    }
    let stamped = patch(host, |catalog| {
        if catalog.replication.standby.is_some() {
            return Err(refusal("a standby cannot have active-active tables"));
        }
        if ![0, site].contains(&catalog.replication.site) {
            return Err(refusal(format!(
                "this cluster already has the site number {}",
                catalog.replication.site
            )));
        }
        let mut obstacles = Vec::new();
        for name in names {
            let (id, obstacle) =
                table(catalog, name).map(|table| (table.id, catalog.obstacle_to_convergence(table)))?;
            obstacles.extend(
                obstacle.map(|obstacle| format!("table `{name}` cannot converge because {obstacle}")),
            );
            catalog
                .replication
                .active
                .entry(id)
                .or_insert(ActiveTable { stamps: TableId(catalog.next_table), is_ready: false });
            catalog.next_table += 1;
        }
        (catalog.replication.site, catalog.replication.grace_ms) = (site, grace.as_millis() as u64);
        if obstacles.is_empty() { Ok(()) } else { Err(refusal(obstacles.join("; "))) }
    })
    .await?;
    let mut drained = Vec::new();
    for name in names {
        // The lock waits for the transactions that have written without stamps.
        let (schema, all) =
            (rows::schema(table(&stamped, name)?.clone())?, LockedRange { everywhere: true, of_index: None });
        rows::transact(host, &[Operation::lock_range(&schema, KeyHash::of(name.as_bytes()), &all)]).await?;
        drained.push(schema.id);
    }
    if drained.iter().any(|id| stamped.replication.active.get(id).is_some_and(|active| !active.is_ready)) {
        // The links may have delivered a table's rows before it was dropped or disabled here.
        for link in link::list(host).await? {
            link::close_gap(host, &link.name).await?;
        }
    }
    // Their epochs must precede the one in which the tables are copied.
    crate::feed::head(host).await?;
    patch(host, |catalog| {
        catalog
            .replication
            .active
            .iter_mut()
            .for_each(|(id, active)| active.is_ready |= drained.contains(id));
        Ok(())
    })
    .await
    .map(drop)
}

/// Makes active-active tables ordinary again, and discards their stamps. A cluster without such tables or links loses its site number.
///
/// # Errors
/// If a table does not exist.
pub async fn disable(host: &impl Host, names: &[String]) -> Result<(), Error> {
    let has_links = !link::list(host).await?.is_empty();
    patch(host, |catalog| {
        for name in names {
            let id = table(catalog, name)?.id;
            catalog.replication.active.remove(&id);
        }
        if catalog.replication.active.is_empty() && !has_links {
            catalog.replication.site = 0;
        }
        Ok(())
    })
    .await
    .map(drop)
}
