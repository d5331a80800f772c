//! What `mariadb-dump` writes of a database, the `mariadb` command line reads: the same tables with the same rows.

use std::{
    fs::File,
    io::{Seek, Write},
    net::SocketAddr,
    process::{Command, Stdio},
};

use crate::{
    common::{mysql::Client, real::Real},
    real_mariadb::RealMariadb,
    sql::serve,
};

/// Tables of a database that is dumped, with all that is easily lost.
const TABLES: [&str; 10] = [
    "CREATE TABLE kinds (id INT PRIMARY KEY, i BIGINT, u BIGINT UNSIGNED, d DECIMAL(10,2), f DOUBLE, s VARCHAR(20) DEFAULT 'it''s', \
     c CHAR(5), b VARBINARY(300), t TEXT, day DATE, at DATETIME(3), yes BOOL NOT NULL DEFAULT 1, e ENUM('x', 'it''s') DEFAULT 'x', \
     w DECIMAL(38,10), y YEAR, span TIME(2), KEY (i), UNIQUE KEY us (u, s))",
    r"INSERT INTO kinds VALUES (1, -9223372036854775808, 18446744073709551615, -0.05, 1e-20, 'a\\b''c\n\t%', 'ä', X'00FF270A5C1A0D', 'x;y -- z /* */', '2024-02-29', '2024-02-29 01:02:03.456', 0, 'it''s', -1234567890123456789012345678.0123456789, 2024, '-100:00:01.5')",
    "INSERT INTO kinds (id, d) VALUES (2, 99999999.99), (3, NULL)",
    "CREATE TABLE counted (id INT PRIMARY KEY AUTO_INCREMENT, n INT)",
    "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO'",
    "INSERT INTO counted VALUES (0, 1), (7, 2)",
    "CREATE TABLE `odd ``name` (`a b` INT, c INT, PRIMARY KEY (c, `a b`))",
    "CREATE TABLE many (a INT PRIMARY KEY, b INT)",
    "CREATE DEFINER = root@localhost VIEW seen (k, text) AS SELECT id, CONCAT(s, 'ä */') FROM kinds WHERE id < 3",
    "CREATE SQL SECURITY INVOKER VIEW a_view_of_it AS SELECT * FROM seen JOIN counted ON n = k",
];

/// Runs a client's program; what it reads and writes are files.
fn client(program: &str, address: SocketAddr, arguments: &[&str], input: Option<File>) -> File {
    let output = tempfile();
    let mut command = Command::new(program);
    command.args(["--no-defaults", "--protocol=tcp", "--host=127.0.0.1", "--user=root"]);
    command.arg(format!("--port={}", address.port())).args(arguments);
    command.stdin(input.map_or_else(Stdio::null, Stdio::from)).stdout(output.try_clone().unwrap());
    let ended = command.stderr(Stdio::piped()).spawn().expect(program).wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success() && said.is_empty(), "{program} {arguments:?}: {said}");
    rewound(output)
}

/// A file without a name.
fn tempfile() -> File {
    let name = std::env::temp_dir().join(format!(
        "twofold-dump-{}-{:?}",
        std::process::id(),
        std::thread::current().id()
    ));
    let file = File::options().read(true).write(true).create(true).truncate(true).open(&name).unwrap();
    std::fs::remove_file(name).unwrap();
    file
}

fn rewound(mut file: File) -> File {
    file.rewind().unwrap();
    file
}

/// Definitions and rows of the tables of a database.
fn contents(client: &mut Client, database: &str, definitions: bool) -> Vec<Vec<Vec<String>>> {
    client.done(&format!("USE {database}"));
    let mut all = vec![client.done("SHOW TABLES").texts()];
    for table in all[0].clone() {
        let name = table[0].replace('`', "``");
        if definitions {
            all.push(client.done(&format!("SHOW CREATE TABLE `{name}`")).texts());
        }
        all.push(client.done(&format!("SELECT * FROM `{name}` ORDER BY 1")).texts());
    }
    all
}

fn fill(client: &mut Client) {
    // By a collation that both have.
    for text in ["CREATE DATABASE d COLLATE utf8mb4_general_ci", "USE d"].into_iter().chain(TABLES) {
        client.done(text);
    }
    // More tokens than the parser is given at once.
    let rows: Vec<String> = (0..60_000).map(|number| format!("({},{})", number % 300, number % 7)).collect();
    client.done(&format!("REPLACE INTO many VALUES {}", rows.join(",")));
}

#[test]
#[ignore = "it needs a MariaDB"]
fn dumps_are_read_again() {
    let address = serve(Real::new(), 10);
    let mut ours = Client::connect(address);
    fill(&mut ours);
    // A row of almost as much as a row may have.
    ours.done("CREATE TABLE large (id INT PRIMARY KEY, t MEDIUMTEXT)");
    ours.done(&format!("INSERT INTO large VALUES (1, '{}'), (2, '')", "long ".repeat(200_000)));
    let expected = contents(&mut ours, "d", true);
    for options in [
        &[][..],
        &["--single-transaction", "--routines", "--events"],
        &["--skip-opt"],
        &["--net-buffer-length=15M", "--hex-blob", "--quick"],
    ] {
        let dump = client("mariadb-dump", address, &[options, &["d"]].concat(), None);
        ours.done("CREATE DATABASE copy");
        client("mariadb", address, &["copy"], Some(dump));
        assert!(contents(&mut ours, "copy", true) == expected, "{options:?}: the copy differs");
        ours.done("DROP DATABASE copy");
    }
    let dump = client("mariadb-dump", address, &["--databases", "d"], None);
    ours.done("DROP DATABASE d");
    client("mariadb", address, &[], Some(dump));
    assert!(contents(&mut ours, "d", true) == expected, "the database differs");
}

#[test]
#[ignore = "it needs a MariaDB"]
fn dumps_of_a_real_one_are_read() {
    let server = RealMariadb::start();
    let mut real = Client::connect(server.address());
    real.done("SET NAMES utf8mb4 COLLATE utf8mb4_nopad_bin");
    fill(&mut real);
    let mut dump = client("mariadb-dump", server.address(), &["--databases", "d"], None);
    // What is behind the last statement has to be there, too.
    dump.seek(std::io::SeekFrom::End(0)).unwrap();
    dump.write_all(b"INSERT INTO d.counted (n) VALUES (3);\n").unwrap();
    real.done("INSERT INTO d.counted (n) VALUES (3)");
    let address = serve(Real::new(), 10);
    client("mariadb", address, &[], Some(rewound(dump)));
    let read = contents(&mut Client::connect(address), "d", false);
    assert!(read == contents(&mut real, "d", false), "what was read differs");
}
