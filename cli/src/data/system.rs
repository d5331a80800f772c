//! What the system tables of SQL tell (`docs/reference/system-tables.md`).

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tokio::time::sleep;
use twofold_grpc::{
    show::aligned,
    v1::{self, SqlRequest, value::Kind},
};
use twofold_sql_runner::tool::TOOL_SETTINGS;

use super::{Client, values};
use crate::client::Failure;

/// A table's name as other commands have it. System tables are named in capital letters: a user's own table may have the other name.
const NAME: &str = "IF(table_schema = 'twofold', table_name, CONCAT(table_schema, '.', table_name))";
/// How many of the busiest are shown.
const BUSIEST: usize = 5;

/// A row, in the order of its columns.
pub struct Row(Vec<v1::Value>);

impl Row {
    fn number(&self, column: usize) -> u64 {
        match self.0.get(column).and_then(|value| value.kind.as_ref()) {
            Some(Kind::UintValue(number)) => *number,
            Some(Kind::IntValue(number)) => u64::try_from(*number).unwrap_or(0),
            _ => 0,
        }
    }

    fn float(&self, column: usize) -> Option<f64> {
        match self.0.get(column)?.kind {
            Some(Kind::FloatValue(number)) => Some(number),
            _ => None,
        }
    }

    fn text(&self, column: usize) -> String {
        self.0.get(column).map(values::shown).unwrap_or_default()
    }
}

/// Runs a query, and tells the user what it warns of, such as a node that did not answer.
async fn query(client: &mut Client, sql: String, parameters: &[&str]) -> Result<Vec<Row>, Failure> {
    let (rows, warnings) = query_quietly(client, sql, parameters).await?;
    warnings.iter().for_each(|warning| eprintln!("{warning}"));
    Ok(rows)
}

/// Runs a query: its rows, and what it warns of.
async fn query_quietly(
    client: &mut Client,
    sql: String,
    parameters: &[&str],
) -> Result<(Vec<Row>, Vec<String>), Failure> {
    let value = |text: &&str| v1::Value { kind: Some(Kind::TextValue((*text).into())) };
    let parameters = parameters.iter().map(value).collect();
    let request = SqlRequest { sql: format!("{TOOL_SETTINGS}; {sql}"), parameters, ..SqlRequest::default() };
    let mut responses = client.query(request).await?.into_inner();
    let (mut rows, mut warnings) = (Vec::new(), Vec::new());
    while let Some(response) = responses.message().await? {
        rows.extend(response.rows.into_iter().map(|row| Row(row.values)));
        let told = response.outcome.into_iter().flat_map(|outcome| outcome.warnings);
        warnings.extend(told.map(|warning| warning.message));
    }
    Ok((rows, warnings))
}

/// Bytes for people.
fn size(bytes: u64) -> String {
    let (mut size, mut unit) = (bytes as f64, 0);
    while size >= 1024.0 && unit < 4 {
        (size, unit) = (size / 1024.0, unit + 1);
    }
    let unit_name = ["B", "KiB", "MiB", "GiB", "TiB"][unit];
    if unit == 0 { format!("{bytes} B") } else { format!("{size:.1} {unit_name}") }
}

/// What a table has in all.
struct Total {
    name: String,
    rows: u64,
    bytes: u64,
    memory: u64,
    skew: Option<f64>,
    reads: u64,
    writes: u64,
}

impl Total {
    async fn query(client: &mut Client, table: Option<&str>) -> Result<Vec<Total>, Failure> {
        let of_one = if table.is_some() { format!("WHERE {NAME} = ?") } else { String::new() };
        let sql = format!(
            "SELECT {NAME}, rows, bytes, memory_bytes, skew, reads, writes FROM twofold.TABLES {of_one} ORDER BY 1"
        );
        let total = |row: Row| Total {
            name: row.text(0),
            rows: row.number(1),
            bytes: row.number(2),
            memory: row.number(3),
            skew: row.float(4),
            reads: row.number(5),
            writes: row.number(6),
        };
        Ok(query(client, sql, table.as_slice()).await?.into_iter().map(total).collect())
    }

