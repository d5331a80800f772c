//! Views: names, privileges and bounds. `tests/sql/cases/views.slt` compares their results with MySQL's.

use super::{client, client_of, rows, serve};
use crate::common::{mysql::Client, real::Real};

fn run(client: &mut Client, script: &str) {
    script.split(';').for_each(|statement| drop(client.done(statement)));
}

fn definition(client: &mut Client, view: &str) -> String {
    client.done(&format!("SHOW CREATE VIEW {view}")).texts()[0][1].clone()
}

#[test]
fn definitions_recreate_the_view() {
    let (mut client, _) = client();
    let prefix = "CREATE ALGORITHM=UNDEFINED DEFINER=`root`@`localhost` SQL SECURITY DEFINER VIEW";
    run(
        &mut client,
        "CREATE VIEW v AS SELECT *\nFROM t; CREATE DATABASE e; CREATE VIEW e.w AS SELECT (SELECT id FROM t)",
    );
    let query = |t: &str| format!("select {t}.`id` AS `id`,{t}.`s` AS `s`,{t}.`n` AS `n` from {t}");
    assert_eq!(definition(&mut client, "v"), format!("{prefix} `v` AS {}", query("`t`")));
    run(&mut client, "USE e");
    assert_eq!(definition(&mut client, "d.v"), format!("{prefix} `d`.`v` AS {}", query("`d`.`t`")));
    let shown = definition(&mut client, "w");
    assert_eq!(
        shown,
        format!("{prefix} `w` AS select (select `d`.`t`.`id` from `d`.`t`) AS `(SELECT id FROM t)`")
    );
    run(&mut client, &format!("DROP VIEW w; {shown}"));
    assert_eq!(definition(&mut client, "w"), shown);
    assert_eq!(client.done("SHOW CREATE TABLE w").texts()[0][1], shown);
    run(&mut client, "DROP DATABASE e");
    assert_eq!(rows(&mut client, "SELECT table_name FROM information_schema.views"), "v");
}

#[test]
fn cached_plans_follow_a_change() {
    let address = serve(Real::new(), 10);
    let (mut first, mut second) = (client_of(address), Client::connect(address));
    for (statement, value) in [("CREATE", "1"), ("ALTER", "2"), ("CREATE OR REPLACE", "3")] {
        first.done(&format!("{statement} VIEW v AS SELECT {value} AS a"));
        assert_eq!(rows(&mut second, "SELECT a FROM d.v"), value);
    }
    first.done("ALTER VIEW v AS SELECT CONNECTION_ID() AS a");
    assert_ne!(rows(&mut first, "SELECT a FROM d.v"), rows(&mut second, "SELECT a FROM d.v"));
    first.done("DROP VIEW v");
    assert_eq!(second.query("SELECT a FROM d.v").number(), 1146);
}

#[test]
fn privileges_follow_sql_security() {
    let address = serve(Real::new(), 10);
    let mut root = client_of(address);
    run(&mut root, "INSERT INTO t VALUES (1, 'secret', 2); CREATE DATABASE r; CREATE USER ann, bob");
    run(&mut root, "GRANT ALL ON r.* TO ann, bob; GRANT ALL ON d.* TO ann");
    run(
        &mut root,
        "CREATE VIEW r.by_root AS SELECT id FROM t; CREATE SQL SECURITY INVOKER VIEW r.own AS SELECT id FROM t",
    );
    let [mut ann, mut bob] = ["ann", "bob"].map(|user| Client::connect_as(address, user).unwrap());
    run(&mut ann, "USE r; CREATE VIEW by_ann AS SELECT n, CURRENT_USER() AS u FROM d.t");
    run(&mut ann, "CREATE VIEW nested AS SELECT * FROM own; CREATE VIEW plain AS SELECT n FROM d.t");
    run(&mut bob, "USE r");
    for (view, expected) in [("by_root", "1"), ("by_ann", "2,ann@%"), ("nested", "1"), ("plain", "2")] {
        assert_eq!(rows(&mut bob, &format!("SELECT * FROM {view}")), expected);
    }
    assert_eq!(rows(&mut ann, "SELECT * FROM own"), "1");
    for (statement, number) in [
        ("SELECT * FROM own", 1356),
        ("SELECT * FROM by_root, d.t", 1044),
        ("SELECT (SELECT s FROM d.t) FROM by_root", 1044),
        ("DELETE FROM by_root", 1044),
        ("CREATE VIEW v AS SELECT * FROM d.t", 1044),
        ("CREATE VIEW v AS SELECT * FROM own", 1356),
        ("CREATE VIEW d.v AS SELECT 1", 1044),
        ("CREATE DEFINER = root@localhost VIEW v AS SELECT 1", 1227),
        ("ALTER VIEW by_root AS SELECT 1", 1227),
        ("CREATE OR REPLACE VIEW by_root AS SELECT s FROM d.t", 1044),
    ] {
        assert_eq!(bob.query(statement).number(), number, "{statement}");
    }
    // A view of root's does not lend its privileges to a view of ann's.
    run(&mut root, "CREATE VIEW r.wrapper AS SELECT * FROM r.plain; REVOKE ALL ON d.* FROM ann");
    for view in ["plain", "nested", "wrapper"] {
        assert_eq!(bob.query(&format!("SELECT * FROM {view}")).number(), 1356, "{view}");
    }
    assert_eq!(root.query("SELECT * FROM r.plain").number(), 1356, "the definer's privileges count");
    run(&mut root, "CREATE VIEW hidden AS SELECT 1; CREATE VIEW twofold.tables AS SELECT s FROM d.t");
    run(&mut root, "CREATE VIEW accounts AS SELECT * FROM mysql.user");
    assert_eq!(root.query("DELETE FROM accounts").number(), 1044);
    assert_eq!(bob.query("SELECT * FROM twofold.tables").number(), 1044);
    assert_eq!(rows(&mut bob, "SELECT DISTINCT table_schema FROM information_schema.views"), "r");
    let described = "SELECT DISTINCT table_name FROM information_schema.columns WHERE table_schema <> 'information_schema'";
    // As in MySQL, a view is described even if its definer has lost the privileges for it.
    assert_eq!(rows(&mut bob, described), "by_ann by_root nested plain wrapper");
}

#[test]
fn expansion_is_bounded() {
    let (mut client, _) = client();
    client.done("INSERT INTO t (id) VALUES (1)");
    // The number of the first view in a chain that cannot be created, and the error.
    let mut chain = |name: &str, query: &dyn Fn(String) -> String| {
        client.done(&format!("CREATE VIEW {name}0 AS SELECT id FROM t"));
        let refused = (1..100).find_map(|level| {
            let statement = format!("CREATE VIEW {name}{level} AS {}", query(format!("{name}{}", level - 1)));
            Some((level, client.query(&statement).number())).filter(|(_, number)| *number != 0)
        });
        let (level, number) = refused.expect("the chain ends");
        let deepest = client.query(&format!("SELECT COUNT(id) FROM {name}{}", level - 1));
        assert!([0, number].contains(&deepest.number()), "{deepest:?}");
        (level, number)
    };
    assert_eq!(chain("deep", &|below| format!("SELECT id FROM {below}")), (69, 1436));
    assert_eq!(chain("wide", &|below| format!("SELECT a.id FROM {below} a, {below} b")), (9, 1436));
    let sum = "+1".repeat(240);
    assert_eq!(chain("sum", &|below| format!("SELECT id{sum} AS id FROM {below}")).1, 1436);
    assert_eq!(chain("high", &|below| format!("SELECT (SELECT id FROM {below}){sum} AS id")).1, 1436);
}
