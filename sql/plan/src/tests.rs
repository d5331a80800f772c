//! Statement → what the cluster is asked, as text.

use twofold_expr::{
    aggregate::AggregateKind,
    budget::Kept,
    error::SqlError,
    expression::{Context, tree::Expr},
    value::Datum,
};
use twofold_proto::{
    catalog::unique::entry_text,
    operation::{
        Change,
        filter::{Condition, Filter, FilterBuilder},
    },
    row::{collation::Collation, key::key_text},
};
use twofold_sql_bind::tree::{BoundTable, Select, Statement};

use super::{
    access_path::{access, has_collation},
    *,
};
use crate::{filter::push_down, test_tables::bind};

fn conditions(filter: Filter<'_>) -> String {
    let texts = filter.conditions().map(|condition| match condition.unwrap() {
        Condition::Column { column, comparison, value } => {
            format!("#{column} {comparison:?} {}", value.excerpt())
        }
        Condition::IsNull(column) => format!("#{column} is null"),
        Condition::IsNotNull(column) => format!("#{column} is not null"),
        Condition::All(list) => format!("all({})", conditions(list)),
        Condition::Any(list) => format!("any({})", conditions(list)),
        other => format!("{other:?}"),
    });
    texts.collect::<Vec<_>>().join(", ")
}

/// The changes of these assignments; `None` if one of them needs the row.
fn simple_changes(
    table: &BoundTable,
    assignments: &[(usize, Option<Expr>)],
    context: &Context<'_>,
) -> Result<Option<Vec<(u16, Change<'static>)>>, SqlError> {
    if table.columns.iter().any(|column| column.update_now || column.is_generated()) {
        return Ok(None);
    }
    let row = change::unknown_row(table, None);
    let changes = assignments.iter().map(|(column, expr)| {
        let Some(expr) = expr else { return Ok(None) };
        Ok(change::simple_change(table, *column, expr, &row, context)?.map(|change| (*column as u16, change)))
    });
    changes.collect()
}

/// What would spare the API node sorting the rows of a SELECT, or looking at all of them.
fn wish_of(select: &Select) -> Wish {
    // An index has the order of its columns' collations.
    let column = |expr: &Expr, collation: Collation| match expr {
        Expr::Column(column, _) => {
            let (source, at) = select.from.source_of(*column)?;
            let is_own = source.table().is_some_and(|table| has_collation(table, at, collation));
            is_own.then_some(*column)
        }
        _ => None,
    };
    let Some(group) = &select.group else {
        let columns = select.order.iter().map(|order| {
            let (expr, collation) = order.expr.split_sort_key();
            Some((column(expr, collation)?, order.descending))
        });
        return Wish { order: columns.collect::<Option<_>>().unwrap_or_default(), first: false };
    };
    let [aggregate] = &group.aggregates[..] else { return Wish::default() };
    let descending = match aggregate.kind {
        AggregateKind::Min => false,
        AggregateKind::Max => true,
        _ => return Wish::default(),
    };
    let argument = aggregate.argument.as_ref().filter(|_| group.keys.is_empty());
    match argument.and_then(|argument| column(argument, aggregate.collation)) {
        Some(column) => Wish { order: vec![(column, descending)], first: true },
        None => Wish::default(),
    }
}

fn changes(table: &BoundTable, assignments: &[(usize, Option<Expr>)], context: &Context<'_>) -> String {
    match simple_changes(table, assignments, context) {
        Ok(Some(changes)) => changes
            .iter()
            .map(|(column, change)| match change {
                Change::Set(value) => format!("#{column} := {}", value.excerpt()),
                Change::Add(value) => format!("#{column} += {}", value.excerpt()),
                other => format!("{other:?}"),
            })
            .collect::<Vec<_>>()
            .join(", "),
        Ok(None) => "needs the row".into(),
        Err(error) => error.number().to_string(),
    }
}

fn entries(table: &BoundTable, found: &Unique) -> String {
    let index = &table.schema.indexes[found.index];
    let texts = found.entries.iter().map(|entry| entry_text(&table.schema, index, entry));
    format!("{} {}", index.name, texts.collect::<Vec<_>>().join(" "))
}

fn index_ranges(table: &BoundTable, found: &Ranges) -> String {
    let ranges = found.ranges.iter().map(|range| {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        format!("{}..{}", hex(&range.from), range.to.as_deref().map(hex).unwrap_or_default())
    });
    let order = match (found.ordered, found.descending) {
        (false, _) => "",
        (true, false) => " ascending",
        (true, true) => " descending",
    };
    let pruned = if found.hash.is_some() { " in one partition" } else { "" };
    let name = &table.schema.indexes[found.index].name;
    format!("{name}{order}{pruned} [{}]", ranges.collect::<Vec<_>>().join(" "))
}

