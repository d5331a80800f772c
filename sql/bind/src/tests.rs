use twofold_proto::catalog::Table;
use twofold_sql_accounts::account::Identity;
use twofold_sql_syntax::parse;

use super::{tree::Statement, *};
pub(crate) use crate::test_tables::*;

pub(crate) fn show_create(name: &str, table: &Table) -> String {
    create_statement(name, table, None, &Default::default())
}

pub(super) fn number(query: &str) -> u16 {
    bind(query).map(|bound| panic!("{query}: {bound:?}")).unwrap_err().number()
}

pub(super) fn refused(query: &str) -> String {
    let error = bind(query).map(|bound| panic!("{query}: {bound:?}")).unwrap_err();
    if error.number() != 1235 {
        return error.to_string();
    }
    error.text.split_once("support '").unwrap().1.strip_suffix('\'').unwrap().to_owned()
}

#[test]
fn what_is_not_supported_is_named() {
    let cases = [
        ("SELECT * FROM t FULL JOIN t AS u ON t.a = u.a", "FULL JOIN"),
        ("SELECT a FROM t WHERE a IN (SELECT 1 LIMIT 1)", "LIMIT & IN/ALL/ANY/SOME subquery"),
        ("SELECT 1 INTO OUTFILE 'x'", "SELECT INTO OUTFILE and DUMPFILE"),
        ("SELECT (1, 2) + 1", "row values"),
        ("SELECT b COLLATE utf8mb4_swedish_ci FROM t", "collation utf8mb4_swedish_ci"),
        ("INSERT INTO t VALUES (1) RETURNING a", "RETURNING"),
        ("CREATE TABLE x (a INT PRIMARY KEY) COLLATE=utf8mb4_swedish_ci", "collation utf8mb4_swedish_ci"),
        ("CREATE TABLE x (a INT PRIMARY KEY) ENCRYPTION='Y'", "ENCRYPTION"),
        ("CREATE TABLE x (a INT PRIMARY KEY) COMMENT='twofold=COPIED'", "table COMMENT 'twofold=COPIED'"),
        ("SET @@persist_only.sql_mode = ''", "SET PERSIST_ONLY"),
        ("SHOW PROFILES", "SHOW PROFILES"),
    ];
    let wrong: Vec<_> = cases.into_iter().filter(|(query, name)| refused(query) != *name).collect();
    assert!(
        wrong.is_empty(),
        "{:#?}",
        wrong.iter().map(|(query, _)| (query, refused(query))).collect::<Vec<_>>()
    );
}

