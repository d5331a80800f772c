//! How ALTER TABLE is carried out. `tests/sql/cases/alter_*.slt` check its results.

use crate::{
    tests::{bind, number, show_create, table},
    tree::Statement,
    *,
};

fn alteration(query: &str) -> TableAlteration {
    match bind(query).unwrap() {
        Statement::Define(ref define) if let Define::Alter(alteration) = &**define => (**alteration).clone(),
        other => panic!("{query}: {other:?}"),
    }
}

#[test]
fn the_cheapest_atomic_method_is_chosen() {
    let is_in_place =
        |query: &str| matches!(alteration(query).choose_method().unwrap(), AlterMethod::InPlace(_));
    for query in [
        "ALTER TABLE t ADD x INT NOT NULL, ADD y TEXT AFTER x, RENAME TO z, COMMENT 'z'",
        "ALTER TABLE t MODIFY b VARCHAR(20), MODIFY p DECIMAL(9,2), MODIFY n INT UNSIGNED, MODIFY at DATETIME(6)",
        "ALTER TABLE t ALTER c DROP DEFAULT, RENAME COLUMN a TO z, CHARSET latin1",
        "ALTER TABLE q DROP INDEX a, DROP INDEX k, RENAME INDEX bc TO k, ALGORITHM=INSTANT",
        "ALTER TABLE t ADD UNIQUE (c), LOCK=NONE",
        "ALTER TABLE t DROP n, DROP f, ADD n TEXT, ALGORITHM=INSTANT",
    ] {
        assert!(is_in_place(query), "{query}");
    }
    for query in [
        "ALTER TABLE t ADD x INT FIRST",
        "ALTER TABLE t ADD x DATE NOT NULL",
        "ALTER TABLE t ADD x INT AS (a + 1)",
        "ALTER TABLE t ADD x INT UNIQUE",
        "ALTER TABLE t DROP n, FORCE",
        "ALTER TABLE q DROP c",
        "ALTER TABLE t MODIFY b VARCHAR(9)",
        "ALTER TABLE t MODIFY b CHAR(10)",
        "ALTER TABLE t MODIFY b VARCHAR(10) COLLATE utf8mb4_bin",
        "ALTER TABLE t MODIFY c BIGINT",
        "ALTER TABLE t MODIFY p DECIMAL(9,3)",
        "ALTER TABLE t MODIFY p DECIMAL(8,2) UNSIGNED",
        "ALTER TABLE t MODIFY at DATETIME",
        "ALTER TABLE t MODIFY a INT AUTO_INCREMENT",
        "ALTER TABLE t ADD KEY (c), ADD KEY (p)",
        "ALTER TABLE t ADD KEY (c), LOCK=SHARED",
        "ALTER TABLE q DROP INDEX k, ADD UNIQUE k (b)",
        "ALTER TABLE t COMMENT 'twofold=FULLY_REPLICATED'",
        "ALTER TABLE t ALGORITHM=COPY",
        "ALTER TABLE w REMOVE PARTITIONING",
        "ALTER TABLE u PARTITION BY HASH (id)",
    ] {
        assert!(!is_in_place(query), "{query}");
    }
    let moved = alteration("ALTER TABLE u DROP a, MODIFY f DOUBLE FIRST, ADD x INT AFTER id, LOCK=SHARED");
    assert_eq!(
        moved.choose_method(),
        Ok(AlterMethod::Rebuild { copied: vec![(0, 3), (1, 0), (3, 2)], blocks_writes: true })
    );
}

#[test]
fn existing_rows_get_a_value_in_an_added_column() {
    let column =
        |definition: &str| alteration(&format!("ALTER TABLE t ADD x {definition}")).new.columns[7].clone();
    let shown = |definition: &str| {
        let column = column(definition);
        let mut table = table().table().clone();
        table.columns = vec![table.columns[0].clone(), table.columns[1].clone(), column.clone()];
        let line = show_create("t", &table).lines().nth(3).unwrap().trim().trim_end_matches(',').to_owned();
        (format!("{:?}", column.initial_value()), line.replace("`x` ", ""))
    };
    for (definition, held, told) in [
        ("INT", "Null", "int DEFAULT NULL"),
        ("INT DEFAULT 3", "Int(3)", "int DEFAULT '3'"),
        ("INT NOT NULL", "Int(0)", "int NOT NULL"),
        ("DECIMAL(4,2) NOT NULL", "Int(0)", "decimal(4,2) NOT NULL"),
        ("DOUBLE NOT NULL DEFAULT 1.5", "Float(1.5)", "double NOT NULL DEFAULT '1.5'"),
        ("VARCHAR(3) NOT NULL", "Text(\"\")", "varchar(3) NOT NULL"),
        ("TEXT NOT NULL", "Text(\"\")", "text NOT NULL"),
        ("BINARY(2) NOT NULL", "Binary([0, 0])", "binary(2) NOT NULL"),
        ("JSON NOT NULL", "Text(\"null\")", "json NOT NULL"),
        ("TIME NOT NULL", "Int(0)", "time NOT NULL"),
        ("YEAR NOT NULL", "UInt(0)", "year NOT NULL"),
        ("ENUM('a','b') NOT NULL", "Text(\"a\")", "enum('a','b') NOT NULL"),
        // It is 1970 in these tests.
        ("DATETIME DEFAULT NOW()", "Int(0)", "datetime DEFAULT CURRENT_TIMESTAMP"),
    ] {
        assert_eq!(shown(definition), (held.to_owned(), told.to_owned()), "{definition}");
    }
}

#[test]
fn invalid_clauses_have_mysqls_errors() {
    for (query, expected) in [
        ("ALTER TABLE t ADD C INT", 1060),
        ("ALTER TABLE t ADD x INT, ADD X INT", 1060),
        ("ALTER TABLE t ADD x INT AFTER y", 1054),
        ("ALTER TABLE t ADD x INT PRIMARY KEY", 1068),
        ("ALTER TABLE t ADD x INT AUTO_INCREMENT", 1075),
        ("ALTER TABLE t ADD x INT DEFAULT 'y'", 1067),
        ("ALTER TABLE nothing ADD x INT", 1146),
        ("ALTER TABLE mysql.databases ADD x INT", 1044),
        ("CREATE INDEX i ON nothing (c)", 1146),
        ("CREATE INDEX i ON t (nothing)", 1072),
        ("CREATE INDEX i ON t (c, c)", 1060),
        ("CREATE INDEX `PRIMARY` ON t (c)", 1280),
        ("ALTER TABLE t ADD INDEX x (c), ADD INDEX X (a)", 1061),
        ("DROP INDEX x ON t", 1091),
        ("ALTER TABLE t DROP INDEX x", 1091),
        ("CREATE INDEX i ON mysql.databases (name)", 1044),
    ] {
        assert_eq!(number(query), expected, "{query}");
    }
}
