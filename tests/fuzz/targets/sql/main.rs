//! SQL text: split, parsed, bound, planned and evaluated on a few rows in memory.
#![no_main]

mod database;
mod generate;
mod tables;

use database::Database;

const SETUP: &str = r#"
    CREATE TABLE t (id INT PRIMARY KEY AUTO_INCREMENT, a BIGINT, b BIGINT UNSIGNED, p DECIMAL(18,4), w DECIMAL(38,10),
        f DOUBLE, s VARCHAR(20), x VARBINARY(20), d DATE, dt DATETIME(6), tm TIME(3), e ENUM('a','b'), j JSON,
        KEY (a, s), KEY (p), KEY (dt), KEY (f), UNIQUE (x));
    CREATE TABLE u (k VARCHAR(9) COLLATE utf8mb4_general_ci, c TINYINT, g FLOAT, ts TIMESTAMP, PRIMARY KEY (k, c));
    INSERT INTO t VALUES (1, 2, 3, 4.5, 6.7, 0.5, 'é1', 'x', '2024-02-29', '2024-01-31 01:02:03.4', '1:2:3', 'a', '[1]'),
        (2, -9223372036854775808, 18446744073709551615, -99999999999999.9999, 9999999999999999999999999999.9999999999,
        1.7e308, '', x'ff00', '9999-12-31', '9999-12-31 23:59:59.999999', '-838:59:59', 'b', '{"a": null}');
    INSERT INTO t (id) VALUES (3);
    INSERT INTO u VALUES ('a', 1, 1.5, '2024-01-01'), ('B ', -128, NULL, NULL)
"#;

thread_local! {
    static DATABASE: Database = {
        let mut database = Database::default();
        database.run(SETUP.as_bytes()).unwrap();
        database
    };
}

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(generate::seeds), |input: &[u8]| {
    _ = DATABASE.with(Database::clone).run(input);
});

libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    match generate::mutate(&data[..size], seed).filter(|text| text.len() <= max_size) {
        Some(text) => {
            data[..text.len()].copy_from_slice(&text);
            text.len()
        }
        None => libfuzzer_sys::fuzzer_mutate(data, size, max_size),
    }
});