/// How rows are found | which conditions go to the data nodes, and how much of all that is | the changes.
fn plan(query: &str, parameters: &[Datum]) -> String {
    let context = Context::new(parameters, Kept::default());
    let bound = bind(query).unwrap_or_else(|error| panic!("{query}: {error}"));
    let (table, filter, changed) = match &bound {
        Statement::Select(select) => (select.from.only_table().unwrap(), &select.filter, String::new()),
        Statement::Delete(delete) => (&delete.table, &delete.filter, String::new()),
        Statement::Update(update) => {
            (&update.table, &update.filter, changes(&update.table, &update.assignments, &context))
        }
        other => panic!("{other:?}"),
    };
    let wish = match &bound {
        Statement::Select(select) => wish_of(select),
        _ => Wish::default(),
    };
    let found = match access(table, filter.as_ref(), &wish, &context).unwrap() {
        Access::Scan => "scan".into(),
        Access::Ranges(ranges) => index_ranges(table, &ranges),
        Access::Unique(found) => entries(table, &found),
        Access::Keys(keys) => {
            keys.iter().map(|key| key_text(&table.schema, key)).collect::<Vec<_>>().join(" ")
        }
    };
    let mut builder = FilterBuilder::new();
    let pushed = push_down(table, filter.as_ref(), &context, &mut builder).unwrap();
    format!("{found} | {} {pushed:?} | {changed}", conditions(builder.filter()))
}

#[test]
fn golden_plans() {
    let cases = [
        ("SELECT * FROM t", "scan |  All | "),
        ("SELECT * FROM t WHERE a = 1 AND b = 'x'", "(1, \"x\") | #0 Equal 1, #1 Equal \"x\" All | "),
        (
            "SELECT * FROM t WHERE a IN (1, 2, 1) AND 'x' = b AND c > 5",
            "(1, \"x\") (2, \"x\") | any(#0 Equal 1, #0 Equal 2, #0 Equal 1), #1 Equal \"x\", #2 Greater 5 All | ",
        ),
        ("SELECT * FROM t WHERE a = 1", "PRIMARY [80000001..80000002] | #0 Equal 1 All | "),
        ("SELECT * FROM t WHERE a = 1 OR b = 'x'", "scan | any(all(#0 Equal 1), all(#1 Equal \"x\")) All | "),
        ("SELECT * FROM t WHERE a = 1 OR f + 1 = 2", "scan |  Nothing | "),
        ("SELECT * FROM t WHERE c > 1 AND f + 1 = 2", "scan | #2 Greater 1 Part | "),
        (
            "SELECT * FROM t WHERE c BETWEEN 1 AND 3",
            "scan | all(#2 GreaterOrEqual 1, #2 LessOrEqual 3) All | ",
        ),
        ("SELECT * FROM t WHERE p = 1.5 AND p IS NOT NULL", "scan | #3 Equal 150, #3 is not null All | "),
        ("SELECT * FROM t WHERE p = 1.555", "scan | #3 Equal NULL All | "),
        ("SELECT * FROM t WHERE p > 1.555", "scan |  Nothing | "),
        ("SELECT * FROM t WHERE f = 1", "scan | #4 Equal 1 All | "),
        ("SELECT * FROM t WHERE 5 > c", "scan | #2 Less 5 All | "),
        ("SELECT * FROM t WHERE c = NULL", "scan | #2 Equal NULL All | "),
        ("SELECT * FROM t WHERE NOT (c = 1)", "scan |  Nothing | "),
        ("SELECT * FROM t WHERE at > '1970-01-02'", "scan | #5 Greater 86400000000 All | "),
        // Nothing is equal to it, so there is no key.
        ("SELECT * FROM t WHERE a = 1.5 AND b = 'x'", " | #0 Equal NULL, #1 Equal \"x\" All | "),
        (
            "SELECT * FROM t WHERE a = 99999999999 AND b = 'x'",
            " | #0 Equal 99999999999, #1 Equal \"x\" All | ",
        ),
        // Many texts are equal to a number, and each compares with a warning.
        ("SELECT * FROM t WHERE a = 1 AND b = 5", "PRIMARY [80000001..80000002] | #0 Equal 1 Part | "),
        ("SELECT * FROM t WHERE a = '1' AND b = 'x'", "(1, \"x\") | #0 Equal 1, #1 Equal \"x\" All | "),
        ("DELETE FROM t WHERE a = 1 AND b = 'x'", "(1, \"x\") | #0 Equal 1, #1 Equal \"x\" All | "),
        (
            "UPDATE t SET c = c + 1, p = 2 WHERE a = 1 AND b = 'x'",
            "(1, \"x\") | #0 Equal 1, #1 Equal \"x\" All | #2 += 1, #3 := 200",
        ),
        ("UPDATE t SET c = 5 - 7 WHERE c = 1", "scan | #2 Equal 1 All | #2 := -2"),
        ("UPDATE t SET c = c - 2", "scan |  All | #2 += -2"),
        ("UPDATE t SET c = c * 2", "scan |  All | needs the row"),
        ("UPDATE t SET c = n", "scan |  All | needs the row"),
        // They hold less than what they are kept as.
        ("UPDATE t SET p = p + 1", "scan |  All | needs the row"),
        ("UPDATE t SET n = n + 1", "scan |  All | needs the row"),
        ("UPDATE t SET c = 'x'", "scan |  All | 1366"),
        // Data nodes compare by the column's collation, and keys are of it.
        ("SELECT * FROM f WHERE ci = 'Pêar'", "(\"pear\") | #0 Equal \"Pêar\" All | "),
        ("SELECT * FROM f WHERE ci IN ('A', 'Ä')", "(\"a\") | any(#0 Equal \"A\", #0 Equal \"Ä\") All | "),
        (
            "SELECT * FROM f WHERE bin IN ('A', 'a')",
            "bin (\"A\") (\"a\") | any(#1 Equal \"A\", #1 Equal \"a\") All | ",
        ),
        ("SELECT * FROM f WHERE ci = 'A' COLLATE utf8mb4_bin", "PRIMARY [5f..60] |  Nothing | "),
        ("SELECT * FROM f WHERE ci = X'41'", "(\"a\") | #0 Equal \"A\" All | "),
        ("SELECT * FROM f WHERE ci = BINARY 'A'", "(\"a\") |  Nothing | "),
        // Longer texts may be equal to shorter ones.
        (
            "SELECT * FROM f WHERE ci = 'strassenbahn'",
            "(\"strassenbahn\") | #0 Equal \"strassenbahn\" All | ",
        ),
        ("SELECT * FROM f WHERE bin = 'strassenbahn'", "bin  | #1 Equal \"strassenbahn\" All | "),
    ];
    for (query, expected) in cases {
        assert_eq!(plan(query, &[]), expected, "{query}");
    }
}

