//! The bound forms of queries, where results alone do not show them. tests/sql/cases has the results and the errors.

use twofold_expr::expression::tree::Expr;

use crate::{
    tests::{bind, number, refused},
    tree::{Apply, Made, Part, Rows, Select, Statement, What},
    *,
};

fn select(query: &str) -> Select {
    match bind(query) {
        Ok(Statement::Select(select)) => *select,
        other => panic!("{query}: {other:?}"),
    }
}

fn parts(select: &Select) -> &[Part] {
    match &select.from.sources[0].rows {
        Rows::Made(Made { what: What::Parts(parts), .. }) => parts,
        other => panic!("{other:?}"),
    }
}

/// `length` common table expressions, each of which is `link` with `@` replaced by the name of the one before.
fn chain(length: usize, link: &str) -> String {
    let links = (1..=length)
        .map(|index| format!(", c{index} AS ({})", link.replace('@', &format!("c{}", index - 1))));
    format!("WITH c0 AS (SELECT 1 AS x){} SELECT x FROM c{length}", links.collect::<String>())
}

#[test]
fn the_expansion_of_common_table_expressions_is_bounded() {
    let check = || {
        select(&chain(63, "SELECT x + 1 AS x FROM @"));
        select(&chain(7, "SELECT l.x FROM @ l, @ r"));
        assert_eq!(number(&chain(100, "SELECT x FROM @")), 1436);
        assert_eq!(number(&chain(30, "SELECT l.x FROM @ l, @ r")), 1436);
        assert_eq!(number(&chain(30, "SELECT (1, 1) IN (SELECT x, x FROM @) AS x")), 1436);
        assert_eq!(number(&chain(30, &format!("SELECT (SELECT x FROM @){} AS x", " + 1".repeat(200)))), 1436);
        let long = format!("SELECT l.x, '{}' AS y FROM @ l, @ r", "a".repeat(1 << 20));
        assert_eq!(number(&chain(7, &long)), 1436);
    };
    #[expect(
        clippy::disallowed_types,
        reason = "only a new thread has a stack as large as a server thread's"
    )]
    let thread = std::thread::Builder::new().stack_size(12 << 20);
    thread.spawn(check).unwrap().join().unwrap();
}

#[test]
fn a_common_table_expression_sees_the_names_at_its_definition() {
    let shadowed = select(
        "WITH c AS (SELECT 1 AS x), d AS (SELECT x FROM c) SELECT (WITH c AS (SELECT 'a' AS x) SELECT x FROM d)",
    );
    assert_eq!(shadowed.columns(&[])[0].sql_type, SqlType::BIGINT);
    assert_eq!(number("WITH c AS (SELECT a) SELECT (SELECT * FROM c) FROM t"), 1054);
}

#[test]
fn a_subquery_of_a_grouped_query_runs_for_rows_only_if_rows_need_it() {
    let grouped = select(
        "SELECT (SELECT MAX(t.c)), SUM((SELECT t.n)), (SELECT t.a) FROM t WHERE (SELECT t.f) GROUP BY a",
    );
    let inputs =
        |applied: &[Apply]| applied.iter().flat_map(Apply::inputs).map(Expr::to_string).collect::<Vec<_>>();
    let group = grouped.group.as_ref().unwrap();
    assert_eq!(inputs(&grouped.applied), ["#4", "#6"]);
    assert_eq!(inputs(&group.applied), ["#1", "#0"]);
    assert_eq!(group.aggregates[1].argument.as_ref().unwrap().to_string(), "#8");
}

#[test]
fn a_row_subquery_becomes_exists() {
    let answers = |query| select(query).applied.iter().map(|apply| apply.subquery.answer).collect::<Vec<_>>();
    assert_eq!(answers("SELECT 1 FROM t WHERE n > 1 AND (a, c) IN (SELECT a, b FROM u)"), [Answer::Exists]);
    assert_eq!(answers("SELECT 1 FROM t WHERE (a, c) NOT IN (SELECT a, b FROM u)"), [Answer::Exists; 2]);
    assert_eq!(answers("SELECT (a, c) IN (SELECT a, b FROM u) FROM t"), [Answer::Exists; 2]);
}

