//! What the cluster holds once all is quiet, and whether it agrees with itself.

use std::{collections::BTreeMap, ops::Range};

use twofold_cluster_client::request::{Answer, Inspected, Options, Request};
use twofold_datanode::worker::Worker;
use twofold_proto::{
    catalog::{
        Index, Table, copies::copies_table, global_index::encode_digest, schema::Schema,
        unique::encode_entry_key,
    },
    ids::{Endpoint, PartitionId, TableId, WorkerId},
    message::Subject,
    operation::{
        LockMode,
        result::{ResultCode, ResultRef, ReturnedRow},
    },
    placement::{Groups, PartitionMap},
    row::{
        RowRef, encode_row,
        index::EntryRange,
        key::{decode_key, distribution_hash},
        large::parts_table,
    },
    time::Duration,
    wire::Reader,
};

use super::Run;
use crate::{
    checkers::replicas::{Replicas, RowSummary},
    fault::newest_view,
    workload::{Rows, cursor::Cursor, rows},
    world::{
        process::{Kind, Process},
        trace::Digest,
    },
};

/// How long a client may take to reconnect to a worker. An attempt made before the network healed first has to time out.
const RECONNECT_TIME: Duration = Duration::from_secs(5);

/// The rows of a table in a partition, at a worker.
type Fragment = (Endpoint, PartitionId, TableId);

