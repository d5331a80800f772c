//! The host's scans, with one request in flight.

use std::{collections::VecDeque, rc::Rc};

use twofold_cluster_client::{
    query::{Query, StepLimits, Streams},
    request::{Request, Results, Scope},
};
use twofold_proto::failure::Failure;
use twofold_sql_exec::{IndexScan, Pending, Replies};
use twofold_sql_runner::{Cluster, Name};

use super::host::Port;
use crate::workload::cursor::Cursor;

fn within(snapshot: Option<&Name>, request: Request) -> Request {
    match snapshot {
        Some(name) => Request::Within(Scope::Snapshot(name.handle()), Box::new(request)),
        None => request,
    }
}

pub struct PlainScan {
    port: Rc<Port>,
    scan: IndexScan,
    cursors: VecDeque<Cursor>,
    snapshot: Option<Rc<Name>>,
}

impl PlainScan {
    pub fn new(port: Rc<Port>, scan: IndexScan, snapshot: Option<Rc<Name>>) -> PlainScan {
        let cursors = match &scan.ranges {
            None => [Cursor::rows(0..port.tables().partitions)].into(),
            Some(of) => {
                let (index, partition, descending) = (of.index, of.partition, of.descending);
                let cursors = of.ranges.iter().map(|range| Cursor::Entries {
                    index,
                    partition,
                    range: Some(range.clone()),
                    descending,
                });
                if descending { cursors.rev().collect() } else { cursors.collect() }
            }
        };
        PlainScan { port, scan, cursors, snapshot }
    }
}

impl Replies<Results> for PlainScan {
    fn next(&mut self, rows: u32) -> Pending<'_, Result<Option<Results>, Failure>> {
        Box::pin(async move {
            let Some(cursor) = self.cursors.front_mut() else { return Ok(None) };
            let step = cursor.run(&self.scan.schema, rows, self.scan.program.clone());
            let answer = self.port.ask(within(self.snapshot.as_deref(), step)).await?;
            let results = cursor.take(&answer).cloned();
            if cursor.is_through() {
                self.cursors.pop_front();
            }
            Ok(results)
        })
    }

    fn is_finished(&self) -> bool {
        self.cursors.is_empty()
    }
}

pub struct QueryScan {
    port: Rc<Port>,
    streams: Streams,
    snapshot: Option<Rc<Name>>,
}

impl QueryScan {
    pub fn new(port: Rc<Port>, query: Query, limits: StepLimits, snapshot: Option<Rc<Name>>) -> QueryScan {
        let streams = Streams::new(port.new_handle(), query, port.tables().partitions, limits);
        QueryScan { port, streams: streams.expect("the executor's queries are valid"), snapshot }
    }
}

impl Replies<Vec<u8>> for QueryScan {
    fn next(&mut self, _: u32) -> Pending<'_, Result<Option<Vec<u8>>, Failure>> {
        Box::pin(async move {
            while let Some((id, request)) = self.streams.next_request() {
                let answer = self.port.ask(within(self.snapshot.as_deref(), request)).await?;
                if let Some(reply) = self.streams.on_answer(id, answer)? {
                    return Ok(Some(reply));
                }
            }
            Ok(None)
        })
    }
}
