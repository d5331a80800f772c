//! DBT2: the transactions of `twofold-bench dbt2 --driver native` as they are, in clients of their own.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use twofold_proto::{
    random::Random,
    time::{Duration, Time},
};

use super::{Load, Measured, Series, Size, cluster::Cluster, costs};
use crate::{
    dbt2::{
        counts::Counts,
        driver::{Database, Session},
        load::{Loaded, load},
        native::{NativeDatabase, NativeSession},
        random::Constants,
        schema::Sizes,
        transactions::{FaultClass, Terminal},
    },
    measure::{Latencies, Window},
};

const DATABASE: &str = "dbt2";
/// Connections that load.
const LOADERS: usize = 32;

/// Loads the tables, and measures the mix.
pub fn run(size: &Size<'_>) -> Measured {
    let mut cluster = Cluster::new(size);
    let for_all = |each| u64::from(size.count(each)) * size.workers();
    let sizes = Sizes { warehouses: for_all(Series::Warehouses), scale: size.arguments.scale };
    let client = |cluster| Rc::new(NativeDatabase { cluster, database: DATABASE.into() });
    let clients: Vec<Rc<NativeDatabase>> = cluster.programs(size.clients()).into_iter().map(client).collect();
    let first = clients[0].clone();
    let loaded = cluster.block_on(async move {
        load(&*first, sizes, 1, LOADERS).await?;
        Loaded::of(&mut first.connect().await?).await
    });
    let loaded = loaded.unwrap_or_else(|fault| panic!("{fault}"));
    cluster.world.charge(costs::DBT2);
    let mut random = Random::new(1);
    let constants = Constants::of_run(&mut random, loaded.last);
    let start = cluster.world.now();
    let window = Window::timed(start, size.arguments.warm_up, size.arguments.measure, Duration::ZERO);
    let counts = Rc::new(RefCell::new(Counts::new(window, size.arguments.measure)));
    let clock = cluster.world.clock();
    let terminals = cluster.spawn_all((0..for_all(Series::Terminals)).map(|number| {
        let client = clients[number as usize % clients.len()].clone();
        let terminal = Terminal::new(number, sizes, constants, random.fork());
        let (counts, clock) = (counts.clone(), clock.clone());
        async move {
            let session = client.connect().await.unwrap_or_else(|fault| panic!("{fault}"));
            sit(session, terminal, &clock, window.end, &counts).await;
        }
    }));
    let measured = cluster.measure(window, size.arguments.clock);
    cluster.finish(&terminals);
    let counts = counts.borrow();
    let (mut done, mut latencies) = (0, Latencies::default());
    for kind in &counts.kinds {
        done += kind.committed + kind.rolled_back;
        latencies.merge(kind.latencies.clone());
    }
    Measured::new(size, Load::Dbt2, done, latencies.histogram(), measured)
}

/// One transaction after the other, as long as there is time.
async fn sit(
    mut session: NativeSession,
    mut terminal: Terminal,
    clock: &Cell<Time>,
    end: Time,
    counts: &RefCell<Counts>,
) {
    while clock.get() < end {
        let (transaction, begun) = (terminal.next(), clock.get());
        let kind = transaction.kind();
        loop {
            match session.run(&transaction).await {
                Ok(done) => break counts.borrow_mut().done(kind, done, begun, clock.get()),
                Err(fault) if fault.class == FaultClass::Retry => {
                    counts.borrow_mut().fault(kind, fault, true);
                }
                Err(fault) => panic!("{kind}: {fault}"),
            }
        }
    }
}
