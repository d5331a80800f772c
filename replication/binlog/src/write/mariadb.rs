//! Rewrites MySQL's definitions for MariaDB 10.11. It gets the nearest equivalent, or else a table without the feature. The rows
//! are the same either way, because the log has the values of all columns.

use std::ops::Range;

use twofold_expr::{declared::Declared, types::SqlType};
use twofold_proto::{
    catalog::{Table, constraint::CheckState},
    row::collation::Repertoire,
};
use twofold_sql_accounts::name::quoted;
use twofold_sql_bind::table_text::{ColumnText, Constraint, ConstraintText, TableText};

use super::{
    Statement,
    words::{find, pieces, replace},
};
use crate::table::put_bytes;

const DEFAULT: &str = " DEFAULT ";
const GENERATED: &str = " GENERATED ALWAYS AS ";
const COLLATIONS: [(&str, &str); 4] = [
    ("utf8mb4_0900_ai_ci", "utf8mb4_uca1400_nopad_ai_ci"),
    ("utf8mb4_0900_as_ci", "utf8mb4_uca1400_nopad_as_ci"),
    ("utf8mb4_0900_as_cs", "utf8mb4_uca1400_nopad_as_cs"),
    ("utf8mb4_0900_bin", "utf8mb4_nopad_bin"),
];

/// Parts of expressions in their canonical form, and their equivalents.
const EQUIVALENTS: [(&str, &str); 2] =
    [("uuid_to_bin(uuid())", "unhex(replace(uuid(),'-',''))"), ("regexp_like(", "regexp_instr(")];

/// Parts that have none.
const MISSING: [&str; 15] = [
    " as json)",
    " as year)",
    " member of ",
    " returning ",
    " on empty",
    " on error",
    "bin_to_uuid(",
    "is_uuid(",
    "json_schema_valid(",
    "json_storage_size(",
    "st_latitude(",
    "st_longitude(",
    "st_swapxy(",
    "st_transform(",
    "uuid_to_bin(",
];

fn with_equivalents(line: &str) -> String {
    // MariaDB stores a string that follows the name of a character set without its escapes, and then cannot parse it.
    let (all, mut line) = (Vec::from_iter(pieces(line)), String::new());
    let mut rest = &all[..];
    while let [first, others @ ..] = rest {
        rest = others;
        match (*first, others) {
            ("_utf8mb4" | "_utf8mb3", [text, ..]) if text.starts_with('\'') => {}
            ("_latin1" | "_ascii", [text, ..]) if text.starts_with('\'') && text.is_ascii() => {}
            ("_utf8mb4" | "_utf8mb3" | "_latin1" | "_ascii" | "_binary", [" ", hex, after @ ..])
                if hex.starts_with("X'") =>
            {
                line += &format!("convert({hex} using {})", &first[1..]);
                rest = after;
            }
            _ => line += first,
        }
    }
    EQUIVALENTS.iter().fold(line, |line, (phrase, by)| replace(&line, phrase, by))
}

fn is_computable(line: &str) -> bool {
    MISSING.iter().all(|phrase| find(line, phrase).is_none())
}

/// The clause that consists of this start and an expression in parentheses. The range is empty if there is none.
fn clause(line: &str, start: &str) -> Range<usize> {
    let Some(at) = find(line, &format!("{start}(")) else { return 0..0 };
    let (mut depth, mut end) = (0, at + start.len());
    for piece in pieces(&line[end..]) {
        depth += i32::from(piece == "(") - i32::from(piece == ")");
        end += piece.len();
        if depth == 0 {
            break;
        }
    }
    at..end
}

fn without_clause(line: &str, start: &str) -> String {
    let Range { start, end } = clause(line, start);
    [&line[..start], &line[end..]].concat()
}

/// MariaDB stores an expression in its table's character set. It refuses other strings, or mangles them if they have an introducer.
fn can_store(expression: &str, table: Repertoire) -> bool {
    pieces(expression).all(|piece| !piece.starts_with('\'') || piece.chars().all(|char| table.contains(char)))
}