    fn cells(&self) -> [String; 5] {
        let skew = self.skew.map_or("-".into(), |skew| format!("{skew:.2}"));
        [self.name.clone(), self.rows.to_string(), size(self.bytes), size(self.memory), skew]
    }

    fn to_json(&self) -> Value {
        json!({
            "name": self.name,
            "rows": self.rows,
            "bytes": self.bytes,
            "memory_bytes": self.memory,
            "skew": self.skew,
            "reads": self.reads,
            "writes": self.writes,
        })
    }
}

/// All tables, for people or as JSON.
pub async fn tables(client: &mut Client, as_json: bool) -> Result<String, Failure> {
    let totals = Total::query(client, None).await?;
    if as_json {
        let tables: Vec<Value> = totals.iter().map(Total::to_json).collect();
        return Ok(format!("{:#}\n", json!({ "tables": tables })));
    }
    let head = ["TABLE", "ROWS", "BYTES", "MEMORY", "SKEW"].map(String::from);
    let rows: Vec<_> = [head].into_iter().chain(totals.iter().map(Total::cells)).collect();
    Ok(aligned(&rows))
}

/// A table's size, and how its partitions are spread over the workers that serve them.
pub async fn spread(client: &mut Client, table: &str, as_json: bool) -> Result<String, Failure> {
    let total = Total::query(client, Some(table)).await?.into_iter().next();
    let total = total.ok_or_else(|| Failure(format!("table `{table}` does not exist")))?;
    let sum = |column: &str| format!("CAST(SUM(f.{column}) AS UNSIGNED)");
    let sql = format!(
        "SELECT n.name, f.worker, COUNT(*), {}, MAX(f.rows), {}, {}, {} FROM twofold.FRAGMENTS f \
         JOIN twofold.NODES n ON n.node_id = f.node_id WHERE {} = ? GROUP BY n.name, f.worker ORDER BY 1, 2",
        sum("rows"),
        sum("bytes"),
        sum("reads"),
        sum("writes"),
        NAME.replace("table_", "f.table_"),
    );
    let workers = query(client, sql, &[table]).await?;
    if as_json {
        let worker = |row: &Row| {
            json!({
                "node": row.text(0),
                "worker": row.number(1),
                "partitions": row.number(2),
                "rows": row.number(3),
                "rows_of_fullest_partition": row.number(4),
                "bytes": row.number(5),
                "reads": row.number(6),
                "writes": row.number(7),
            })
        };
        let mut told = total.to_json();
        told["workers"] = workers.iter().map(worker).collect();
        return Ok(format!("{told:#}\n"));
    }
    let Total { rows, bytes, memory, .. } = total;
    let mut text = format!("{rows} rows, {}; {} with replicas and indexes\n", size(bytes), size(memory));
    if !workers.is_empty() {
        let head = ["NODE", "WORKER", "PARTITIONS", "ROWS", "FULLEST", "BYTES", "READS", "WRITES"];
        let cells = |row: &Row| {
            std::array::from_fn(|column| if column == 5 { size(row.number(5)) } else { row.text(column) })
        };
        let rows: Vec<[String; 8]> =
            [head.map(String::from)].into_iter().chain(workers.iter().map(cells)).collect();
        text += &format!("\n{}", aligned(&rows));
    }
    Ok(text)
}

/// What is done to something by the second.
#[derive(Clone, PartialEq, Debug)]
pub struct Rate {
    name: String,
    reads: f64,
    writes: f64,
}

/// Reads and writes so far, by name.
type Counts = BTreeMap<String, [u64; 2]>;