#[test]
fn what_is_wrong_has_its_number() {
    let cases = [
        ("SELECT x FROM t", 1054),
        ("SELECT at + INTERVAL 1 MILLISECOND FROM t", 1064),
        ("SELECT u.a FROM t", 1054),
        ("SELECT a FROM t WHERE x = 1", 1054),
        ("SELECT * FROM nothing", 1146),
        ("SELECT *", 1096),
        ("SELECT a, COUNT(*) FROM t", 1140),
        ("SELECT a, (SELECT b FROM u WHERE u.id = c) FROM t GROUP BY a", 1055),
        ("SELECT a FROM t WHERE COUNT(*) = 1", 1111),
        ("SELECT a FROM t ORDER BY 2", 1054),
        ("SELECT a FROM t, u", 1052),
        ("SELECT x.a FROM t, u x, t x", 1066),
        ("SELECT * FROM t JOIN u USING (c)", 1054),
        ("SELECT * FROM t JOIN u ON z.a = 1", 1054),
        ("SELECT * FROM t JOIN u ON t.a = x.id JOIN u x ON 1", 1054),
        ("SELECT x.* FROM t", 1051),
        ("SELECT * FROM (SELECT 1)", 1248),
        ("SELECT * FROM (SELECT 1 AS a, 2 AS a) x", 1060),
        ("SELECT * FROM (SELECT t.a) x, t", 1054),
        ("SELECT * FROM (SELECT 1) x (a, b)", 1353),
        ("SELECT 1 UNION SELECT 1, 2", 1222),
        ("SELECT a FROM t UNION SELECT 1 ORDER BY c", 1054),
        ("SELECT (SELECT 1, 2)", 1241),
        ("SELECT a FROM t WHERE a IN (SELECT id, a FROM u)", 1241),
        ("SELECT a FROM t WHERE a = (SELECT x FROM u)", 1054),
        ("UPDATE t SET c = (SELECT MAX(c) FROM t)", 1093),
        ("DELETE FROM t WHERE a IN (SELECT a FROM t x)", 1093),
        ("DELETE FROM t WHERE EXISTS (SELECT 1 FROM u WHERE u.a IN (SELECT x.a FROM t x))", 1093),
        ("SELECT a FROM t LIMIT -1", 1064),
        ("SELECT a FROM t LIMIT 1+1", 1064),
        ("INSERT INTO t (a) VALUES (1, 2)", 1136),
        ("INSERT INTO t (a, A) VALUES (1, 2)", 1110),
        ("INSERT INTO t (x) VALUES (1)", 1054),
        ("CREATE TABLE x (a INT, A INT, PRIMARY KEY (a))", 1060),
        ("CREATE TABLE x (a INT PRIMARY KEY, PRIMARY KEY (a))", 1068),
        ("CREATE TABLE x (a INT, PRIMARY KEY (b))", 1072),
        ("CREATE TABLE x (a INT PRIMARY KEY, b INT DEFAULT 'x')", 1067),
        ("CREATE TABLE x (a INT PRIMARY KEY, b INT NOT NULL DEFAULT NULL)", 1067),
        ("CREATE TABLE x (a INT PRIMARY KEY, b INT AUTO_INCREMENT)", 1075),
        ("CREATE TABLE x (a TEXT PRIMARY KEY)", 1170),
        ("CREATE TABLE x (a VARCHAR(3073) PRIMARY KEY)", 1071),
        ("CREATE TABLE x (a INT PRIMARY KEY, b CHAR(300))", 1074),
        ("CREATE TABLE x (a INT PRIMARY KEY, b DATETIME(7))", 1426),
        ("CREATE TABLE mysql.x (a INT PRIMARY KEY)", 1044),
        ("SELECT * FROM f WHERE ci = general", 1267),
        ("SELECT * FROM f WHERE CONCAT(ci, general) = 'x'", 1267),
        ("SELECT * FROM f WHERE ci COLLATE utf8mb4_bin = general COLLATE utf8mb4_0900_ai_ci", 1267),
        ("DROP DATABASE mysql", 1044),
    ];
    for (query, expected) in cases {
        assert_eq!(number(query), expected, "{query}");
    }
    let columns =
        |from: u32| (from..from + 4000).map(|name| format!("1 AS c{name}")).collect::<Vec<_>>().join(",");
    assert_eq!(number(&format!("SELECT {}, {}", columns(0), columns(4000))), 1117);
    // What a derived table has read before the first change is a copy.
    assert!(matches!(
        bind("UPDATE t SET c = (SELECT COUNT(*) FROM (SELECT a FROM t) d)"),
        Ok(Statement::Update(_))
    ));
}

#[test]
fn a_table_shows_how_it_was_made() {
    let shown = show_create("t", &table());
    let expected = "CREATE TABLE `t` (\n  `a` int NOT NULL,\n  `b` varchar(10) NOT NULL,\n  `c` bigint NOT NULL DEFAULT '7',\n  \
                    `p` decimal(8,2) DEFAULT NULL,\n  `f` double DEFAULT NULL,\n  `at` datetime(3) DEFAULT NULL,\n  \
                    `n` mediumint unsigned DEFAULT NULL,\n  PRIMARY KEY (`a`,`b`)\n\
                    ) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_0900_ai_ci";
    assert_eq!(shown, expected);
    // What is shown makes the same table.
    let Ok(Statement::Define(again)) = bind(&shown) else { panic!("{shown}") };
    let Define::CreateTable { table: again, .. } = *again else { panic!("{shown}") };
    assert_eq!((&again.columns, &again.primary_key), (&table().columns, &table().primary_key));
}

