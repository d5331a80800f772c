//! SQL over gRPC.

use tonic::Streaming;

use super::*;
use crate::common::real::Real;

/// Like [`super::test`], with a real cluster.
fn test<F: Future<Output = ()>>(body: impl FnOnce(Client, Channel, Faults) -> F) {
    let cluster = Real::new();
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let faults = cluster.faults.clone();
        let channel = serve(cluster.start().await).await;
        body(TwofoldClient::new(channel.clone()).max_decoding_message_size(64 << 20), channel, faults).await;
    });
}

/// What a statement has come to.
#[derive(Default, Debug)]
struct Heard {
    columns: Vec<pb::SqlColumn>,
    rows: Vec<Vec<pb::Value>>,
    outcome: pb::SqlOutcome,
}

/// What the next statement comes to; `None` at the end.
async fn next(responses: &mut Streaming<pb::SqlResponse>) -> Result<Option<Heard>, Status> {
    let mut heard = Heard::default();
    while let Some(response) = responses.message().await? {
        if !response.columns.is_empty() {
            assert!(heard.columns.is_empty(), "columns come once");
            heard.columns = response.columns;
        }
        heard.rows.extend(response.rows.into_iter().map(|row| row.values));
        if let Some(outcome) = response.outcome {
            heard.outcome = outcome;
            return Ok(Some(heard));
        }
    }
    Ok(None)
}

fn request(sql: &str, parameters: Vec<pb::Value>) -> pb::SqlRequest {
    pb::SqlRequest { sql: sql.into(), parameters, database: String::new() }
}

/// Runs statements: what each has come to.
async fn run(client: &mut Client, sql: &str, parameters: Vec<pb::Value>) -> Result<Vec<Heard>, Status> {
    let mut responses = client.query(request(sql, parameters)).await?.into_inner();
    let mut all = Vec::new();
    while let Some(heard) = next(&mut responses).await? {
        all.push(heard);
    }
    Ok(all)
}

async fn rows(client: &mut Client, sql: &str) -> Vec<Vec<pb::Value>> {
    run(client, sql, Vec::new()).await.unwrap().pop().unwrap().rows
}

fn uint(value: u64) -> pb::Value {
    pb::Value { kind: Some(ValueKind::UintValue(value)) }
}

fn null() -> pb::Value {
    pb::Value { kind: Some(ValueKind::NullValue(true)) }
}

fn fails_with(status: &Status, code: Code, twofold: &str, number: &str, sentence: &str) {
    tells(status, code, twofold, sentence);
    assert_eq!(status.get_details_error_info().unwrap().metadata["mysql_number"], number);
}