/// The busiest of what has done most between two counts, so many seconds apart.
fn busiest(former: &Counts, counts: &Counts, seconds: f64) -> Vec<Rate> {
    let rate = |(name, counts): (&String, &[u64; 2])| {
        let former = former.get(name)?;
        // Who serves a partition anew has counted less.
        let [reads, writes] = [0, 1].map(|of| counts[of].saturating_sub(former[of]) as f64 / seconds);
        (reads + writes > 0.0).then(|| Rate { name: name.clone(), reads, writes })
    };
    let mut rates: Vec<Rate> = counts.iter().filter_map(rate).collect();
    rates.sort_by(|a, b| (b.reads + b.writes).total_cmp(&(a.reads + a.writes)));
    rates.truncate(BUSIEST);
    rates
}

/// The busiest tables and partitions.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Busiest {
    /// Tables.
    pub tables: Vec<Rate>,
    /// Partitions, with the node that serves them.
    pub partitions: Vec<Rate>,
}

impl Busiest {
    /// Measures them for so long.
    ///
    /// # Errors
    /// If the API node does not tell.
    pub async fn measure(client: &mut Client, time: Duration) -> Result<Busiest, Failure> {
        let before = counts(client).await?;
        let from = Instant::now();
        sleep(time).await;
        let after = counts(client).await?;
        let seconds = from.elapsed().as_secs_f64();
        let [tables, partitions] = [0, 1].map(|of| busiest(&before[of], &after[of], seconds));
        Ok(Busiest { tables, partitions })
    }

    /// For people; nothing if nothing is done.
    pub fn shown(&self) -> String {
        let mut text = String::new();
        for (head, rates) in [("TABLE", &self.tables), ("PARTITION", &self.partitions)] {
            let cells = |rate: &Rate| {
                [rate.name.clone(), format!("{:.0}", rate.reads), format!("{:.0}", rate.writes)]
            };
            let head = [head, "READS/S", "WRITES/S"].map(String::from);
            if !rates.is_empty() {
                let rows: Vec<_> = [head].into_iter().chain(rates.iter().map(cells)).collect();
                text += &format!("\n{}", aligned(&rows));
            }
        }
        text
    }
}

impl Rate {
    /// As JSON.
    pub fn to_json(&self) -> Value {
        json!({
            "name": self.name,
            "reads_per_second": self.reads.round() as u64,
            "writes_per_second": self.writes.round() as u64,
        })
    }
}

/// Of tables, and of partitions.
async fn counts(client: &mut Client) -> Result<[Counts; 2], Failure> {
    let tables = format!("SELECT {NAME}, reads, writes FROM twofold.TABLES");
    let partitions = "SELECT CONCAT(p.partition_id, ' at ', n.name), p.reads, p.writes FROM twofold.PARTITIONS p \
                      JOIN twofold.NODES n ON n.node_id = p.primary_node WHERE p.reads + p.writes > 0";
    let mut counted = [Counts::new(), Counts::new()];
    for (sql, counts) in [tables, partitions.into()].into_iter().zip(&mut counted) {
        let (rows, _) = query_quietly(client, sql, &[]).await?;
        counts.extend(rows.iter().map(|row| (row.text(0), [row.number(1), row.number(2)])));
    }
    Ok(counted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_come_first() {
        let counts = |all: &[(&str, u64, u64)]| {
            all.iter().map(|&(name, reads, writes)| (name.into(), [reads, writes])).collect::<Counts>()
        };
        let before = counts(&[("a", 10, 10), ("b", 0, 0), ("idle", 5, 5), ("moved", 9, 9)]);
        let after = counts(&[("a", 20, 10), ("b", 30, 10), ("idle", 5, 5), ("moved", 1, 2), ("new", 9, 9)]);
        let busiest = Busiest { tables: busiest(&before, &after, 2.0), ..Busiest::default() };
        assert_eq!(busiest.shown(), "\nTABLE  READS/S  WRITES/S\nb      15       5\na      5        0\n");
    }

    #[test]
    fn bytes_are_told_in_units() {
        assert_eq!([0, 1023, 1536, 5 << 30].map(size), ["0 B", "1023 B", "1.5 KiB", "5.0 GiB"]);
    }
}
