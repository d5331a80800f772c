//! Lists resolved conflicts.

use clap::Args;
use serde_json::{Map, Value as Json};
use twofold_client::{Cluster, Condition, Error, Row};
use twofold_grpc::show::aligned;
use twofold_proto::{operation::filter::Comparison, row::value::Value, time::ClusterTime};
use twofold_stream::replication::conflicts::CONFLICTS_TABLE;

use super::utc;

/// The characters of a cell. The JSON output is complete.
const CELL_MAX: usize = 100;

#[derive(Args)]
pub struct Conflicts {
    /// Only conflicts in this table, as DATABASE.TABLE
    #[arg(long, value_name = "TABLE")]
    table: Option<String>,
    /// Maximum number of conflicts [default: all]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Print JSON, one line per conflict
    #[arg(long)]
    json: bool,
}

impl Conflicts {
    pub async fn print(self, cluster: &Cluster) -> Result<(), Error> {
        let mut lines =
            vec![["DETECTED", "TABLE", "KEY", "WINNER", "REMOTE SITE", "LOSING ROW"].map(String::from)];
        // The table is created when the first active-active link starts.
        if let Ok(table) = cluster.table(CONFLICTS_TABLE) {
            let mut scan = cluster.scan(&table).by_index("detected_at", None::<Value>).descending();
            if let Some(limit) = self.limit {
                scan = scan.limit(limit);
            }
            if let Some(name) = &self.table {
                let name = name.strip_prefix("twofold.").unwrap_or(name);
                scan = scan.when(Condition::compare("table_name", Comparison::Equal, name));
            }
            let mut rows = scan.rows()?;
            while let Some(row) = rows.next().await? {
                let conflict = to_json(&row);
                if self.json {
                    println!("{conflict}");
                } else {
                    let columns =
                        ["detected_at", "table_name", "row_key", "winner", "remote_site", "losing_row"];
                    lines.push(columns.map(|column| cell(&conflict[column])));
                }
            }
        }
        match lines.len() {
            _ if self.json => {}
            1 => println!("no conflicts"),
            _ => print!("{}", aligned(&lines)),
        }
        Ok(())
    }
}

fn to_json(row: &Row) -> Json {
    let convert = |value: &Value| match value {
        Value::Text(text) => Json::from(&**text),
        Value::UInt(number) => Json::from(*number),
        // The only signed columns are timestamps.
        Value::Int(micros) => utc(ClusterTime(*micros as u64 / 1000)).into(),
        _ => Json::Null,
    };
    row.iter().map(|(name, value)| (name.to_owned(), convert(value))).collect::<Map<_, _>>().into()
}

fn cell(value: &Json) -> String {
    match value {
        Json::Null => "(deleted)".into(),
        Json::String(text) => {
            let cut = text.chars().nth(CELL_MAX).map(|_| '…');
            text.chars().take(CELL_MAX).map(|c| if c.is_control() { ' ' } else { c }).chain(cut).collect()
        }
        other => other.to_string(),
    }
}