#[test]
fn collations_are_shown() {
    let shown = show_create("f", &texts());
    assert!(
        shown.contains("`bin` varchar(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_bin DEFAULT NULL,\n"),
        "{shown}"
    );
    assert!(
        shown.contains("`general` char(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci DEFAULT NULL,\n"),
        "{shown}"
    );
    assert!(shown.contains("`ci` varchar(9) NOT NULL,\n"), "{shown}");
    assert!(shown.ends_with("COLLATE=utf8mb4_0900_ai_ci"), "{shown}");
    assert_eq!(table_of(&shown.replace("`f`", "d.f")).columns, texts().columns);
    let collations = |options: &str| {
        let text =
            format!("CREATE TABLE d.x (a CHAR PRIMARY KEY, b TEXT COLLATE utf8mb4_general_ci) {options}");
        table_of(&text).columns.iter().map(|column| column.collation).collect::<Vec<_>>()
    };
    use twofold_proto::row::collation::Collation::*;
    assert_eq!(collations(""), [AiCi, GeneralCi]);
    assert_eq!(collations("CHARSET=utf8mb4 COLLATE=utf8mb4_bin"), [PaddedBinary, GeneralCi]);
}

/// By what the texts of a condition compare.
#[test]
fn the_strongest_collation_decides() {
    use twofold_proto::row::collation::Collation::*;
    let cases = [
        ("ci = 'x'", Some(AiCi)),
        ("'x' = bin", Some(Binary)),
        ("ci = bin", Some(Binary)),
        ("general LIKE ?", Some(GeneralCi)),
        ("UPPER(general) IN ('x', 'y')", Some(GeneralCi)),
        ("ci COLLATE utf8mb4_general_ci BETWEEN 'a' AND bin", Some(GeneralCi)),
        ("'a' = 'A'", Some(AiCi)),
        ("ci = 1", None),
        ("ci = b", None),
        ("IF(1, general, 'x') = 'y'", Some(GeneralCi)),
        ("(SELECT MAX(bin) FROM f x) = 'y'", Some(Binary)),
        ("(SELECT MAX(x.general) FROM f x WHERE x.ci = f.ci) = 'y'", Some(GeneralCi)),
        ("NULLIF(bin, 'x') = ?", Some(Binary)),
    ];
    for (condition, expected) in cases {
        let bound = bind(&format!("SELECT 1 FROM f WHERE {condition}"));
        let Ok(Statement::Select(select)) = bound else { panic!("{condition}: {bound:?}") };
        let found = match select.filter {
            Some(twofold_expr::expression::tree::Expr::Collated(_, collation)) => Some(collation),
            _ => None,
        };
        assert_eq!(found, expected, "{condition}");
    }
}

#[test]
fn unique_keys_are_shown() {
    let shown = show_create("q", &unique());
    let keys = "  UNIQUE KEY `a` (`a`),\n  UNIQUE KEY `bc` (`b`,`c`),\n  KEY `k` (`b`)\n";
    assert!(shown.contains(keys), "{shown}");
    let keys: Vec<String> =
        described_columns(unique().table()).iter().map(|row| row[3].render(SqlType::Text(9))).collect();
    assert_eq!(keys, ["PRI", "UNI", "MUL", ""]);
}

