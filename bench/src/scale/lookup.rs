//! Single rows by their key: the definers of `twofold-bench lookup`, in clients of their own.

use std::sync::mpsc::channel;

use twofold_client::NewTable;
use twofold_proto::{Durability, catalog::schema::Schema, random::Random, time::Duration};

use super::{Load, Measured, Series, Size, actor::Said, cluster::Cluster, costs};
use crate::{
    keys::{Distribution, Keys},
    lookup::{
        definers::{Draw, Plan},
        rows::{COLUMN_BYTES, Operations, Phase, table},
    },
    measure::{Tally, Window},
};

const TABLE: &str = "bench_lookup";
/// Bytes of a row beyond its key.
const ROW_SIZE: usize = 100;
/// Until a phase begins: clients get to know the cluster first.
const HEAD_START: Duration = Duration::from_millis(500);

/// Fills a table, and measures reads or updates.
pub fn run(size: &Size<'_>, load: Load) -> Measured {
    let mut cluster = Cluster::new(size);
    let program = cluster.programs(1).remove(0);
    let created = cluster.block_on(async move {
        let columns = table(TABLE, ROW_SIZE / COLUMN_BYTES).columns;
        let new = columns.into_iter().fold(NewTable::new(TABLE), NewTable::column);
        program.create_table(new.primary_key(["id"])).await
    });
    let created = created.unwrap_or_else(|error| panic!("the table cannot be created: {error}"));
    let schema = Schema::new(created.definition().clone()).expect("it was created");
    let (sender, outcomes) = channel();
    let threads: Vec<usize> = (0..size.clients()).map(|_| cluster.definers(sender.clone())).collect();
    let rows = size.arguments.rows * size.workers();
    let mut random = Random::new(1);
    let mut phase = |cluster: &mut Cluster, phase, window| {
        for (place, &thread) in (0..).zip(&threads) {
            let bound = |place| rows * place / size.clients();
            let draw = match phase {
                Phase::Insert => Draw::Pass(bound(place)..bound(place + 1)),
                _ => Draw::Drawn(Keys::new(Distribution::Uniform, rows, 0.9, 0, random.fork())),
            };
            let in_flight = u32::from(size.count(Series::InFlight));
            let definers = size.arguments.definers.min(in_flight);
            let plan = Plan {
                operations: Operations::new(phase, &schema, 0),
                durability: Durability::Memory,
                draw,
                window,
                definers: definers as usize,
                batch: in_flight / definers,
                turn_limit: u32::MAX,
                schedule: None,
            };
            cluster.world.tell(thread, Said::Plan(Box::new(plan)));
        }
    };
    let finish = |cluster: &mut Cluster| {
        let (mut all, mut waiting) = (Tally::default(), size.clients());
        while waiting > 0 {
            cluster.world.run(cluster.world.now() + Duration::from_millis(1));
            for outcome in outcomes.try_iter() {
                all.merge(outcome.tally);
                waiting -= 1;
            }
        }
        assert!(all.failed.is_empty(), "operations have failed: {:?}", all.failed);
        all
    };
    let start = cluster.world.now() + HEAD_START;
    phase(&mut cluster, Phase::Insert, Window::unbounded(start));
    finish(&mut cluster);
    cluster.world.charge(costs::LOOKUP);
    let window =
        Window::timed(cluster.world.now(), size.arguments.warm_up, size.arguments.measure, Duration::ZERO);
    phase(&mut cluster, if load == Load::Read { Phase::Read } else { Phase::Update }, window);
    let work = cluster.measure(window, size.arguments.clock);
    let mut tally = finish(&mut cluster);
    Measured::new(size, load, tally.done, tally.latencies.histogram(), work)
}
