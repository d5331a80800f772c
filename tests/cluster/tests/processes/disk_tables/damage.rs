//! Row files are overwritten, truncated or deleted.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::PathBuf,
};

use twofold_cluster_tests::eventually;

use super::fixture::{Fixture, ROWS, VALUE};
use crate::{
    backup_commands::{ONE_NODE, rows},
    sql_session::Session,
};

/// The SQL error number of `TF-9002`.
const ROW_DAMAGED: u32 = 1024;

#[derive(Clone, Copy, Debug)]
enum Damage {
    Overwritten,
    Truncated,
    Deleted,
}

/// Damages the oldest row file of `data1`.
fn damaged(options: &[&str], damage: Damage) -> (Fixture, PathBuf) {
    let table = Fixture::start(options);
    table.restart_from_checkpoints("data1");
    let path = table.files("data1", "rows-").remove(0);
    let file = File::options().write(true).open(&path).unwrap();
    let middle = file.metadata().unwrap().len() / 2;
    match damage {
        Damage::Overwritten => file.write_all_at(&vec![0; middle as usize / 2], middle).unwrap(),
        Damage::Truncated => file.set_len(middle + 1).unwrap(),
        // A running node could go on reading through its descriptor.
        Damage::Deleted => {
            table.cluster.done(&["stop"]);
            fs::remove_file(&path).unwrap();
            table.cluster.done(&["start"]);
        }
    }
    (table, path)
}

#[test]
fn the_buddy_repairs_the_whole_file() {
    for damage in [Damage::Overwritten, Damage::Truncated, Damage::Deleted] {
        println!("{damage:?}");
        let (table, path) = damaged(&[], damage);
        table.verify();
        table.wait_for_metric("data1", "repaired_rows_total", |rows| rows > 0);
        table.wait_for_metric("data1", "compactions_total", |compactions| compactions > 0);
        table.wait_for_metric("data1", "compacting", |workers| workers == 0);
        eventually(|| path.exists().then(|| format!("{} has not been replaced", path.display())));
        table.wait_for_metric("data1", "damaged_rows_total", |rows| {
            rows == table.metric("data1", "repaired_rows_total")
        });
        let log = fs::read_to_string(table.cluster.file("data1.log")).unwrap();
        assert!(log.contains(path.file_name().unwrap().to_str().unwrap()), "{log}");
        // This also reads the rows for which data1 was only the backup.
        table.cluster.done(&["kill", "data2", "--host"]);
        table.verify();
    }
}

#[test]
fn without_a_buddy_a_damaged_row_is_an_error_until_it_is_deleted() {
    for damage in [Damage::Overwritten, Damage::Truncated, Damage::Deleted] {
        println!("{damage:?}");
        let (table, path) = damaged(ONE_NODE, damage);
        let scan = format!("SELECT COUNT(*) FROM t WHERE v = {VALUE}");
        let error = table.try_sql(&scan).unwrap_err();
        assert!(error.contains("TF-9002"), "{error}");
        let mut intact = 0;
        crate::block_on(async {
            let mut session = Session::open(&table.cluster, "api1").await;
            for id in 0..ROWS {
                let read = session.query(&format!("SELECT v = {VALUE} FROM t WHERE id = {id}")).await;
                if read == Err(ROW_DAMAGED) {
                    let update = format!("UPDATE t SET generation = generation + 1 WHERE id = {id}");
                    assert_eq!(session.query(&update).await, Err(ROW_DAMAGED));
                    let inserted = session.query(&format!("INSERT INTO t (id) VALUES ({id})")).await;
                    assert!(matches!(inserted, Err(1062 | ROW_DAMAGED)), "{inserted:?}");
                    session.done(&format!("DELETE FROM t WHERE id = {id}")).await;
                } else {
                    assert_eq!(read.as_deref(), Ok("1"), "row {id}");
                    intact += 1;
                }
            }
        });
        assert!((ROWS / 2..ROWS).contains(&intact), "{intact} rows are intact");
        assert_eq!(rows(&table.cluster, &scan), intact.to_string());
        eventually(|| path.exists().then(|| format!("{} has not been deleted", path.display())));
    }
}