#[test]
fn rows_are_placed_by_columns_of_the_primary_key() {
    let shown = show_create("w", &placed());
    assert!(shown.ends_with("\nPARTITION BY KEY (`b`)"), "{shown}");
    let made = |by: &str| {
        let text = format!("CREATE TABLE x (a INT, b INT, c INT, PRIMARY KEY (a, b)) PARTITION BY KEY {by}");
        bind(&text).map(|bound| match bound {
            Statement::Define(define) => match *define {
                Define::CreateTable { table, .. } => table.distribution_key,
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        })
    };
    let error = |by: &str| made(by).unwrap_err().number();
    assert_eq!((made("()"), made("(b, A)"), made("(b)")), (Ok(vec![0, 1]), Ok(vec![0, 1]), Ok(vec![1])));
    assert_eq!((error("(c)"), error("(x)"), error("(a, a)")), (1503, 1072, 1060));
}

#[test]
fn a_comment_says_that_a_table_is_fully_replicated() {
    let made = |rest: &str| table_of(&format!("CREATE TABLE d.r (a INT, b INT, PRIMARY KEY (a, b)) {rest}"));
    let table = made("COMMENT=\"NDB_TABLE=FULLY_REPLICATED=1\" PARTITION BY KEY (a)");
    assert!(table.copies.is_some());
    let shown = show_create("r", &table);
    assert!(shown.ends_with(" COMMENT='twofold=FULLY_REPLICATED'\nPARTITION BY KEY (`a`)"), "{shown}");
    assert_eq!(table_of(&shown.replace("`r`", "d.r")), table);
    assert_eq!(made("COMMENT 'NDB_TABLE=FULLY_REPLICATED=0'").copies, None);
    // A column may have that name.
    assert!(bind("ALTER TABLE t ADD COLUMN comment INT").is_ok());
}

#[test]
fn comments_are_kept() {
    let text = "CREATE TABLE d.r (a INT PRIMARY KEY COMMENT 'it''s', b INT COMMENT '') COMMENT=\"a \\\\ b\"";
    let table = table_of(text);
    assert_eq!((table.comment.text(), &*table.columns[0].comment), ("a \\ b", "it's"));
    let shown = show_create("r", &table);
    assert!(shown.contains(" NOT NULL COMMENT 'it''s',\n  `b` int DEFAULT NULL,\n"), "{shown}");
    assert_eq!(table_of(&shown.replace("`r`", "d.r")), table);
    let long = |count| "ü".repeat(count);
    let number = |text: String| bind(&text).map_err(|error| error.number()).err();
    assert_eq!(number(format!("CREATE TABLE x (a INT PRIMARY KEY) COMMENT '{}'", long(2048))), None);
    assert_eq!(number(format!("CREATE TABLE x (a INT PRIMARY KEY) COMMENT '{}'", long(2049))), Some(1628));
    assert_eq!(number(format!("ALTER TABLE t ADD COLUMN x INT COMMENT '{}'", long(1024))), None);
    assert_eq!(number(format!("ALTER TABLE t ADD COLUMN x INT COMMENT '{}'", long(1025))), Some(1629));
}

#[test]
fn names_map_to_the_catalog_and_back() {
    for (catalog, shown) in [("d.t", "d.t"), ("t", "twofold.t"), ("a.b.c", "a.b.c")] {
        let name = TableName::from_catalog(catalog);
        assert_eq!((name.catalog().as_str(), name.to_string().as_str()), (catalog, shown));
    }
}

#[test]
fn tables_of_the_system_are_not_to_be_had_by_other_names() {
    for (query, expected) in [
        ("SELECT * FROM twofold.`mysql.user`", 1103),
        ("INSERT INTO twofold.`d.t` VALUES (1)", 1103),
        ("DROP TABLE twofold.`mysql.user`", 1103),
        ("INSERT INTO mysql.user VALUES (1)", 1044),
        ("UPDATE mysql.user SET user = 1", 1044),
        ("DELETE FROM mysql.user", 1044),
    ] {
        assert_eq!(number(query), expected, "{query}");
    }
}

#[test]
fn long_rows_are_refused_before_they_are_compared() {
    let row = |count: usize| format!("({})", vec!["1"; count].join(","));
    assert_eq!(number(&format!("SELECT {} < {}", row(20_000), row(20_000))), 1436);
    // What stands before IN is bound for each row behind it.
    let nested = |depth| {
        (0..depth).fold("1".to_owned(), |inner, _| format!("({inner}, 1) IN ({})", ["(1, 1)"; 10].join(", ")))
    };
    assert_eq!(number(&format!("SELECT {}", nested(12))), 1436);
    assert!(bind(&format!("SELECT {}", nested(3))).is_ok());
}

#[test]
fn columns_of_a_result_tell_where_they_are_from() {
    let Ok(Statement::Select(select)) = bind("SELECT x.a, c AS d, a+1, COUNT(*) FROM t x GROUP BY a, c")
    else {
        panic!()
    };
    let columns = select.columns(&[]);
    let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    assert_eq!(names, ["a", "d", "a+1", "COUNT(*)"]);
    let origin = columns[0].origin.as_ref().unwrap();
    assert_eq!((origin.database.as_str(), origin.table.as_str(), origin.in_key), ("d", "t", true));
    assert_eq!((columns[0].alias.as_str(), columns[2].origin.is_none()), ("x", true));
}

/// The sizes that `text` lets through must not overflow the stack here either.
#[test]
fn long_chains_fit_the_stack() {
    let chains = [
        format!("SELECT 1{}", " OR a = 1".repeat(1000)),
        format!("SELECT 1{}", "+1".repeat(255)),
        format!("SELECT a FROM t WHERE a = 1{}", " OR a = 1 AND b = 'x'".repeat(500)),
        format!("SELECT {}1{}", "(1 + ".repeat(14), ")".repeat(14)),
        format!("SELECT 1{}", " BETWEEN 1 AND 1".repeat(60)),
    ];
    for text in chains {
        // Bound, or refused; not ended.
        let _ = bind(&text);
    }
}

#[test]
fn copies_of_a_long_literal_are_bounded() {
    let list = format!("SELECT 0x{} IN (1{})", "61".repeat(1 << 20), ", 'a', 1".repeat(10_000));
    assert_eq!(number(&list), 1436);
}

#[test]
fn a_plan_holds_only_for_the_types_of_its_placeholders() {
    let parsed = parse("SELECT 1.5 + ? LIMIT ?").unwrap();
    let (session, values) = (Session::new(1, Identity::root()), ["0.10".into(), Datum::Int(1)]);
    let binder = Binder::new(&|_| None, &session, 0, &parsed).with_values(&values);
    binder.bind_statement().unwrap();
    let types = binder.placeholder_types();
    assert!(types.hold_for(&["1234.56".into(), Datum::UInt(7)]));
    for other in ["0.125".into(), "abc".into(), Datum::Double(0.1), Datum::Null] {
        assert!(!types.hold_for(&[other, Datum::Int(1)]));
    }
}

#[test]
fn a_shown_definition_creates_the_same_table() {
    let shown = r"CREATE TABLE `x` (
  `z` int(5) unsigned zerofill DEFAULT '00003',
  `f` float(7,3) unsigned DEFAULT '1.500',
  `w` decimal(65,30) DEFAULT NULL,
  `b` bit(10) DEFAULT b'101',
  `s` set('a','b') DEFAULT 'a,b',
  `t` text DEFAULT (concat(_utf8mb4'it\'s \\',`z`)),
  `v` enum('a') GENERATED ALWAYS AS (left(`t`,1)) VIRTUAL,
  `g` int GENERATED ALWAYS AS ((`z` * 2)) STORED NOT NULL COMMENT 'x',
  `id` bigint NOT NULL AUTO_INCREMENT,
  UNIQUE KEY `t` (`t`(10) DESC,`g`) USING BTREE COMMENT 'a=b',
  KEY `id` (`id`) USING HASH
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_0900_ai_ci";
    assert_eq!(show_create("x", &table_of(shown)), shown);
    let spread =
        show_create("x", &table_of("CREATE TABLE x (a INT, PRIMARY KEY (a DESC)) PARTITION BY HASH (a)"));
    assert!(
        spread.contains("PRIMARY KEY (`a` DESC)") && spread.ends_with("PARTITION BY HASH (`a`)"),
        "{spread}"
    );
}