#[test]
fn values_come_as_they_can_be_given() {
    test(async |mut client, _, _| {
        let made = "CREATE DATABASE d; USE d; CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, big BIGINT UNSIGNED, \
                    price DECIMAL(10,2), rate DOUBLE, name VARCHAR(20), data BLOB, day DATE, at DATETIME(3), span TIME, \
                    yes BOOL, nothing INT)";
        assert_eq!(run(&mut client, made, Vec::new()).await.unwrap().len(), 3);
        let values = vec![
            uint(u64::MAX),
            text("12.50"),
            pb::Value { kind: Some(ValueKind::FloatValue(0.25)) },
            text("Blåbær"),
            bytes(vec![0xff, 0]),
            text("2026-02-28"),
            text("2026-02-28 13:00:00.500"),
            text("-01:30:00"),
            int(1),
            null(),
        ];
        let columns = "big, price, rate, name, data, day, at, span, yes, nothing";
        let insert = format!("INSERT INTO d.t ({columns}) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)");
        let heard = run(&mut client, &insert, values.clone()).await.unwrap();
        assert_eq!((heard[0].outcome.affected_rows, heard[0].outcome.last_insert_id), (1, 1));
        let wherever = "big = ? AND price = ? AND rate = ? AND name = ? AND data = ? AND day = ? AND at = ? AND span = ? \
                        AND yes = ? AND nothing <=> ?";
        let select = format!("SELECT {columns} FROM d.t WHERE {wherever}");
        let heard = run(&mut client, &select, values.clone()).await.unwrap().remove(0);
        assert_eq!(heard.rows, [values]);
        let types: Vec<&str> = heard.columns.iter().map(|column| &*column.r#type).collect();
        let expected = [
            "bigint unsigned",
            "decimal(10,2)",
            "double",
            "varchar(20)",
            "blob",
            "date",
            "datetime(3)",
            "time",
            "tinyint(1)",
            "int",
        ];
        assert_eq!(types, expected);
        assert_eq!((&*heard.columns[0].name, heard.columns[0].nullable), ("big", true));
        // Without rows there are columns all the same.
        let heard = run(&mut client, "SELECT id FROM d.t WHERE id = 7", Vec::new()).await.unwrap();
        assert_eq!((heard[0].columns.len(), heard[0].rows.len()), (1, 0));
        let heard = run(&mut client, "SELECT 1 / 0", Vec::new()).await.unwrap().remove(0);
        assert_eq!((heard.rows, heard.outcome.warnings[0].mysql_number), (vec![vec![null()]], 1365));
    });
}

#[test]
fn several_statements_may_be_a_transaction_and_what_stays_open_is_undone() {
    test(async |mut client, _, _| {
        run(&mut client, "CREATE DATABASE d; CREATE TABLE d.t (id INT PRIMARY KEY, n INT)", Vec::new())
            .await
            .unwrap();
        let both = "BEGIN; INSERT INTO d.t VALUES (?, ?); INSERT INTO d.t VALUES (?, 0); COMMIT";
        let heard = run(&mut client, both, vec![int(1), int(10), int(2)]).await.unwrap();
        let open: Vec<bool> = heard.iter().map(|heard| heard.outcome.in_transaction).collect();
        assert_eq!(open, [true, true, true, false]);
        let heard = run(&mut client, "BEGIN; DELETE FROM d.t", Vec::new()).await.unwrap();
        assert_eq!(heard[1].outcome.affected_rows, 2);
        assert_eq!(
            rows(&mut client, "SELECT id, n FROM d.t ORDER BY id").await,
            [[int(1), int(10)], [int(2), int(0)]]
        );
        let failing = "BEGIN; INSERT INTO d.t VALUES (3, 0); INSERT INTO d.t VALUES (1, 0); COMMIT";
        let status = run(&mut client, failing, Vec::new()).await.unwrap_err();
        fails_with(&status, Code::AlreadyExists, "TF-1011", "1062", "1062 (23000): Duplicate entry '1'");
        let info = status.get_details_error_info().unwrap().metadata;
        assert_eq!((&*info["operation"], &*info["sqlstate"]), ("2", "23000"));
        assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM d.t").await, [[int(2)]]);
    });
}

#[test]
fn what_is_wrong_is_named() {
    test(async |mut client, _, faults| {
        let mut fails = async |sql: &str, values, code, twofold: &str, number: &str, sentence: &str| {
            let status = run(&mut client, sql, values).await.unwrap_err();
            fails_with(&status, code, twofold, number, sentence);
        };
        fails("SELEC 1", vec![], Code::InvalidArgument, "TF-1001", "1064", "SELEC").await;
        fails(" ; ", vec![], Code::InvalidArgument, "TF-1001", "1065", "empty").await;
        fails("SELECT 1 FROM d.t", vec![], Code::NotFound, "TF-1002", "1146", "'d.t'").await;
        fails("USE d", vec![], Code::NotFound, "TF-1002", "1049", "'d'").await;
        fails("XA RECOVER", vec![], Code::Unimplemented, "TF-1014", "1235", "support").await;
        let count = "2 placeholders (?), but 1 value";
        fails("SELECT ?, ?", vec![int(1)], Code::InvalidArgument, "TF-1001", "1064", count).await;
        fails("SELECT 1; SELECT ?, ?", vec![int(1)], Code::InvalidArgument, "TF-1001", "1064", count).await;
        fails("SELECT ?", vec![pb::Value::default()], Code::InvalidArgument, "TF-1008", "1366", "not set")
            .await;
        faults.lock().unwrap().push(Error::new(ErrorCode::Deadlock, "another transaction needed it"));
        let read = "BEGIN; SELECT * FROM twofold.memcached WHERE `key` = 'a' FOR UPDATE";
        fails(read, vec![], Code::Aborted, "TF-2001", "1213", "another transaction").await;
    });
}

#[test]
fn a_session_lasts_from_request_to_request() {
    test(async |mut client, _, _| {
        let (requests, receiver) = mpsc::channel(10);
        let mut responses = client.query_session(ReceiverStream::new(receiver)).await.unwrap().into_inner();
        let mut ask = async |sql: &str| {
            requests.send(request(sql, Vec::new())).await.unwrap();
            next(&mut responses).await.unwrap().unwrap()
        };
        ask("CREATE DATABASE d").await;
        assert_eq!(ask("USE d").await.outcome.database, "d");
        ask("CREATE TABLE t (id INT PRIMARY KEY)").await;
        ask("SET @a = 5").await;
        assert!(ask("BEGIN").await.outcome.in_transaction);
        ask("INSERT INTO t VALUES (@a)").await;
        let error = ask("INSERT INTO t VALUES (5)").await.outcome.error.unwrap();
        assert_eq!((&*error.code, error.mysql_number, &*error.sqlstate), ("TF-1011", 1062, "23000"));
        assert_eq!(error.grpc_code, Code::AlreadyExists as i32);
        let heard = ask("SELECT id FROM t").await;
        assert_eq!((heard.rows, heard.outcome.in_transaction), (vec![vec![int(5)]], true));
        let info = |rows: &[Vec<pb::Value>]| rows.iter().any(|row| row[1] == text("root"));
        assert!(info(&rows(&mut client.clone(), "SHOW PROCESSLIST").await));
        drop(requests);
        assert!(next(&mut responses).await.unwrap().is_none());
        assert_eq!(rows(&mut client, "SELECT COUNT(*) FROM d.t").await, [[int(0)]], "it was rolled back");
    });
}

#[test]
fn a_session_that_is_killed_says_so() {
    test(async |mut client, _, _| {
        let (requests, receiver) = mpsc::channel(10);
        let mut responses = client.query_session(ReceiverStream::new(receiver)).await.unwrap().into_inner();
        requests.send(request("SELECT CONNECTION_ID()", Vec::new())).await.unwrap();
        let number = next(&mut responses).await.unwrap().unwrap().rows.remove(0).remove(0);
        let Some(ValueKind::UintValue(number)) = number.kind else { panic!("{number:?}") };
        run(&mut client, &format!("KILL {number}"), Vec::new()).await.unwrap();
        let status = next(&mut responses).await.unwrap_err();
        fails_with(&status, Code::InvalidArgument, "TF-1001", "1317", "killed");
    });
}

/// Creates the rows 1 and 2 of `d.t`, and keeps the first locked until the result is dropped.
async fn lock_first_row(client: &mut Client) -> (mpsc::Sender<pb::SqlRequest>, Streaming<pb::SqlResponse>) {
    let setup = "CREATE DATABASE d; CREATE TABLE d.t (id INT PRIMARY KEY, n INT); INSERT INTO d.t VALUES (1, 0), (2, 0)";
    run(client, setup, Vec::new()).await.unwrap();
    let (requests, receiver) = mpsc::channel(10);
    let mut responses = client.query_session(ReceiverStream::new(receiver)).await.unwrap().into_inner();
    requests.send(request("BEGIN; UPDATE d.t SET n = 1 WHERE id = 1", Vec::new())).await.unwrap();
    for _ in 0..2 {
        assert_eq!(next(&mut responses).await.unwrap().unwrap().outcome.error, None);
    }
    (requests, responses)
}

#[test]
fn a_statement_that_is_cancelled_or_late_frees_its_locks() {
    test(async |mut client, _, _| {
        let _holder = lock_first_row(&mut client).await;
        let waits = "SET innodb_lock_wait_timeout = 1000; BEGIN; UPDATE d.t SET n = 9 WHERE id = 2; UPDATE d.t SET n = 9 WHERE id = 1";
        let second_row = "SELECT n FROM d.t WHERE id = 2 FOR UPDATE";
        let mut responses = client.query(request(waits, Vec::new())).await.unwrap().into_inner();
        for _ in 0..3 {
            assert!(next(&mut responses).await.unwrap().is_some());
        }
        drop(responses);
        assert_eq!(rows(&mut client, second_row).await, [[int(0)]]);

        let mut late = tonic::Request::new(request(waits, Vec::new()));
        // Said to the server alone: a client that kept it would be the first to say so.
        late.metadata_mut().insert("grpc-timeout", "2S".parse().unwrap());
        let mut responses = client.query(late).await.unwrap().into_inner();
        let status = loop {
            match next(&mut responses).await {
                Ok(heard) => assert!(heard.is_some()),
                Err(status) => break status,
            }
        };
        assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
        assert_eq!(rows(&mut client, second_row).await, [[int(0)]]);
    });
}

#[test]
fn max_execution_time_ends_a_wait() {
    test(async |mut client, _, _| {
        let _holder = lock_first_row(&mut client).await;
        let (requests, receiver) = mpsc::channel(10);
        let mut responses = client.query_session(ReceiverStream::new(receiver)).await.unwrap().into_inner();
        let waits = "BEGIN; UPDATE d.t SET n = 9 WHERE id = 2; SELECT /*+ MAX_EXECUTION_TIME(500) */ n FROM d.t WHERE id = 1 FOR UPDATE";
        requests.send(request(waits, Vec::new())).await.unwrap();
        for _ in 0..2 {
            assert_eq!(next(&mut responses).await.unwrap().unwrap().outcome.error, None);
        }
        let error = next(&mut responses).await.unwrap().unwrap().outcome.error.unwrap();
        assert!(format!("{error:?}").contains("3024"), "{error:?}");
        requests.send(request("COMMIT", Vec::new())).await.unwrap();
        assert_eq!(next(&mut responses).await.unwrap().unwrap().outcome.error, None);
        assert_eq!(rows(&mut client, "SELECT n FROM d.t WHERE id = 2").await, [[int(9)]]);
    });
}

#[test]
fn a_large_result_waits_for_its_reader() {
    let cluster = Real::new();
    let handed_out = cluster.handed_out.clone();
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let mut client =
            TwofoldClient::new(serve(cluster.start().await).await).max_decoding_message_size(64 << 20);
        large_reads(&mut client, 0).await;
        // 128 rows of a megabyte.
        let all = "SELECT a.value FROM twofold.memcached a, twofold.memcached b WHERE b.`key` <= 'h'";
        let mut responses = client.query(request(all, Vec::new())).await.unwrap().into_inner();
        until("rows that wait", || handed_out.bytes() > 1 << 20).await;
        let (mut count, mut peak) = (0, 0);
        while let Some(response) = responses.message().await.unwrap() {
            count += response.rows.len();
            peak = handed_out.bytes().max(peak);
        }
        assert_eq!(count, 128);
        // What is read ahead of the two tables is a part of it.
        assert!(peak < 24 << 20, "{peak}");
        until("all is read", || handed_out.bytes() == 0).await;
    });
}