/// Writes such strings of a default in hexadecimal. In other expressions, that could make collations conflict.
fn with_storable_default(line: &str, table: Repertoire) -> String {
    let range = clause(line, DEFAULT);
    let (mut result, mut previous) = (line[..range.start].to_owned(), "");
    for piece in pieces(&line[range.clone()]) {
        let is_plain = !piece.contains('\\') && !previous.starts_with('_');
        match piece.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
            Some(text) if is_plain && !can_store(piece, table) => {
                result.push_str("convert(");
                put_bytes(text.replace("''", "'").as_bytes(), &mut result);
                result.push_str(" using utf8mb4)");
            }
            _ => result.push_str(piece),
        }
        previous = piece;
    }
    result + &line[range.end..]
}

/// Whether MariaDB refuses to store or index a column with this expression, because an `sql_mode` could change its value.
fn depends_on_mode(expression: &str, table: &Table) -> bool {
    let all = Vec::from_iter(pieces(expression));
    let has_subtraction = find(expression, " - ").is_some();
    table.columns.iter().any(|column| {
        let (name, Declared { sql_type, format, .. }) = (quoted(&column.name), Declared::of(column));
        let mut uses = (0..all.len()).filter(|&at| all[at] == name);
        match sql_type {
            SqlType::Char(_) => uses.any(|at| !all[..at].ends_with(&["rtrim", "("])),
            SqlType::Integer { unsigned: true, .. } => has_subtraction && uses.next().is_some(),
            _ => format.unsigned && has_subtraction && uses.next().is_some(),
        }
    })
}

/// The definition of a column of `table`, whose default character set has this repertoire.
fn column(column: &ColumnText<'_>, table: &Table, repertoire: Repertoire) -> String {
    let ColumnText { position, def, text, .. } = column;
    let line = replace(&with_equivalents(text), " geomcollection", " geometrycollection");
    let mut line = with_storable_default(&line, repertoire);
    let is_storable =
        [DEFAULT, GENERATED].iter().all(|start| can_store(&line[clause(&line, start)], repertoire));
    let cannot_generate = def.generated.as_ref().is_some_and(|generated| {
        let is_stored =
            generated.is_stored || table.shown_indexes().any(|index| index.columns.contains(position));
        table.declared_key().contains(position)
            || is_stored && depends_on_mode(&text[clause(text, GENERATED)], table)
    });
    let keeps_expression = is_computable(&line) && is_storable && !cannot_generate;
    if !keeps_expression {
        line = without_clause(&without_clause(&line, DEFAULT), GENERATED);
        line = replace(&replace(&line, " VIRTUAL", ""), " STORED", "");
    } else if def.generated.is_some() {
        for kind in [" VIRTUAL", " STORED"] {
            line = replace(&replace(&line, &format!("{kind} NOT NULL"), kind), &format!("{kind} NULL"), kind);
        }
    }
    // An invisible column must have a default. A generated one has lost its NOT NULL.
    let can_hide = def.nullable
        || match def.expression() {
            Some(_) => keeps_expression,
            None => def.default.is_some() || def.default_now || def.auto_increment,
        };
    replace(&line, " /*!80023 INVISIBLE */", if can_hide { " INVISIBLE" } else { "" })
}

/// Rewrites the parts of a table, whose default character set has this repertoire. It omits keys on expressions, and the constraints
/// that MariaDB cannot evaluate or must not enforce.
pub(super) fn adapt_table(table: &Table, parts: &mut TableText<'_>, repertoire: Repertoire) {
    for part in &mut parts.columns {
        part.text = column(part, table, repertoire);
    }
    parts.keys.retain(|key| !key.has_expression());
    for key in &mut parts.keys {
        let text = replace(&key.text, " /*!50100 WITH PARSER `ngram` */", "");
        key.text = replace(&text, " /*!80000 INVISIBLE */", " IGNORED");
    }
    parts.constraints.retain_mut(|ConstraintText { def, text }| {
        *text = with_equivalents(text);
        let is_ignored = matches!(def, Constraint::Check(check) if check.state != CheckState::Enforced);
        !is_ignored && is_computable(text) && can_store(text, repertoire)
    });
}

