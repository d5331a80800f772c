//! Converts tables to disk tables, and checks row files once the workloads are judged.

use twofold_cluster_client::request::{Answer, Options, Request};
use twofold_datanode::worker::Worker;
use twofold_proto::{
    catalog::{Table, redefine::Redefinition, schema::Schema},
    error::ErrorCode,
    failure::Failure,
    message::CatalogChange,
    operation::{LockMode, Operation},
    time::Duration,
};

use super::{OWN, PATIENCE, Run};
use crate::{
    workload::{Rows, cursor::Cursor, rows},
    world::process::{Kind, Process},
};

/// Rows of each table that are read after all replicas were damaged.
const DAMAGED_READS: usize = 12;

impl Run<'_> {
    /// Requests the conversion of a memory table, without waiting for the answer.
    pub(super) fn convert_table(&mut self) {
        let Some(&place) = self.ready_clients().first() else { return };
        let client = self.world.processes()[place].client_machine().expect("it is ready");
        let is_left = |table: &&Table| {
            !table.is_on_disk() && !table.purpose().is_hidden() && !table.purpose().is_cluster_local()
        };
        let left: Vec<&Table> = client.catalog().tables.iter().filter(is_left).collect();
        if !left.is_empty() {
            let old = (*self.random.pick(&left)).clone();
            let tables = vec![Redefinition { new: old.clone().on_disk(), old, constraints: None }];
            self.world.submit(
                place,
                OWN,
                Request::Change(CatalogChange::Redefine { tables, views: Vec::new() }.into()),
            );
        }
    }

    /// Destroys the tables, so this must be the last check.
    pub(super) fn check_row_files(&mut self, rows: &Rows) {
        let Some(disk) = &mut self.world.disk_tables else { return };
        disk.checkpoint_cost = 0;
        let (disk, client) = (*disk, self.world.places(Kind::Client)[0]);
        // Workers report the new cost only while they have disk tables.
        self.pass(Duration::from_millis(200));
        let tables = self.definitions(client);
        if disk.converts && tables.iter().any(|table| table.is_on_disk()) {
            self.world.mark("a table was converted to a disk table");
        }
        let exceeds_memory =
            |worker: &Worker| worker.disk_table_report().live_bytes > worker.store().data_memory();
        if self.world.processes().iter().flat_map(Process::worker_machines).any(exceeds_memory) {
            self.world.mark("a table was larger than memory");
        }
        // Each worker has unfinished files, which are not compacted.
        let slack = 4 * disk.limits.file_bytes_min as u64;
        self.await_row_files("dead space is not reclaimed", |process| {
            process.worker_machines().map(|worker| 2 * worker.disk_table_report().live_bytes + slack).sum()
        });
        self.world.collect_final_row_reports();
        if self.random.one_in(2) {
            self.read_damaged_rows(client, rows);
        }
        // Children were created after their parents.
        for table in tables.into_iter().rev() {
            self.ask(client, Request::Change(CatalogChange::DropTable(table.name).into()));
        }
        self.await_row_files("row files outlive their tables", |_| 0);
    }

    /// Waits until no node's row files are larger than allowed.
    fn await_row_files(&mut self, problem: &str, allowed: impl Fn(&Process) -> u64) {
        let deadline = self.world.now() + PATIENCE;
        for place in self.world.places(Kind::Data) {
            loop {
                let process = &self.world.processes()[place];
                let sizes = process.row_file_sizes();
                if sizes.values().sum::<u64>() <= allowed(process) {
                    break;
                }
                let reports: Vec<_> =
                    process.worker_machines().map(|worker| worker.disk_table_report()).collect();
                assert!(
                    self.world.now() < deadline,
                    "{problem} at {:?}: {sizes:?}, {reports:?}",
                    process.node
                );
                self.pass(Duration::from_millis(100));
            }
        }
    }

    /// Corrupts the row files of all replicas. Every read must then return the right rows or `RowDamaged`.
    fn read_damaged_rows(&mut self, client: usize, all: &Rows) {
        for place in self.world.places(Kind::Data) {
            for file in self.world.processes()[place].row_file_sizes().into_keys() {
                self.world.damage_row_file(place, file, false);
            }
        }
        for table in self.definitions(client) {
            let Some(expected) =
                all.get(&table.name).filter(|_| table.name != crate::workload::expiry::TABLE)
            else {
                continue;
            };
            let schema = Schema::new(table).expect("the catalog is valid");
            if let Some(count) = self.count_unless_damaged(client, &schema) {
                assert_eq!(count, expected.len(), "a scan of {} skips damaged rows", schema.name);
            }
            for (&key, row) in expected.iter().take(DAMAGED_READS) {
                match self.run_alone(client, &schema, rows::read(&schema, key, LockMode::None)) {
                    Ok(read) => assert!(
                        read.before.as_ref() == Some(&row.value),
                        "damaged row {key} of {} is misread",
                        schema.name
                    ),
                    Err(failure) => self.expect_damage(&failure),
                }
            }
        }
    }

    fn count_unless_damaged(&mut self, client: usize, schema: &Schema) -> Option<usize> {
        let (mut cursor, mut count) = (Cursor::rows(0..self.scenario.config.partitions), 0);
        while !cursor.is_through() {
            let answer = self.ask(client, cursor.step(schema, 0));
            if let Answer::Failed(failure) = &answer {
                self.expect_damage(failure);
                return None;
            }
            count += cursor.take(&answer)?.iter().count();
        }
        Some(count)
    }

    fn expect_damage(&mut self, failure: &Failure) {
        assert_eq!(failure.error.code, ErrorCode::RowDamaged, "{failure:?}");
        self.world.mark("a row had no intact copy");
    }

    fn run_alone(
        &mut self,
        client: usize,
        schema: &Schema,
        operation: Operation,
    ) -> Result<rows::Read, Box<Failure>> {
        let operations = rows::operations(&[operation]);
        let answer = self.ask(client, Request::Independent { operations, options: Options::default() });
        let Answer::Operations(results) = answer else { panic!("{answer:?}") };
        results.get(0).map(|bytes| rows::result(schema, bytes)).map_err(|failure| Box::new(failure.clone()))
    }
}
