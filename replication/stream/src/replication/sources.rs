//! The table of the links' connection settings. It holds secrets, so no frontend exposes it.

use std::collections::BTreeMap;

use twofold_cluster_client::tables::SOURCES_TABLE;
use twofold_proto::{
    catalog::{Column, Index, Table, schema::ColumnType},
    error::{Error, ErrorCode},
    operation::OperationKind,
    row::value::Value,
};

use super::link::{NAME_MAX, commit_durably};
use crate::{Host, rows};

/// The bytes of a link's settings, certificates included.
pub const SETTINGS_MAX: usize = 512 << 10;

fn definition() -> Table {
    let columns = vec![
        Column::new("name", ColumnType::Text { max_chars: NAME_MAX }),
        Column::new("settings", ColumnType::Binary { max_bytes: SETTINGS_MAX as u32 }),
    ];
    Table { indexes: vec![Index::new("PRIMARY", vec![])], ..Table::new(SOURCES_TABLE, columns, vec![0]) }
}

/// The settings by link name. The transport defines their encoding.
///
/// # Errors
/// If the cluster stays unavailable.
pub async fn list(host: &impl Host) -> Result<BTreeMap<String, Vec<u8>>, Error> {
    let entry = |row: Vec<Value>| match &row[..] {
        [Value::Text(name), Value::Binary(settings), ..] => Some((name.to_string(), settings.to_vec())),
        _ => None,
    };
    Ok(rows::read_all(host, SOURCES_TABLE).await?.into_iter().filter_map(entry).collect())
}

/// Fails with `ConditionFalse` unless a link has these settings. An applier calls this after it has claimed its link, because the
/// link that it was started for may have been replaced by another of the same name.
///
/// # Errors
/// Also if the cluster stays unavailable.
pub async fn check(host: &impl Host, name: &str, settings: &[u8]) -> Result<(), Error> {
    match list(host).await?.get(name) {
        Some(stored) if stored == settings => Ok(()),
        _ => Err(super::link::superseded()),
    }
}

/// Sets a link's settings durably.
///
/// # Errors
/// If they exceed [`SETTINGS_MAX`].
pub async fn store(host: &impl Host, name: &str, settings: Vec<u8>) -> Result<(), Error> {
    let schema = rows::ensure_table(host, definition()).await?;
    let write = rows::write(&schema, &[name.into(), Value::Binary(settings.into())])?;
    commit_durably(host, write).await
}

/// Deletes the settings that belong to no link.
///
/// # Errors
/// If the cluster stays unavailable.
pub async fn remove_unused(host: &impl Host) -> Result<(), Error> {
    // Settings are stored after their link, so they must be read first.
    let (stored, links) = (list(host).await?, super::link::list(host).await?);
    for name in stored.keys().filter(|name| links.iter().all(|link| link.name != **name)) {
        let schema = rows::ensure_table(host, definition()).await?;
        let mut delete = rows::write(&schema, &[name.as_str().into(), Value::Binary(Vec::new().into())])?;
        (delete.kind, delete.row) = (OperationKind::Delete, None);
        match rows::transact(host, &[delete]).await {
            Err(error) if error.code != ErrorCode::NoSuchRow => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
