//! Commands for tables.

use twofold_grpc::v1::{
    self as pb, CreateTableRequest, DescribeTableRequest, DropTableRequest, SetTableStorageRequest,
    TableDefinition,
};

use crate::client::Failure;

use super::{Client, system, values};

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(super) enum Storage {
    /// All rows are in memory
    Memory,
    /// Keys, indexed columns and recently used rows are in memory, and the rest is on disk
    Disk,
}

pub(super) async fn list(client: &mut Client, json: bool) -> Result<(), Failure> {
    print!("{}", system::tables(client, json).await?);
    Ok(())
}

/// A table's columns and keys, for people.
fn shown(table: &TableDefinition, is_on_disk: bool, durability: pb::Durability) -> String {
    let mut shown = String::new();
    for column in &table.columns {
        let null = if column.nullable { "null" } else { "not null" };
        let default = match &column.default_value {
            Some(value) => format!(", default {}", values::shown(value)),
            None => String::new(),
        };
        let type_name = values::type_name(column);
        let collation = match &*column.collation {
            "" => String::new(),
            name => format!(", {name}"),
        };
        shown += &format!("{:<24} {type_name:<16} {null}{default}{collation}\n", column.name);
    }
    shown += &format!("primary key ({})\n", table.primary_key.join(", "));
    if !table.distribution_key.is_empty() && table.distribution_key != table.primary_key {
        shown += &format!("distribution key ({})\n", table.distribution_key.join(", "));
    }
    if table.fully_replicated {
        shown += "fully replicated\n";
    }
    if is_on_disk {
        shown += "storage disk\n";
    }
    shown += match durability {
        pb::Durability::MemoryOnly => "durability memory\n",
        pb::Durability::Disk => "durability disk\n",
        _ => "",
    };
    for index in &table.indexes {
        let kind = if index.unique { "unique index" } else { "index" };
        shown += &format!("{kind} {} ({})\n", index.name, index.columns.join(", "));
    }
    shown
}

async fn fetch_shown(client: &mut Client, name: &str) -> Result<String, Failure> {
    let answer = client.describe_table(DescribeTableRequest { name: name.into() }).await?.into_inner();
    let (is_on_disk, durability) = (answer.storage() == pb::Storage::Disk, answer.durability());
    Ok(shown(&answer.table.unwrap_or_default(), is_on_disk, durability))
}

pub(super) async fn show(client: &mut Client, name: &str, json: bool) -> Result<(), Failure> {
    if !json {
        print!("{}", fetch_shown(client, name).await?);
    }
    print!("{}", system::spread(client, name, json).await?);
    Ok(())
}

/// Creates a table. One that is there already, and is to be left alone then, is compared with it.
pub(super) async fn create(
    client: &mut Client,
    name: String,
    columns: &[String],
    primary_key: Vec<String>,
    if_not_exists: bool,
    storage: Storage,
) -> Result<(), Failure> {
    let columns = columns.iter().map(|text| values::column(text)).collect::<Result<_, _>>()?;
    let table = TableDefinition { name, columns, primary_key, ..TableDefinition::default() };
    let request = CreateTableRequest { table: Some(table.clone()), if_not_exists };
    match storage {
        Storage::Memory => client.create_table(request).await?,
        Storage::Disk => client.create_disk_table(request).await?,
    };
    if if_not_exists {
        let there = fetch_shown(client, &table.name).await?;
        if there != shown(&table, storage == Storage::Disk, pb::Durability::default()) {
            eprintln!(
                "table `{}` already exists with a different definition:\n{}",
                table.name,
                there.trim_end()
            );
        }
    }
    Ok(())
}

pub(super) async fn alter(client: &mut Client, name: String, storage: Storage) -> Result<(), Failure> {
    let storage = match storage {
        Storage::Memory => pb::Storage::Memory,
        Storage::Disk => pb::Storage::Disk,
    };
    client.set_table_storage(SetTableStorageRequest { name, storage: storage.into() }).await?;
    Ok(())
}

pub(super) async fn drop(client: &mut Client, name: String, if_exists: bool) -> Result<(), Failure> {
    client.drop_table(DropTableRequest { name, if_exists }).await?;
    Ok(())
}