#[test]
fn a_locking_clause_belongs_to_one_query() {
    let locks = |query| parts(&select(query)).iter().map(|part| part.select.lock).collect::<Vec<_>>();
    assert_eq!(locks("SELECT a FROM t UNION SELECT a FROM u FOR SHARE"), [Lock::None, Lock::Shared]);
    assert_eq!(locks("(SELECT a FROM t FOR UPDATE) UNION SELECT a FROM u"), [Lock::Exclusive, Lock::None]);
    assert_eq!(locks("(SELECT a FROM t) LIMIT 1 FOR UPDATE"), [Lock::Exclusive]);
    assert_eq!(locks("SELECT * FROM (SELECT a FROM t) d FOR UPDATE"), [Lock::None]);
    assert_eq!(locks("SELECT * FROM (SELECT a FROM t FOR UPDATE) d"), [Lock::Exclusive]);
}

#[test]
fn hints_reach_the_planner() {
    let hints = |hint: &str| select(&format!("SELECT 1 FROM u {hint}")).from.sources[0].hints.clone();
    assert_eq!(hints("USE INDEX (AB)"), IndexHints { ignored: vec![0, 2], force: false });
    assert_eq!(hints("FORCE INDEX (ab, f) IGNORE KEY (f)"), IndexHints { ignored: vec![0, 2], force: true });
    assert_eq!(hints("IGNORE INDEX (PRIMARY)"), IndexHints { ignored: vec![0], force: false });
    assert!(select("SELECT 1 FROM t STRAIGHT_JOIN u").from.straight);
    assert!(select("SELECT STRAIGHT_JOIN 1 FROM t, u").from.straight);
    assert!(!select("SELECT 1 FROM t JOIN u").from.straight);
}

#[test]
fn explain_and_analyze_have_their_statements() {
    use crate::tree::Explanation;
    assert!(matches!(
        bind("EXPLAIN FORMAT=TRADITIONAL SELECT 1"),
        Ok(Statement::Explain(_, Explanation::Table))
    ));
    assert!(matches!(
        bind("EXPLAIN FORMAT=TREE DELETE t FROM t, u"),
        Ok(Statement::Explain(_, Explanation::Tree))
    ));
    assert!(matches!(
        bind("EXPLAIN ANALYZE WITH c AS (SELECT 1) SELECT 1"),
        Ok(Statement::Explain(_, Explanation::Analyzed))
    ));
    let Ok(Statement::Analyze(tables)) = bind("ANALYZE LOCAL TABLE t, d.missing") else { panic!() };
    let found: Vec<_> = tables.iter().map(|(name, schema)| (name.to_string(), schema.is_some())).collect();
    assert_eq!(found, [("d.t".to_owned(), true), ("d.missing".to_owned(), false)]);
}

#[test]
fn the_remaining_gaps_are_named() {
    for (query, feature) in [
        ("ANALYZE TABLE t UPDATE HISTOGRAM ON a", "histograms"),
        ("SELECT (SELECT SUM(t.a + (SELECT 1))) FROM t", "a subquery in an aggregate of an outer query"),
        (
            "SELECT RANK() OVER () IN (SELECT id FROM u WHERE u.a = t.a) FROM t",
            "comparing a window function with a correlated or row subquery",
        ),
        (
            "INSERT INTO u (id) VALUES (1) ON DUPLICATE KEY UPDATE a = b, b = (SELECT 1 FROM t WHERE c = u.a)",
            "a subquery in SET that reads a column assigned before it",
        ),
    ] {
        assert_eq!(refused(query), feature, "{query}");
    }
}