/// `u` has indexes `PRIMARY` (id), `ab` (a, b) and `f`; of these, a and f may be NULL.
#[test]
fn golden_plans_by_index() {
    let cases = [
        ("SELECT * FROM u WHERE a = 1", "ab [0180000001..0180000002]"),
        ("SELECT * FROM u WHERE a = 1 AND b > 2", "ab [018000000180000003..0180000002]"),
        ("SELECT * FROM u WHERE a = 1 AND b <= 2 AND b > -1", "ab [018000000180..018000000180000003]"),
        ("SELECT * FROM u WHERE a IN (3, 1, 3)", "ab [0180000001..0180000002 0180000003..0180000004]"),
        // Ranges that touch are joined.
        ("SELECT * FROM u WHERE a IN (2, 1)", "ab [0180000001..0180000003]"),
        ("SELECT * FROM u WHERE a > 1 OR (a = 1 AND b > 2)", "ab [018000000180000003..02]"),
        ("SELECT * FROM u WHERE (a, b) < (1, 2)", "ab [01..018000000180000002]"),
        ("SELECT * FROM u WHERE a = 1 OR a IS NULL", "ab [00..01 0180000001..0180000002]"),
        ("SELECT * FROM u WHERE a > 1 AND a > 3", "ab [0180000004..02]"),
        ("SELECT * FROM u WHERE a = 1 AND a = 2", "ab []"),
        ("SELECT * FROM u WHERE a < 1.5", "ab [01..0180000002]"),
        ("SELECT * FROM u WHERE a = 1 OR b = 2", "scan"),
        // Without statistics, an exclusion restricts only later columns.
        ("SELECT * FROM u WHERE a <> 1", "scan"),
        (
            "SELECT * FROM u WHERE a = 1 AND b <> 2",
            "ab [0180000001..018000000180000002 018000000180000003..0180000002]",
        ),
        ("SELECT * FROM f WHERE bin LIKE 'ab_%'", "bin [016162..016163]"),
        ("SELECT * FROM f WHERE bin LIKE '%a'", "scan"),
        ("SELECT * FROM u WHERE a IS NULL AND b = 1", "ab [0080000001..0080000002]"),
        // NULL is not less than anything.
        ("SELECT * FROM u WHERE a < 1", "ab [01..0180000001]"),
        ("SELECT * FROM u WHERE a BETWEEN 1 AND 2 AND b = 5", "ab [018000000180000005..018000000280000006]"),
        ("SELECT * FROM u WHERE id > 5", "PRIMARY [8000000500..]"),
        // Nothing is equal to it; a bound that the column cannot hold is rounded.
        ("SELECT * FROM u WHERE a = 1.5", "ab []"),
        ("SELECT * FROM u WHERE a > 9999999999", "ab []"),
        ("SELECT * FROM u WHERE f > 0.1", "f [01bdcccccd..02]"),
        ("SELECT * FROM u WHERE f > 0.5", "f [01bf000001..02]"),
        // By an index that says more of the rows, rather than by one that gives the order.
        (
            "SELECT * FROM u WHERE a = 1 AND b = 2 ORDER BY id",
            "ab ascending [018000000180000002..018000000180000003]",
        ),
        ("SELECT * FROM u WHERE a = 1 ORDER BY b DESC", "ab descending [0180000001..0180000002]"),
        ("SELECT * FROM u WHERE a = 1 ORDER BY a, b DESC, id DESC", "ab descending [0180000001..0180000002]"),
        ("SELECT * FROM u WHERE a = 1 ORDER BY b DESC, id", "ab [0180000001..0180000002]"),
        ("SELECT * FROM u WHERE a = 1 ORDER BY f", "ab [0180000001..0180000002]"),
        ("SELECT * FROM u WHERE a IN (1, 2) ORDER BY a", "ab ascending [0180000001..0180000003]"),
        ("SELECT * FROM u WHERE a IN (1, 2) ORDER BY b", "ab [0180000001..0180000003]"),
        ("SELECT * FROM u ORDER BY id LIMIT 1", "PRIMARY ascending [..]"),
        ("SELECT * FROM u ORDER BY a DESC, b DESC", "ab descending [..]"),
        ("SELECT * FROM u ORDER BY b", "scan"),
        ("SELECT * FROM f ORDER BY ci", "PRIMARY ascending [..]"),
        ("SELECT * FROM f ORDER BY ci COLLATE utf8mb4_bin", "scan"),
        ("SELECT * FROM f ORDER BY bin DESC", "bin descending [..]"),
        ("SELECT MAX(ci) FROM f", "PRIMARY descending [..]"),
        ("SELECT * FROM f WHERE ci > 'A'", "PRIMARY [5f00..]"),
        ("SELECT MIN(a) FROM u", "ab ascending [01..]"),
        ("SELECT MAX(b) FROM u WHERE a = 1", "ab descending [0180000001..0180000002]"),
        ("SELECT MAX(a), MIN(a) FROM u", "scan"),
        ("SELECT MIN(id) FROM u GROUP BY a", "scan"),
        ("SELECT * FROM q WHERE a IN (2, 1, NULL)", "a (1) (2)"),
        ("SELECT * FROM q WHERE a = 1 AND id = 2", "(2)"),
        ("SELECT * FROM q WHERE c = 'x' AND b = 1", "bc (1, \"x\")"),
        ("SELECT * FROM q WHERE b = 1", "bc [80000001..80000002]"),
        ("SELECT * FROM q WHERE a IS NULL", "a [00..01]"),
        ("SELECT * FROM w WHERE b = 1", "PRIMARY in one partition [..]"),
        ("SELECT * FROM w WHERE b = 1 AND a > 2", "PRIMARY in one partition [80000003..]"),
        ("SELECT * FROM w WHERE b IN (1, 2)", "scan"),
        ("DELETE FROM u WHERE a = 1", "ab [0180000001..0180000002]"),
        ("UPDATE u SET b = 1 WHERE id < 3", "PRIMARY [..80000003]"),
    ];
    for (query, expected) in cases {
        let plan = plan(query, &[]);
        assert_eq!(plan.split(" | ").next(), Some(expected), "{query}: {plan}");
    }
}

#[test]
fn placeholders_decide_when_they_have_values() {
    let query = "SELECT * FROM t WHERE a = ? AND b = ?";
    let text = |text: &str| Datum::Text(text.into());
    assert_eq!(plan(query, &[Datum::Int(1), text("x")]), "(1, \"x\") | #0 Equal 1, #1 Equal \"x\" All | ");
    assert_eq!(plan(query, &[Datum::Null, text("x")]), " | #0 Equal NULL, #1 Equal \"x\" All | ");
    assert_eq!(plan(query, &[text("1"), Datum::Int(3)]), "PRIMARY [80000001..80000002] |  Nothing | ");
}

#[test]
fn deep_conditions_stay_within_what_data_nodes_bear() {
    let deep = (0..12).fold("c = 1".to_owned(), |inner, level| match level % 2 {
        0 => format!("({inner}) AND n = 2 OR c = 3"),
        _ => format!("({inner}) OR n = 2"),
    });
    let planned = plan(&format!("SELECT * FROM t WHERE {deep}"), &[]);
    let depth = planned.matches("any(").count();
    assert!(depth < twofold_proto::operation::filter::FILTER_DEPTH_MAX, "{planned}");
}
