//! A cluster with a disk table of twice its `data_memory`, and a model of that table.

use std::{collections::BTreeMap, fs, ops::Range, path::PathBuf};

use twofold_cluster_tests::{Cluster, eventually};

use crate::{
    backup_commands::{rows, sql},
    bad_input::text,
    metrics::figure,
};

pub const ROWS: u64 = 4000;
pub const ROW_BYTES: u64 = 8000;
/// The rows that one statement writes.
pub const BATCH: u64 = 200;
/// Each generation of each row has a different value.
pub const VALUE: &str = "REPEAT(MD5(CONCAT(id, '-', generation)), 250)";

pub struct Fixture {
    pub cluster: Cluster,
    /// By ID.
    generations: BTreeMap<u64, u64>,
}

impl Fixture {
    pub fn start(options: &[&str]) -> Fixture {
        Fixture::load(Cluster::start(options))
    }

    /// For small file systems, where the default space for redo would leave none for rows.
    pub fn start_with_little_redo(cluster: Cluster, options: &[&str]) -> Fixture {
        let output = cluster.try_start(options);
        assert!(output.status.success(), "{}", text(&output));
        let settings = "[cluster]\nredo_bytes = \"256MiB\"\nchange_retention = \"64MiB\"";
        cluster.reconfigure(|config| config.replacen("[cluster]", settings, 1));
        Fixture::load(cluster)
    }

    fn load(cluster: Cluster) -> Fixture {
        let output = cluster.twofold(&["config", "set", "data_memory", "16MiB"]);
        assert!(output.status.success(), "{}", text(&output));
        sql(
            &cluster,
            "CREATE TABLE t (id INT PRIMARY KEY, k INT, generation INT, v BLOB, KEY (k)) STORAGE DISK",
        );
        let mut fixture = Fixture { cluster, generations: BTreeMap::new() };
        for first in (0..ROWS).step_by(BATCH as usize) {
            fixture.insert(first).unwrap();
        }
        fixture.wait_for_cold_rows("data1");
        fixture
    }

    /// Returns the output, or the error message.
    pub fn try_sql(&self, statement: &str) -> Result<String, String> {
        let output = self.cluster.twofold(&["sql", "twofold", "--execute", statement]);
        if output.status.success() { Ok(text(&output)) } else { Err(text(&output)) }
    }

    /// Inserts a batch of rows.
    pub fn insert(&mut self, first: u64) -> Result<(), String> {
        self.try_sql(&format!(
            "INSERT INTO t WITH RECURSIVE n (id, generation) AS
             (SELECT {first}, 1 UNION ALL SELECT id + 1, 1 FROM n WHERE id + 1 < {first} + {BATCH})
             SELECT id, id, generation, {VALUE} FROM n"
        ))?;
        self.generations.extend((first..first + BATCH).map(|id| (id, 1)));
        Ok(())
    }

    fn change(&self, statement: &str, ids: &[u64]) {
        for batch in ids.chunks(BATCH as usize) {
            let list: Vec<String> = batch.iter().map(u64::to_string).collect();
            sql(&self.cluster, &format!("{statement} WHERE id IN ({})", list.join(",")));
        }
    }

    /// Updates every `step`th row, which leaves dead space in all files.
    pub fn update(&mut self, step: usize) {
        let ids: Vec<u64> = self.generations.keys().copied().step_by(step).collect();
        self.change(&format!("UPDATE t SET generation = generation + 1, v = {VALUE}"), &ids);
        self.generations.values_mut().step_by(step).for_each(|generation| *generation += 1);
    }

    pub fn delete(&mut self, ids: Range<u64>) {
        self.generations.retain(|id, _| !ids.contains(id));
        self.change("DELETE FROM t", &ids.collect::<Vec<_>>());
    }

    /// Compares the table with the model by key, by index and by a full scan.
    #[track_caller]
    pub fn verify(&self) {
        let keys: Vec<u64> = (0..ROWS).step_by(97).collect();
        let list: Vec<String> = keys.iter().map(u64::to_string).collect();
        for (condition, ids) in [
            (format!("id IN ({})", list.join(",")), keys),
            ("k >= 50 AND k < 250".into(), (50..250).collect()),
            ("TRUE".into(), self.generations.keys().copied().collect()),
        ] {
            let query = format!(
                "SELECT CONCAT_WS(' ', id, generation, v = {VALUE}) FROM t WHERE {condition} ORDER BY id"
            );
            let found = rows(&self.cluster, &query);
            let mut found = found.split_terminator(',');
            for (id, generation) in ids.iter().filter_map(|id| self.generations.get_key_value(id)) {
                assert_eq!(found.next(), Some(&*format!("{id} {generation} 1")), "{query}");
            }
            assert_eq!(found.next(), None, "{query}");
        }
    }

    pub fn metric(&self, node: &str, name: &str) -> u64 {
        figure(&self.cluster, node, "port", &format!("twofold_disk_table_{name}")).unwrap_or(0)
    }

    pub fn wait_for_metric(&self, node: &str, name: &str, is_awaited: impl Fn(u64) -> bool) {
        eventually(|| {
            let value = self.metric(node, name);
            (!is_awaited(value)).then(|| format!("{name} of {node} is {value}"))
        });
    }

    pub fn wait_for_cold_rows(&self, node: &str) {
        self.wait_for_metric(node, "cold_rows", |rows| rows >= ROWS / 3);
    }

    /// A node's files whose names have this prefix, oldest first.
    pub fn files(&self, node: &str, prefix: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.cluster.file(node)).unwrap().map(Result::unwrap);
        let matching = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
        let mut paths: Vec<PathBuf> = matching.map(|entry| entry.path()).collect();
        paths.sort();
        paths
    }

    /// Waits until a node has no row files, on disk or open, and no reserve.
    pub fn wait_for_no_row_files(&self, node: &str) {
        let descriptors = format!("/proc/{}/fd", self.cluster.pid(node).unwrap());
        eventually(|| {
            let mut left = [self.files(node, "rows-"), self.files(node, "reserve")].concat();
            let open = fs::read_dir(&descriptors).unwrap().flat_map(|entry| fs::read_link(entry?.path()));
            left.extend(open.filter(|path| path.to_string_lossy().contains("/rows-")));
            (!left.is_empty()).then(|| format!("{node} still has {left:?}"))
        });
    }

    /// Restarts the cluster until a node loads its rows as stubs, instead of writing new row files from redo.
    pub fn restart_from_checkpoints(&self, node: &str) {
        eventually(|| {
            // Checkpoints begin two seconds after the last write to a row file.
            std::thread::sleep(std::time::Duration::from_secs(4));
            self.cluster.done(&["stop"]);
            self.cluster.done(&["start"]);
            self.wait_for_cold_rows(node);
            let written = self.metric(node, "written_bytes_total");
            (written > ROWS * ROW_BYTES / 8).then(|| format!("{node} wrote {written} bytes while loading"))
        });
    }
}
