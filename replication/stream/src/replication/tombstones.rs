//! Removes the stamps of deleted and expired rows, once no older write can arrive and every site has the deletion.

use twofold_cluster_client::request::{Answer, Operations, Options, Request};
use twofold_proto::{
    Durability,
    catalog::{
        replication::{stamp_columns, stamps_table},
        schema::Schema,
    },
    error::Error,
    ids::PartitionId,
    operation::{
        BodyRef, Operation, OperationKind, Projection,
        filter::{Comparison, FilterBuilder},
        result::ResultCode,
    },
    row::value::Value,
    time::ClusterTime,
};

use super::link::{self, Link};
use crate::{
    Event, feed,
    host::{self, Host, insist, unexpected},
    rows,
};

/// The links as they are on disk, and the set of all sites.
async fn durable_links(host: &impl Host) -> Result<(Vec<Link>, u16), Error> {
    let restart = host::topology(host).await?.view.restart;
    let links = link::list(host).await?;
    feed::head(host).await?;
    if host::topology(host).await?.view.restart != restart {
        return Err(host::restarted());
    }
    let own = host::catalog(host).await?.replication.site;
    let sites = links.iter().fold(1 << own, |sites, link| sites | 1 << (link.site % 16));
    Ok((links, sites))
}

/// This site's [`Event::Applied`].
pub(super) async fn applied(host: &impl Host) -> Result<Event, Error> {
    let (links, sites) = durable_links(host).await?;
    Ok(Event::Applied { sites, time: links.iter().map(|link| link.source_time).min().unwrap_or_default() })
}

/// Removes this site's obsolete tombstones, and returns their number. None is obsolete unless all sites are linked to each other.
///
/// # Errors
/// If the cluster stays unavailable.
pub async fn purge_tombstones(host: &impl Host) -> Result<u64, Error> {
    let ((links, sites), catalog) = (durable_links(host).await?, host::catalog(host).await?);
    let settled = |link: &Link| {
        if link.peer_sites == sites { link.source_time.min(link.peer_time) } else { ClusterTime(0) }
    };
    let everywhere = links.iter().map(settled).min().unwrap_or_default().min(host.time());
    let Some(horizon) = everywhere.0.checked_sub(catalog.replication.grace_ms) else { return Ok(0) };
    let mut purged = 0;
    for table in &catalog.tables {
        if let Some(active) = catalog.replication.active.get(&table.id) {
            purged += purge_table(host, &rows::schema(stamps_table(table, active.stamps))?, horizon).await?;
        }
    }
    Ok(purged)
}

async fn purge_table(host: &impl Host, stamps: &Schema, horizon: u64) -> Result<u64, Error> {
    let (mut is_obsolete, mut program, mut purged) = (FilterBuilder::new(), Vec::new(), 0);
    is_obsolete.compare(stamp_columns(stamps).1, Comparison::Less, &Value::UInt(horizon));
    BodyRef { conditions: is_obsolete.filter(), before: Projection::All, ..BodyRef::default() }
        .encode(&mut program);
    for partition in (0..host::topology(host).await?.config.partitions).map(PartitionId) {
        let mut next = Some(0);
        while let Some(cursor) = next {
            let (table, program) = (stamps.id, program.clone());
            let step = Request::ScanStep {
                table,
                schema_version: 1,
                partition,
                cursor,
                rows: 0,
                program,
                deadline: None,
            };
            let Answer::Scan { cursor, rows: found } = insist(host, step).await? else {
                return Err(unexpected());
            };
            next = cursor;
            let mut deletes = Vec::new();
            for at in 0..found.len() {
                let key = rows::result(&found, at)?.head.key.ok_or_else(unexpected)?;
                let mut delete = Operation::new(OperationKind::Delete, stamps, key.to_vec())?;
                delete.conditions = is_obsolete.clone();
                deletes.push(delete);
            }
            if deletes.is_empty() {
                continue;
            }
            // A later sweep deletes the tombstones that a restart brings back.
            let options = Options { durability: Some(Durability::Memory), ..Options::default() };
            let request = Request::Independent { operations: Operations::encode(deletes), options };
            let Answer::Operations(results) = insist(host, request).await? else { return Err(unexpected()) };
            let is_deleted = |at: &usize| {
                rows::result(&results, *at).is_ok_and(|result| result.head.code == ResultCode::Ok)
            };
            purged += (0..results.len()).filter(is_deleted).count() as u64;
        }
    }
    Ok(purged)
}