/// Replaces `column -> 'path'` and `column ->> 'path'` by functions.
fn without_arrows(mut text: String) -> String {
    let mut done = 0;
    while let Some(at) = find(&text[done..], "->").map(|at| done + at) {
        let (before, mut start) = (text[..at].trim_end(), 0);
        let is_of_name =
            |piece: &str| piece.starts_with(|first: char| first.is_alphanumeric() || "`_$.".contains(first));
        let mut end = 0;
        for piece in pieces(before) {
            end += piece.len();
            start = if is_of_name(piece) { start } else { end };
        }
        let unquotes = text[at + 2..].starts_with('>');
        let rest = text[at + 2 + usize::from(unquotes)..].trim_start();
        let path = pieces(rest).next().unwrap_or_default();
        let call = format!("json_extract({}, {path})", &before[start..]);
        let call = if unquotes { format!("json_unquote({call})") } else { call };
        done = start + call.len();
        text = [&before[..start], &call, &rest[path.len()..]].concat();
    }
    text
}

/// Replaces `CAST(value AS JSON)` and `ANY_VALUE(value)`.
fn without_conversions(text: &str) -> String {
    let (mut all, mut words, mut calls) = (Vec::from_iter(pieces(text)), Vec::<usize>::new(), Vec::new());
    for at in 0..all.len() {
        let is = |at: usize, word: &str| all[at].eq_ignore_ascii_case(word);
        match all[at] {
            "(" => calls.push(words.last().copied()),
            ")" => match (calls.pop().flatten(), &words[..]) {
                (Some(name), &[.., keyword, to])
                    if is(name, "cast") && is(keyword, "as") && is(to, "json") =>
                {
                    (all[name], all[keyword], all[to]) = ("json_extract", ",", "'$'");
                }
                (Some(name), _) if is(name, "any_value") => all[name] = "coalesce",
                _ => {}
            },
            _ => {}
        }
        words.extend((!all[at].trim().is_empty()).then_some(at));
    }
    all.concat()
}

fn equivalent_collation(name: &str) -> Option<&'static str> {
    COLLATIONS.iter().find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, other)| *other)
}

/// The text of a statement as MariaDB gets it, without the collations and the operators that it lacks.
pub fn mariadb_text(text: &str) -> String {
    let text = pieces(text).map(|piece| equivalent_collation(piece).unwrap_or(piece)).collect();
    without_conversions(&without_arrows(text))
}

/// The same for a statement and the collation of its session.
pub(super) fn statement(statement: Statement) -> Statement {
    let is_missing = equivalent_collation(&statement.collation).is_some();
    let collation = if is_missing { String::new() } else { statement.collation.clone() };
    Statement { text: mariadb_text(&statement.text), collation, ..statement }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_casts_to_json_are_replaced() {
        assert_eq!(
            without_conversions("CAST(cast(ANY_VALUE(a) as json) AS CHAR), (SELECT 1 AS json))"),
            "CAST(json_extract(coalesce(a) , '$') AS CHAR), (SELECT 1 AS json))"
        );
    }

    #[test]
    fn strings_lose_their_introducers() {
        assert_eq!(
            with_equivalents("(concat(_utf8mb4'a', _utf8mb4 X'5c', '_ascii X', _latin1'é'))"),
            "(concat('a', convert(X'5c' using utf8mb4), '_ascii X', _latin1'é'))"
        );
    }

    #[test]
    fn arrows_become_functions() {
        assert_eq!(
            without_arrows("SELECT 'a->b', f(t.`j x` ->> '$.a'), j->\"$\" + 1".into()),
            "SELECT 'a->b', f(json_unquote(json_extract(t.`j x`, '$.a'))), json_extract(j, \"$\") + 1"
        );
    }
}
