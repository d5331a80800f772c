//! Query scans: which worker is asked for what, and how streams are split.

use twofold_proto::{
    catalog::{
        Column,
        schema::{ColumnType, Schema},
    },
    format,
    ids::IndexId,
    limits::{QUERY_CACHED_PROGRAM_BYTES_MIN, QUERY_ITEMS_MAX, QUERY_PROGRAM_BYTES_MAX},
    message::{ALL_TAGS, QueryConf, QueryRef, QueryReq, QueryTarget, StepSource},
    row::index::EntryRange,
};

use super::*;
use crate::query::{Query, QuerySource, StepId, StepLimits, Streams};

/// A scan, submitted to a client that knows two nodes.
struct Scan {
    net: Net,
    streams: Streams,
    /// By token.
    submitted: Vec<StepId>,
    replies: Vec<Vec<u8>>,
}

fn query(source: QuerySource) -> Query {
    let table =
        Table { id: TableId(1), ..Table::new("t", vec![Column::new("id", ColumnType::U32)], vec![0]) };
    Query { schema: Arc::new(Schema::new(table).unwrap()), source, program: b"program".into(), limit: 0 }
}

fn ranges(partitions: &[Option<u16>]) -> QuerySource {
    let range = |number: u8| EntryRange { from: vec![number], to: Some(vec![number, 9]) };
    let ranges = (0..).zip(partitions).map(|(number, partition)| (range(number), partition.map(PartitionId)));
    QuerySource::Ranges { index: IndexId(2), ranges: ranges.collect() }
}

/// The partitions, the number of each range and the cursor of a step.
fn summary(body: &[u8]) -> (Vec<u16>, Vec<u8>, &[u8]) {
    let step = QueryReq::parse(body).unwrap();
    let StepSource::Ranges(ranges) = step.source else { panic!("{step:?}") };
    let partitions = step.partitions.iter().map(|partition| partition.0).collect();
    (partitions, ranges.iter().map(|range| range.from[0]).collect(), step.cursor)
}

impl Scan {
    fn new(query: Query) -> Scan {
        let mut net = Net::ready(1);
        let catalog =
            Catalog { version: 1, tables: vec![query.schema.table().clone()], ..Catalog::default() };
        net.tell(Endpoint::node(NodeId(1)), Kind::CatalogOrd, |out| {
            out.put(&format::encode(ClusterVersion::OLDEST, &catalog))
        });
        let streams = Streams::new(1, query, PARTITIONS, StepLimits::default()).unwrap();
        Scan { net, streams, submitted: Vec::new(), replies: Vec::new() }
    }

    /// Passes requests and answers between the scan and the client until both wait for a worker.
    fn run(&mut self) -> Result<(), ErrorCode> {
        loop {
            while let Some((id, request)) = self.streams.next_request() {
                self.net.submit(self.submitted.len() as u64, request);
                self.submitted.push(id);
            }
            let answers = self.net.answers();
            if answers.is_empty() {
                return Ok(());
            }
            for (token, answer) in answers {
                let reply = self.streams.on_answer(self.submitted[token as usize], answer);
                self.replies.extend(reply.map_err(|failure| failure.error.code)?);
            }
        }
    }

    fn step_at(&mut self, node: u16) -> Vec<u8> {
        self.run().unwrap();
        self.net.one(node, Kind::QueryReq)
    }

    fn confirm(&mut self, node: u16, step: &[u8], conf: QueryConf) {
        let request = QueryReq::parse(step).unwrap().request;
        self.net.tell(worker(node), Kind::QueryConf, |out| QueryConf { request, ..conf }.encode(out));
    }

    fn advance(&mut self, node: u16, step: &[u8], finished: u32, cursor: &[u8]) {
        self.confirm(
            node,
            step,
            QueryConf { finished, cursor: cursor.into(), reply: vec![1], ..QueryConf::default() },
        );
    }

    fn is_finished(&mut self) -> bool {
        self.run().unwrap();
        self.streams.is_finished() && self.net.client.is_idle()
    }
}

#[test]
fn a_small_table_takes_one_request_per_worker() {
    let mut scan = Scan::new(query(QuerySource::Table));
    for node in [11, 12] {
        assert!(!scan.is_finished());
        let step = scan.step_at(node);
        assert_eq!(QueryReq::parse(&step).unwrap().source, StepSource::Fragments(ALL_TAGS));
        scan.advance(node, &step, 1, b"");
    }
    assert!(scan.is_finished());
    assert_eq!(scan.replies.len(), 2);
}

#[test]
fn a_range_with_a_partition_goes_to_one_worker() {
    let mut scan = Scan::new(query(ranges(&[Some(1), None, Some(2)])));
    assert_eq!(summary(&scan.step_at(11)), (vec![0, 2, 4, 6], vec![1, 2], &b""[..]));
    assert_eq!(summary(&scan.step_at(12)), (vec![1, 3, 5, 7], vec![0, 1], &b""[..]));

    let mut scan = Scan::new(query(ranges(&[Some(3), Some(5)])));
    assert_eq!(summary(&scan.step_at(12)), (vec![3, 5], vec![0, 1], &b""[..]));
    assert_eq!(scan.net.arrived(11, 0), []);
    assert!(Scan::new(query(ranges(&[]))).is_finished());
}

