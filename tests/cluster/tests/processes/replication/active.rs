//! Active-active sites.

use serde_json::Value;

use super::{ONE_DATA_NODE, Site};

const TABLES: &str = "CREATE DATABASE shop;
    CREATE TABLE shop.item (id INT PRIMARY KEY, name VARCHAR(9), price DECIMAL(5,2) DEFAULT 1.5, day DATE DEFAULT '2020-02-29');
    CREATE TABLE shop.log (id INT AUTO_INCREMENT, site INT, PRIMARY KEY (id, site))";

#[test]
fn sites_converge_after_conflicts_across_a_cut_link() {
    let sites = Site::start_pair([ONE_DATA_NODE, &[]]);
    let [a, b] = &sites;
    for site in &sites {
        site.sql(TABLES);
    }
    a.sql(
        "INSERT INTO shop.item (id) VALUES (1), (2), (3); INSERT INTO shop.log (site) VALUES (0), (0), (0)",
    );
    check_unsuitable_tables(a);
    a.manage("enable --site 1 --database shop");
    b.manage("enable --site 1 --database shop");
    let link_to = |source: &Site| format!("add peer --mode active --source {}", source.address());
    a.refuses(&link_to(b), &["both have the site number 1"]);
    b.manage("disable --database shop");
    b.manage("enable --site 2 shop.item shop.log");
    a.manage(&link_to(b));
    b.manage(&link_to(a));
    sites.iter().for_each(|site| site.await_link("state", "streaming"));

    sites.iter().for_each(|site| site.proxy.stall(true));
    a.sql(
        "USE shop; UPDATE item SET name = 'a\"' WHERE id IN (1, 2); DELETE FROM item WHERE id = 3;
         INSERT INTO item (id, name) VALUES (4, 'a'), (5, 'a')",
    );
    sites.iter().for_each(|site| site.await_link("error", "cannot reach the source"));
    b.sql(
        "USE shop; UPDATE item SET name = 'b' WHERE id IN (1, 3); DELETE FROM item WHERE id = 2;
         INSERT INTO item (id, name) VALUES (4, 'b')",
    );
    // These statements are the latest, but change nothing, so they must not undo the other site's writes.
    a.sql("USE shop; INSERT IGNORE INTO item (id) VALUES (1); UPDATE item SET name = 'a' WHERE id = 4");
    // Site 2 has received the id 2, and no key would reveal a second row with it.
    for (site, expected) in [(a, "9\t8"), (b, "10\t8")] {
        let insert =
            "INSERT INTO shop.log (site) VALUES (@@auto_increment_offset), (@@auto_increment_offset)";
        assert_eq!(
            site.sql(&format!("{insert}; SELECT LAST_INSERT_ID(), @@auto_increment_increment")),
            expected
        );
    }
    sites.iter().for_each(|site| site.proxy.stall(false));
    for site in &sites {
        site.await_rows("SELECT id, name FROM shop.item ORDER BY id", "1\tb\n3\tb\n4\tb\n5\ta");
        site.await_rows("SELECT * FROM shop.log WHERE id > 3 ORDER BY id", "9\t1\n10\t2\n17\t1\n18\t2");
        assert_eq!(site.status()["links"][0]["conflicts"], 4);
    }

    let conflict = "SELECT winner, losing_row->>'$.name', local_time < remote_time, detected_at > NOW() - INTERVAL 1 HOUR
                    FROM mysql.replication_conflicts WHERE row_key->'$.id' = 1";
    assert_eq!([a.sql(conflict), b.sql(conflict)], ["remote\ta\"\t1\t1", "local\ta\"\t0\t1"]);
    assert!(
        a.manage("conflicts --table shop.item")
            .contains(r#"{"id": 4, "name": "a", "price": 1.50, "day": "2020-02-29"}"#)
    );
    assert_eq!(a.manage("conflicts --table shop.log"), "no conflicts\n");
    let newest: Value = serde_json::from_str(&b.manage("conflicts --json --limit 1")).unwrap();
    assert_eq!(newest["remote_site"], 1);

    let refused = a.try_sql("ALTER TABLE shop.item ADD added DATETIME DEFAULT NOW()");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("cannot converge"), "{refused:?}");

    // A link waits until its site has the columns of the source.
    a.sql("ALTER TABLE shop.item ADD n INT; UPDATE shop.item SET n = id");
    b.await_link("error", "column `n` of table `shop.item`");
    b.sql("ALTER TABLE shop.item ADD n INT");
    b.await_same(a, "SELECT * FROM shop.item ORDER BY id");

    // A table that is created again gets the rows that its link had delivered before.
    b.sql("USE shop; CREATE TABLE fresh LIKE item; DROP TABLE item; RENAME TABLE fresh TO item");
    b.manage("enable --site 2 shop.item");
    b.await_same(a, "SELECT * FROM shop.item ORDER BY id");
}

fn check_unsuitable_tables(site: &Site) {
    site.sql(
        "CREATE TABLE keyless (a INT); CREATE TABLE mail (id INT PRIMARY KEY, a INT UNIQUE);
         CREATE TABLE tree (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES tree (id))",
    );
    let reasons = ["`keyless`", "no primary key", "`mail`", "unique index", "`tree`", "foreign key"];
    site.refuses("enable --site 1 --database twofold", &reasons);
    site.refuses("enable --site 1 shop.item shop.nothing", &["`shop.nothing`"]);
    assert_eq!(site.status()["role"], "primary");
}
