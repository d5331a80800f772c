//! Disk tables whose rows really are cold.

mod damage;
mod fixture;
mod recovery;
mod space;

use crate::backup_commands::sql;
use fixture::Fixture;

#[test]
fn cold_rows_survive_a_failover_and_their_files_go_with_the_table() {
    let mut table = Fixture::start(&[]);
    table.update(40);
    table.cluster.done(&["kill", "data2", "--host"]);
    table.verify();
    table.wait_for_metric("data1", "misses_total", |misses| misses > 0);
    sql(&table.cluster, "DROP TABLE t");
    table.wait_for_no_row_files("data1");
}
