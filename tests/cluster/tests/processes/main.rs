//! Real processes, sockets, signals and kills. Not run by a bare `cargo test`; `cargo test --test processes` does.

mod alter;
mod auto_increment;
mod backup;
mod backup_bad_input;
mod backup_commands;
mod backup_failures;
mod bad_input;
mod bench;
mod changes;
mod client;
mod constraints;
mod dbt2;
mod disk;
mod disk_tables;
mod failover;
mod follower;
mod grpc;
mod kills;
mod large_values;
mod many;
mod metrics;
mod monitor;
mod moves;
mod network;
mod nodes;
mod operate;
mod redis;
mod register;
mod replication;
mod replies;
mod restricted;
mod sql;
mod sql_locked_rows;
mod sql_locks;
mod sql_session;
mod sql_snapshots;
mod sql_tables;
mod tls;
mod told;
mod transactions;
mod truncate;
mod upgrade;
mod user_locks;
mod whole_rows;

use std::thread;

use tokio::{runtime::Builder, sync::oneshot};

/// Runs this here, where it may block: what it spawns, connections too, goes on in another thread.
fn block_on(body: impl Future<Output = ()>) {
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let (end, ended) = oneshot::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(|| runtime.block_on(ended));
        runtime.handle().block_on(body);
        drop(end);
    });
}