impl Run<'_> {
    /// All rows, as a client reads them.
    pub(super) fn read_all(&mut self) -> Rows {
        let client = self.world.places(Kind::Client)[0];
        let mut all = Rows::new();
        for table in self.definitions(client) {
            let schema = Schema::new(table.clone()).expect("the register checks tables");
            if table.primary_key.len() > 1 || table.purpose().is_cluster_local() || table.purpose().is_redis()
            {
                // `Rows` cannot name such rows. `check_stores` has compared their indexes.
                continue;
            }
            let mut found = self.read_table(client, &schema);
            // A search index has no ranges. `check_stores` has compared it with the rows.
            for index in table.indexes.iter().filter(|index| schema.search_index(index.id).is_none()) {
                let all = Cursor::entries(index.id, EntryRange::default());
                let by_index = self.read_by(client, &schema, all);
                // Rows may expire meanwhile.
                let after = self.read_table(client, &schema);
                let extra = by_index.iter().find(|(row, read)| found.get(row) != Some(read));
                let missing = after.iter().find(|(row, read)| by_index.get(row) != Some(read));
                assert_eq!((extra, missing), (None, None), "index {} of {}", index.name, table.name);
                found = after;
            }
            for index in &table.indexes {
                self.check_entries(client, &schema, index);
            }
            all.insert(table.name.clone(), found);
        }
        all
    }

    pub(super) fn definitions(&self, client: usize) -> Vec<Table> {
        let client = self.world.processes()[client].client_machine();
        client.expect("clients run in the end").catalog().tables.clone()
    }

    /// Of each row of a fully replicated table all other node groups have the same copy, and no others.
    pub(super) fn check_copies(&mut self) {
        let client = self.world.places(Kind::Client)[0];
        let partitions = self.scenario.config.partitions;
        let groups = Groups::of(&newest_view(&self.world).full_topology(self.world.config()));
        for table in self.definitions(client) {
            let Some(copies) = copies_table(&table) else { continue };
            let schema = |table: Table| Schema::new(table).expect("the register checks tables");
            let (schema, copies) = (schema(table), schema(copies));
            let mut expected = BTreeMap::new();
            for (key, body) in self.read_bodies(client, &schema, 0..partitions) {
                let row = distribution_hash(&schema, &key).expect("keys are whole");
                let places = groups.copies(row).map(|copy| copy.partition(partitions).0);
                expected.extend(places.map(|place| ((place, key.clone()), body.clone())));
            }
            let mut found = BTreeMap::new();
            for place in 0..partitions {
                let here = self.read_bodies(client, &copies, place..place + 1);
                found.extend(here.into_iter().map(|(key, body)| ((place, key), body)));
            }
            assert_eq!(found, expected, "copies of {}", schema.name);
        }
    }

    /// All rows of a table, by partition.
    fn read_table(&mut self, client: usize, schema: &Schema) -> BTreeMap<u64, rows::Row> {
        let partitions = self.scenario.config.partitions;
        self.read_by(client, schema, Cursor::rows(0..partitions))
    }

    fn read_by(&mut self, client: usize, schema: &Schema, cursor: Cursor) -> BTreeMap<u64, rows::Row> {
        let (mut found, mut deferred) = (BTreeMap::new(), Vec::new());
        self.scan(client, schema, cursor.clone(), |bytes| {
            let head = ResultRef::parse(&mut Reader::new(bytes, "row")).expect("workers answer results").head;
            if head.code == ResultCode::RowTooBig {
                return deferred.push(rows::number(
                    &decode_key(schema, head.key.expect("rows have keys")).expect("it is whole")[0],
                ));
            }
            let (row, read) = rows::found(schema, bytes);
            let twice = found.insert(row, read);
            assert!(twice.is_none(), "row {row} of {} came twice, by {cursor:?}", schema.table().name);
        });
        for row in deferred {
            let operations = rows::operations(&[rows::read(schema, row, LockMode::None)]);
            let answer = self.ask(client, Request::Independent { operations, options: Options::default() });
            let Answer::Operations(results) = answer else { panic!("{answer:?}") };
            let read = rows::result(schema, results.get(0).expect("a large row can be read"));
            found.insert(
                row,
                rows::Row {
                    value: read.before.expect("it exists"),
                    later: read.later,
                    version: read.version,
                },
            );
        }
        found
    }

    /// A table of parts has those of its table's references, and no others.
    pub(super) fn check_parts(&mut self) {
        let client = self.world.places(Kind::Client)[0];
        let catalog = self.world.processes()[client].client_machine().expect("it runs").catalog().clone();
        let partitions = self.scenario.config.partitions;
        for table in &catalog.tables {
            let Some(&parts) = catalog.parts.get(&table.id) else { continue };
            let [schema, parts] =
                [table.clone(), parts_table(parts)].map(|table| Schema::new(table).expect("it is valid"));
            let mut expected = Vec::new();
            for (key, body) in self.read_bodies(client, &schema, 0..partitions) {
                for (_, reference) in
                    RowRef::new(&schema, schema.version, &key, &body).expect("rows are whole").references()
                {
                    expected.extend((0..reference.parts()).map(|index| reference.read(&parts, index).key));
                }
            }
            expected.sort();
            let found: Vec<_> = self.read_bodies(client, &parts, 0..partitions).into_keys().collect();
            assert!(
                found == expected,
                "{} has {} parts instead of {}",
                table.name,
                found.len(),
                expected.len()
            );
            self.world.mark("the parts of large values were checked");
        }
    }

    /// A unique or global index has the entries of all rows, and no others; no two rows have the same.
    fn check_entries(&mut self, client: usize, schema: &Schema, index: &Index) {
        let Some(entries) = index.entry_table() else { return };
        let entries = Schema::new(entries).expect("tables of entries make sense");
        let partitions = self.scenario.config.partitions;
        let found = self.read_bodies(client, &entries, 0..partitions);
        let mut expected = BTreeMap::new();
        for (key, body) in self.read_bodies(client, schema, 0..partitions) {
            let row = RowRef::new(schema, schema.version, &key, &body).expect("rows are whole");
            let values = index.columns.iter().map(|&column| row.get(column).expect("rows are whole"));
            let mut entry = Vec::new();
            let has_entry = match index.is_unique() {
                true => encode_entry_key(schema, index, values, &mut entry).expect("rows fit"),
                false => encode_digest(schema, index, &row, &mut entry).expect("rows are whole"),
            };
            if has_entry {
                let (entry, body) =
                    encode_row(&entries, &[entry.into(), key.clone().into()]).expect("it fits");
                let other = expected.insert(entry, body);
                assert_eq!(other, None, "two rows have the entry of {key:?} in {}", index.name);
            }
        }
        assert_eq!(found, expected, "entries of index {} of {}", index.name, schema.table().name);
    }

    /// Keys and bodies of all rows in these partitions, in the newest layout. A row and its copies can be stored in different ones.
    fn read_bodies(
        &mut self,
        client: usize,
        schema: &Schema,
        partitions: Range<u16>,
    ) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut found = BTreeMap::new();
        self.scan(client, schema, Cursor::rows(partitions), |bytes| {
            let result = ResultRef::parse(&mut Reader::new(bytes, "row")).expect("workers answer results");
            let Some(ReturnedRow::Whole { schema_version, body }) = result.before else {
                panic!("{result:?}")
            };
            let key = result.head.key.expect("rows have keys");
            let row = RowRef::new(schema, schema_version, key, body).expect("rows are whole");
            let mut newest = Vec::new();
            match row.has_newest_layout() {
                true => newest.extend(body),
                false => row.encode_as_of(schema.version, &mut newest).expect("rows fit"),
            }
            found.insert(key.to_vec(), newest);
        });
        found
    }

    /// Gives every row to `each`, encoded.
    fn scan(&mut self, client: usize, schema: &Schema, mut cursor: Cursor, mut each: impl FnMut(&[u8])) {
        while !cursor.is_through() {
            let answer = self.ask(client, cursor.step(schema, 0));
            let rows = cursor.take(&answer).unwrap_or_else(|| panic!("{cursor:?}: {answer:?}"));
            rows.iter().for_each(|bytes| each(bytes.expect("rows are whole")));
        }
    }

    /// Every replica's indexes have the rows that the replica has, and its fragments know the memory of theirs.
    pub(super) fn check_stores(&self) {
        for worker in self.world.processes().iter().flat_map(Process::worker_machines) {
            worker.store().check_indexes();
            worker.store().check_fragments();
            worker.store().check_cold();
        }
    }

    /// No worker has kept a partition that moved away.
    pub(super) fn check_placement(&self) {
        let map = PartitionMap::new(self.world.config(), &newest_view(&self.world));
        for (worker, partition, _) in self.fragments().into_keys() {
            assert!(
                map.replicas(partition).iter().any(|replica| replica.endpoint == worker),
                "{worker} has kept {partition:?}"
            );
        }
    }

    /// What workers tell people of their fragments is what they have.
    pub(super) fn check_reports(&mut self) {
        let client = self.world.places(Kind::Client)[0];
        let mut before = self.fragments();
        let mut inspected = self.inspect(client);
        let deadline = self.world.now() + RECONNECT_TIME;
        while inspected.reports.values().any(Option::is_none) && self.world.now() < deadline {
            self.pass(Duration::from_millis(100));
            (before, inspected) = (self.fragments(), self.inspect(client));
        }
        let after = self.fragments();
        let told = inspected.reports.iter().flat_map(|(worker, report)| {
            let report = report.as_ref().unwrap_or_else(|| panic!("{worker} has not answered"));
            report.fragments.iter().map(|told| ((*worker, told.partition, told.table), told.rows))
        });
        let told: BTreeMap<Fragment, u64> = told.collect();
        assert!(told.keys().eq(before.keys()), "fragments are told as {told:?}; there are {before:?}");
        for (fragment, rows) in told {
            // Expired rows are freed meanwhile.
            assert!(
                (after[&fragment]..=before[&fragment]).contains(&rows),
                "{fragment:?} tells of {rows} rows"
            );
        }
    }

    fn inspect(&mut self, client: usize) -> Box<Inspected> {
        match self.ask(client, Request::Inspect(Some(Subject::Fragments(PartitionId(0))))) {
            Answer::Inspected(inspected) => inspected,
            answer => panic!("{answer:?}"),
        }
    }

    /// How many rows each fragment has.
    fn fragments(&self) -> BTreeMap<Fragment, u64> {
        let data_nodes = self.world.processes().iter().filter(|process| process.kind == Kind::Data);
        let workers = data_nodes.flat_map(|process| {
            let endpoint = |number| Endpoint::new(process.node, WorkerId(number));
            (0..).map(endpoint).zip(process.worker_machines())
        });
        let partitions = self.scenario.config.partitions;
        let of_worker = |(endpoint, worker): (Endpoint, &Worker)| {
            let fragments = (0..partitions).flat_map(|number| worker.store().fragments(PartitionId(number)));
            fragments.map(|told| ((endpoint, told.partition, told.table), told.rows)).collect::<Vec<_>>()
        };
        workers.flat_map(of_worker).collect()
    }

    /// The rows of every replica.
    pub(super) fn replicas(&self) -> Replicas {
        let view = newest_view(&self.world);
        let map = PartitionMap::new(self.world.config(), &view);
        let mut replicas = Replicas::new();
        for partition in (0..map.partitions()).map(PartitionId) {
            for replica in map.replicas(partition) {
                let node = replica.endpoint.node;
                let is = |process: &&Process| process.node == node && process.kind == Kind::Data;
                let process = self.world.processes().iter().find(is).expect("members have processes");
                let worker = process.worker_machines().nth(replica.endpoint.worker.0.into());
                let contents = process.contents(worker.expect("placed on a worker that runs"), partition);
                let summary = |row: twofold_storage::store::RowContent| {
                    let mut hash = Digest::default();
                    hash.add_bytes(&row.body);
                    RowSummary {
                        table: row.table,
                        key: row.key,
                        version: row.version,
                        expiry: Some(row.expiry).filter(|expiry| expiry.0 > 0),
                        hash: hash.value(),
                    }
                };
                let rows = contents.into_iter().map(summary).collect();
                replicas.entry(partition).or_default().insert(node, rows);
            }
        }
        replicas
    }
}