#[test]
fn a_stream_follows_its_partitions_and_is_split_when_they_part() {
    let mut scan = Scan::new(query(ranges(&[None, Some(1), None])));
    scan.net.drop_node(11);
    let step = scan.step_at(12);
    scan.advance(12, &step, 1, b"cursor");
    let step = scan.step_at(12);
    assert_eq!(summary(&step), ((0..8).collect(), vec![1, 2], &b"cursor"[..]));

    scan.net.lives.insert(NodeId(11), life(11, 2));
    scan.net.see_view(vec![member(11, life(11, 2), 1), member(12, life(12, 1), 1)]);
    scan.net.refuse(12, QueryReq::parse(&step).unwrap().request, ErrorCode::NotServing);
    scan.net.pass(5);
    assert_eq!(summary(&scan.step_at(11)), (vec![0, 2, 4, 6], vec![2], &b""[..]));
    let step = scan.step_at(12);
    assert_eq!(summary(&step), (vec![1, 3, 5, 7], vec![1, 2], &b"cursor"[..]));

    scan.net.drop_node(12);
    assert_eq!(summary(&scan.step_at(11)), summary(&step));
}

#[test]
fn many_keys_travel_in_windows_that_follow_the_progress() {
    let keys = (0..3 * QUERY_ITEMS_MAX as u32).map(|key| key.to_be_bytes().into()).collect();
    let mut scan = Scan::new(query(QuerySource::Keys(keys)));
    for (sent, finished) in [(QUERY_ITEMS_MAX, 100), (200, 200), (400, 0)] {
        let step = scan.step_at(11);
        assert_eq!(QueryReq::parse(&step).unwrap().source.items(), sent);
        scan.advance(11, &step, finished, b"");
    }
    let step = scan.step_at(11);
    scan.advance(11, &step, 1000, b"");
    assert_eq!(scan.run(), Err(ErrorCode::Internal), "more keys are finished than were sent");
}

#[test]
fn a_sample_counts_first_and_then_reads_a_fraction_of_the_tags() {
    for (rows, tags) in [(0, None), (100, Some(ALL_TAGS / 4)), (5000, Some(ALL_TAGS))] {
        let mut scan = Scan::new(query(QuerySource::Sample { rows }));
        for (node, count) in [(11, 399), (12, 1)] {
            let step = scan.step_at(node);
            assert_eq!(QueryReq::parse(&step).unwrap().source, StepSource::Count);
            scan.confirm(
                node,
                &step,
                QueryConf { finished: 1, count, reply: vec![1], ..QueryConf::default() },
            );
        }
        assert_eq!(scan.is_finished(), tags.is_none());
        if let Some(tags) = tags {
            let step = scan.step_at(12);
            let step = QueryReq::parse(&step).unwrap();
            assert_eq!((step.source, step.counted), (StepSource::Fragments(tags), true));
        }
    }
}

#[test]
fn a_large_program_is_sent_again_only_if_the_worker_lacks_it() {
    let program = vec![7; QUERY_CACHED_PROGRAM_BYTES_MIN];
    let mut scan = Scan::new(Query { program, ..query(ranges(&[Some(0)])) });
    let step = scan.step_at(11);
    scan.advance(11, &step, 0, b"cursor");
    let step = scan.step_at(11);
    assert_eq!(QueryReq::parse(&step).unwrap().program, []);
    scan.confirm(11, &step, QueryConf::default());
    let step = scan.step_at(11);
    let step = QueryReq::parse(&step).unwrap();
    assert_eq!((step.program.len(), step.cursor), (QUERY_CACHED_PROGRAM_BYTES_MIN, &b"cursor"[..]));
    assert_eq!(scan.replies.len(), 1);
}

#[test]
fn an_unknown_table_is_retried_only_while_the_client_knows_it() {
    let mut scan = Scan::new(query(QuerySource::Table));
    for (table, result) in [(1, Ok(())), (2, Err(ErrorCode::StaleSchema))] {
        let request = QueryReq::parse(&scan.step_at(11)).unwrap().request;
        let target = QueryTarget { table: TableId(table), schema_version: 1, index: None };
        let refusal = QueryRef { request, target, error: Error::new(ErrorCode::StaleSchema, "so") };
        scan.net.tell(worker(11), Kind::QueryRef, |out| refusal.encode(out));
        assert_eq!(scan.run(), result);
        scan.net.pass(5);
    }
}

#[test]
fn invalid_queries_are_refused() {
    for (query, code) in [
        (
            Query { program: vec![0; QUERY_PROGRAM_BYTES_MAX + 1], ..query(QuerySource::Table) },
            ErrorCode::TooLarge,
        ),
        (query(ranges(&[Some(PARTITIONS)])), ErrorCode::Malformed),
        (query(QuerySource::Keys(vec![vec![0; 5000]])), ErrorCode::Malformed),
    ] {
        assert_eq!(Streams::new(1, query, PARTITIONS, StepLimits::default()).unwrap_err().code, code);
    }
}
