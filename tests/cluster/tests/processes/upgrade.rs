//! Data directories written by a release, opened with this build. `fixtures/record` made them.

use std::{
    fs,
    io::{Read, Write},
    path::Path,
    process::Command,
};

use twofold_cluster_tests::{Cluster, run};

use crate::bad_input::text;

#[test]
fn data_of_release_0_1_0_keeps_its_meaning() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/0.1.0");
    let read = |name| fs::read_to_string(fixture.join(name)).unwrap();
    // The first start only writes a configuration with free ports.
    let cluster = Cluster::start(&["--data-nodes", "2", "--replicas", "1"]);
    cluster.done(&["stop"]);
    for node in ["mgm1", "data1", "data2"] {
        fs::remove_dir_all(cluster.file(node)).unwrap();
    }
    let unpacked =
        run(Command::new("tar").arg("-xzf").arg(fixture.join("data.tar.gz")).current_dir(cluster.dir()));
    assert!(unpacked.status.success(), "{}", text(&unpacked));
    cluster.done(&["start"]);
    let sql = |statements: &str| text(&cluster.twofold(&["sql", &format!("--execute={statements}")]));
    assert_eq!(sql(&read("check.sql")), read("expected.txt"));

    let (mut memcached, mut items) = (cluster.connect("api1", "memcached_port"), String::new());
    memcached.write_all(b"get checkpointed logged\r\nquit\r\n").unwrap();
    memcached.read_to_string(&mut items).unwrap();
    assert_eq!(items, "VALUE checkpointed 7 3\r\none\r\nVALUE logged 7 3\r\ntwo\r\nEND\r\n");

    for (password, admitted) in [("fixture", true), ("wrong", false)] {
        let file = cluster.file("password");
        fs::write(&file, password).unwrap();
        let login =
            ["sql", "d", "--user", "ann", "--password-file", file.to_str().unwrap(), "-e", "SELECT 1"];
        assert_eq!(cluster.twofold(&login).status.success(), admitted, "{password}");
    }

    // A new utf8mb4_bin column pads, survives a restart, and can be joined with an old one that does not pad.
    let copy = "CREATE TABLE d.padded (k VARCHAR(9) COLLATE utf8mb4_bin PRIMARY KEY); INSERT INTO d.padded VALUES ('a ')";
    assert_eq!(sql(copy), "");
    cluster.done(&["stop"]);
    cluster.done(&["start"]);
    assert_eq!(sql("SELECT id FROM d.padded p JOIN d.c_mb4_bin USING (k) WHERE p.k = 'a'"), "id\n2\n");
    assert_eq!(sql("SELECT MAX(id) AS id FROM d.counted"), "id\n513\n");
}
