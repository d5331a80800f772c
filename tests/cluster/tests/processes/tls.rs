//! Nodes that speak TLS, and clients that have to say who they are.

use std::{
    fs,
    io::{Read, Write},
    path::Path,
    process::{Command, Output},
};

use twofold_cluster_tests::{Cluster, PATIENCE, binary, eventually, run};

use crate::bad_input::{refused, text};

/// Runs `twofold` on a cluster, with this certificate.
pub fn twofold(cluster: &Cluster, certificate: &Path, arguments: &[&str]) -> Output {
    run(Command::new(binary("twofold"))
        .env("TWOFOLD_MGM", cluster.management())
        .env("TWOFOLD_API", format!("127.0.0.1:{}", cluster.port("api1", "grpc_port")))
        .env("TWOFOLD_TLS", certificate)
        .args(arguments))
}

#[track_caller]
pub fn done(output: &Output) -> String {
    assert!(output.status.success(), "{}", text(output));
    text(output)
}

#[test]
fn nodes_know_each_other_by_certificates() {
    let cluster = Cluster::start(&["--with-tls", "--mgm-nodes", "3"]);
    let own = cluster.file("certs/client");
    let ask = |arguments: &[&str]| twofold(&cluster, &own, arguments);
    assert!(done(&ask(&["show"])).contains("https://127.0.0.1:"));
    refused(&cluster.twofold(&["show"]), 1, &["cannot reach management node"]);
    done(&ask(&[
        "sql",
        "-e",
        "CREATE DATABASE shop; CREATE TABLE shop.fruit (name VARCHAR(9) PRIMARY KEY, n INT)",
    ]));
    done(&ask(&["set", "shop.fruit", "name=pear", "n=1"]));
    // The angel tells all management nodes, and the node copies from its buddy.
    let former = cluster.pid("data1");
    cluster.done(&["kill", "data1"]);
    done(&ask(&["set", "shop.fruit", "name=plum", "n=2"]));
    cluster.wait_for_new_life("data1", former);
    cluster.done(&["restart", "data2"]);
    assert!(done(&ask(&["get", "shop.fruit", "plum"])).contains('2'));
    assert!(done(&ask(&["top", "--once"])).contains("data2"));
    // Clients may do without TLS, unless they are turned away.
    let mut items = cluster.connect("api1", "memcached_port");
    items.write_all(b"set a 0 0 1\r\n1\r\n").unwrap();
    let mut answer = [0; 8];
    items.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"STORED\r\n");
    let of_others = tempfile::tempdir().unwrap();
    let config = cluster.file("twofold.toml").display().to_string();
    let dir = of_others.path().display().to_string();
    done(&run(Command::new(binary("twofold")).args(["certs", "--dir", &dir, "init", &config])));
    let stranger = twofold(&cluster, &of_others.path().join("client"), &["show"]);
    refused(&stranger, 1, &["is not signed by the authority in ca.pem"]);
}

#[test]
fn who_has_no_certificate_says_a_name_and_a_password() {
    let cluster = Cluster::start(&[]);
    done(&cluster.twofold(&[
        "sql",
        "-e",
        "CREATE DATABASE shop; CREATE TABLE shop.fruit (name VARCHAR(9) PRIMARY KEY, n INT);
         CREATE USER ann IDENTIFIED BY 'secret'; GRANT ALL ON shop.* TO ann; CREATE USER bob IDENTIFIED BY 'x';
         GRANT ALL ON twofold.* TO bob; SET PASSWORD FOR root@localhost = 'hidden'",
    ]));
    let password = cluster.file("password");
    let as_user = |name: &str, said: &str, arguments: &[&str]| {
        fs::write(&password, format!("{said}\n")).unwrap();
        let login = ["--user", name, "--password-file", password.to_str().unwrap()];
        cluster.twofold(&[arguments, &login].concat())
    };
    // For some seconds calls of one connection are known to be of who began it; each command here has its own.
    refused(&cluster.twofold(&["table", "list"]), 1, &["TF-1019", "authentication required"]);
    refused(
        &as_user("ann", "secrte", &["table", "list"]),
        1,
        &["authentication failed for user 'ann'@'localhost'"],
    );
    let listed = done(&as_user("ann", "secret", &["table", "list"]));
    assert!(listed.contains("shop.fruit") && !listed.contains("memcached"), "{listed}");
    done(&as_user("ann", "secret", &["set", "shop.fruit", "name=pear", "n=1"]));
    done(&as_user("root", "hidden", &["get", "shop.fruit", "pear"]));
    refused(
        &as_user("bob", "x", &["get", "shop.fruit", "pear"]),
        1,
        &["TF-1020", "has no access to table `shop.fruit`"],
    );
    refused(
        &as_user("bob", "x", &["sql", "-e", "SELECT * FROM shop.fruit"]),
        1,
        &["Access denied for user 'bob'@'%'"],
    );
    let converse = |said: &str, length: usize| {
        let mut items = cluster.connect("api1", "memcached_port");
        items.write_all(said.as_bytes()).unwrap();
        let mut answer = vec![0; length];
        items.read_exact(&mut answer).unwrap();
        String::from_utf8(answer).unwrap()
    };
    let refusal = "CLIENT_ERROR unauthenticated\r\n";
    assert_eq!(converse("get a\r\n", refusal.len()), refusal);
    let refusal = "CLIENT_ERROR authentication failure\r\n";
    assert_eq!(converse("set x 0 0 5\r\nbob y\r\n", refusal.len()), refusal);
    assert_eq!(converse("set x 0 0 5\r\nbob x\r\nset a 0 0 1\r\n1\r\n", 16), "STORED\r\n".repeat(2));
    done(&as_user("root", "hidden", &["sql", "-e", "ALTER USER bob WITH MAX_OPERATIONS_PER_SECOND 5"]));
    // What is let in at once, what waits a second for its turn, and more.
    let batch = "get a\r\n".repeat(100);
    let refusal = "SERVER_ERROR TF-3003";
    let answer = converse(&format!("set x 0 0 5\r\nbob x\r\n{batch}"), 8);
    assert_eq!(answer, "STORED\r\n");
    assert!(converse("set x 0 0 5\r\nbob x\r\nget a\r\n", 8 + refusal.len()).ends_with(refusal));
    // Who starts it does not have to know.
    cluster.done(&["restart", "api1"]);
    eventually(|| (cluster.status()["all_serve"] != true).then(|| "not all serve".into()));
}

#[test]
fn nobody_listens_to_strangers_unless_told_to() {
    let cluster = Cluster::start(&[]);
    let (management, dir) = (cluster.management(), tempfile::tempdir().unwrap());
    cluster.done(&["kill", "data2", "--host"]);
    cluster.done(&["kill", "api1"]);
    let node = |program: &str, arguments: &[&str]| {
        run(Command::new("timeout")
            .arg(PATIENCE.as_secs().to_string())
            .arg(binary(program))
            .args(["--mgm", &management, "--bind", "0.0.0.0"])
            .args(arguments))
    };
    let words = ["anyone who can reach 0.0.0.0:", "--tls DIR", "--insecure"];
    let dir = dir.path().display().to_string();
    refused(&node("twofold-datanode", &["--id", "12", "--dir", &dir]), 78, &words);
    refused(&node("twofold-apinode", &["--id", "21"]), 78, &words);
    refused(&node("twofold-apinode", &["--id", "21", "--tls", &dir]), 78, &["ca.pem"]);
}
