//! Reads the state of the source's own replication channels.

use std::collections::BTreeMap;

use mysql_async::prelude::Queryable;

use super::{
    source::{Source, cells},
    text_of,
};
use crate::Result;

/// The channel of the way back.
pub(super) const WAY_BACK: &str = "twofold";

/// A row of SHOW REPLICA STATUS, under MySQL's names.
pub(super) struct Channel(BTreeMap<String, String>);

/// A file and an offset, in an order in which longer names follow shorter ones.
pub(super) type LogPlace = (usize, String, u64);

pub(super) fn log_place(file: &str, offset: &str) -> LogPlace {
    (file.len(), file.into(), offset.parse().unwrap_or(0))
}

impl Channel {
    /// All channels; `None` if the user may not see them.
    pub async fn list(source: &mut Source) -> Result<Option<Vec<Channel>>> {
        let query = match source.is_mariadb {
            true => "SHOW ALL SLAVES STATUS",
            false if source.connection.server_version() < (8, 0, 22) => "SHOW SLAVE STATUS",
            false => "SHOW REPLICA STATUS",
        };
        let rows: Vec<mysql_async::Row> =
            match source.connection.query(query).await.map_err(crate::Error::from) {
                Err(error) if error.is_denied() => return Ok(None),
                other => other?,
            };
        let channel = |row: &mysql_async::Row| {
            let names = row.columns_ref().iter().map(|column| {
                column
                    .name_str()
                    .replace("Master", "Source")
                    .replace("Slave", "Replica")
                    .replace("Connection_name", "Channel_Name")
            });
            Channel(names.zip(cells(row).iter().map(text_of)).collect())
        };
        Ok(Some(rows.iter().map(channel).collect()))
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub fn name(&self) -> &str {
        self.get("Channel_Name")
    }

    /// The server that it follows.
    pub fn primary(&self) -> String {
        format!("{}:{}", self.get("Source_Host"), self.get("Source_Port"))
    }

    pub fn received(&self) -> LogPlace {
        log_place(self.get("Source_Log_File"), self.get("Read_Source_Log_Pos"))
    }

    pub fn applied(&self) -> LogPlace {
        log_place(self.get("Relay_Source_Log_File"), self.get("Exec_Source_Log_Pos"))
    }

    pub fn is_receiving(&self) -> bool {
        self.get("Replica_IO_Running") == "Yes"
    }

    pub fn is_applying(&self) -> bool {
        self.get("Replica_SQL_Running") == "Yes"
    }

    /// Its last errors, if it has any.
    pub fn error(&self) -> Option<String> {
        Some([self.get("Last_IO_Error"), self.get("Last_SQL_Error")].concat()).filter(|text| !text.is_empty())
    }
}
