//! Replaces the literals of a statement by placeholders, so that statements which differ only in them share a plan.
//!
//! A placeholder is not always read as a literal would be, and a literal can be part of a column's name. So only these are
//! replaced: the values of a single-row INSERT, those that an UPDATE clause assigns or adds, offsets, and those that WHERE or ON compares
//! with a name. Whether a comparison is safe depends on the column's type, which the binder checks.

use twofold_expr::value::Datum;

use super::{Scanner, lexer::Kind, rows::take_literals};

/// No longer text is worth keeping a plan for.
pub const TEXT_MAX: usize = 4096;

/// A statement with placeholders, and the literals that they replace.
#[derive(Default, Debug)]
pub struct Template {
    /// The statement.
    pub text: String,
    /// The values of the placeholders.
    pub values: Vec<Datum>,
    /// The positions of those that are compared with a name.
    pub compared: Vec<usize>,
}

/// The part of a query that a token is in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Clause {
    /// A select list, or anything within one.
    Output,
    /// A subquery within a select list.
    NestedOutput,
    Condition,
    Assignments,
    Other,
}

struct Builder<'t> {
    source: &'t str,
    scanner: Scanner<'t>,
    /// The length of the source that the template covers.
    copied: usize,
    template: Template,
    /// The offsets of the placeholders in the template's text.
    places: Vec<usize>,
}

impl Template {
    /// `None` if the statement has placeholders, or no literal to replace.
    pub fn of(source: &str) -> Option<Template> {
        Template::with_places(source).map(|(template, _)| template)
    }

    /// Also returns the offsets of the placeholders in the text, unless it is an INSERT.
    pub(super) fn with_places(source: &str) -> Option<(Template, Vec<usize>)> {
        let scanner = Scanner::of(source);
        if scanner.is_any(&["SELECT", "UPDATE", "DELETE"]) {
            return Builder::new(source, scanner).finish(Clause::Other);
        }
        let (text, values) = take_literals(source)?;
        let row = Template { text, values, compared: Vec::new() };
        Some((row.with_upsert_literals().unwrap_or(row), Vec::new()))
    }

    /// An INSERT with the literals of its ON DUPLICATE KEY UPDATE replaced too, if it has any.
    fn with_upsert_literals(&self) -> Option<Template> {
        // Most statements end with their row.
        let last = self.text.rfind('?').filter(|last| self.text.len() - last > "?) ON DUPLICATE".len())?;
        let mut scanner = Scanner::of(&self.text);
        while scanner.start < last || !scanner.take("ON DUPLICATE KEY UPDATE") {
            (!scanner.is_at_end()).then(|| scanner.advance())?;
        }
        let (mut upsert, _) = Builder::new(&self.text, scanner).finish(Clause::Assignments)?;
        upsert.values.splice(..0, self.values.iter().cloned());
        upsert.compared.iter_mut().for_each(|at| *at += self.values.len());
        Some(upsert)
    }
}

impl<'t> Builder<'t> {
    fn new(source: &'t str, scanner: Scanner<'t>) -> Builder<'t> {
        Builder { source, scanner, copied: 0, template: Template::default(), places: Vec::new() }
    }

    /// Replaces the literals from the next token on, which is in this clause.
    fn finish(mut self, clause: Clause) -> Option<(Template, Vec<usize>)> {
        self.statement(clause)?;
        let Builder { source, mut template, copied, places, .. } = self;
        if template.values.is_empty() || template.text.len() + source.len() - copied > TEXT_MAX {
            return None;
        }
        template.text.push_str(&source[copied..]);
        Some((template, places))
    }

    fn statement(&mut self, mut clause: Clause) -> Option<()> {
        let (is_update, mut outer) = (self.scanner.is("UPDATE"), Vec::new());
        // Whether the next token begins a condition or an assignment.
        let mut is_start = clause == Clause::Assignments;
        while !self.scanner.is_at_end() {
            if self.scanner.is("?") || self.template.text.len() + self.scanner.start - self.copied > TEXT_MAX
            {
                return None;
            }
            let keyword = self.scanner.choose(&[
                ("SELECT", Clause::Output),
                ("FROM", Clause::Other),
                ("WHERE", Clause::Condition),
                ("ON", Clause::Condition),
                ("GROUP", Clause::Other),
                ("HAVING", Clause::Other),
                ("ORDER", Clause::Other),
                ("SET", if is_update && outer.is_empty() { Clause::Assignments } else { clause }),
            ]);
            if let Some(next) = keyword {
                clause = if clause == Clause::NestedOutput { clause } else { next };
                is_start = true;
            } else if self.scanner.take("(") {
                outer.push(clause);
                clause = match clause {
                    Clause::Output if self.is_aliased() => Clause::Other,
                    Clause::Output => Clause::NestedOutput,
                    Clause::Assignments => Clause::Other,
                    // The arguments of a function may have to match an indexed expression.
                    Clause::Condition if !is_start => Clause::Other,
                    other => other,
                };
                is_start = true;
            } else if self.scanner.take(")") {
                (clause, is_start) = (outer.pop()?, false);
            } else if self.scanner.take(",") {
                is_start = true;
            } else if self.scanner.take_any(&["AND", "OR", "NOT"]) {
                is_start = clause != Clause::Assignments;
            } else if outer.is_empty()
                && clause != Clause::Output
                && self.scanner.is_any(&["LIMIT", "OFFSET"])
            {
                self.offset();
            } else if std::mem::take(&mut is_start) && self.take_name() {
                match clause {
                    Clause::Condition => self.comparison(),
                    Clause::Assignments => self.assignment(),
                    _ => {}
                }
            } else {
                self.scanner.advance();
            }
        }
        Some(())
    }

    /// Whether AS follows the parenthesis that has just been opened. Its literals are then not part of a column's name.
    fn is_aliased(&self) -> bool {
        let (mut ahead, mut depth) = (self.scanner, 1);
        while depth > 0 && !ahead.is_at_end() && ahead.start - self.scanner.start < TEXT_MAX {
            depth = depth + usize::from(ahead.is("(")) - usize::from(ahead.is(")"));
            ahead.advance();
        }
        depth == 0 && ahead.is("AS")
    }

    /// Passes a name, which may be qualified.
    fn take_name(&mut self) -> bool {
        let is_part =
            |scanner: &Scanner<'_>| matches!(scanner.kind, Kind::Word | Kind::Qualified | Kind::QuotedName);
        if !is_part(&self.scanner) {
            return false;
        }
        self.scanner.advance();
        while self.scanner.is(".") && is_part(&self.scanner.advanced()) {
            self.scanner = self.scanner.advanced().advanced();
        }
        true
    }

    /// Replaces the literal that comes next, if no operator follows it.
    fn replace(&mut self, is_allowed: impl Fn(&Datum) -> bool) -> bool {
        let mut ahead = self.scanner;
        let Some(value) = ahead.number_or_string().filter(is_allowed) else { return false };
        let ends =
            ["AND", "OR", "ORDER", "GROUP", "LIMIT", "FOR", "WHERE", "LEFT", "INNER", "JOIN", ")", ",", ";"];
        if !ahead.is_at_end() && !ahead.is_any(&ends) {
            return false;
        }
        self.template.text.extend([&self.source[self.copied..self.scanner.start], "?"]);
        self.places.push(self.template.text.len() - 1);
        self.template.values.push(value);
        (self.copied, self.scanner) = (ahead.passed, ahead);
        true
    }

    fn replace_compared(&mut self) -> bool {
        let is_replaced = self.replace(is_plain);
        self.template.compared.extend(is_replaced.then(|| self.template.values.len() - 1));
        is_replaced
    }

    /// The rest of a condition that begins with a name.
    fn comparison(&mut self) {
        if self.scanner.take_any(&["=", "<", "<=", ">", ">=", "<>", "!="]) {
            self.replace_compared();
        } else if self.scanner.take_any(&["LIKE", "NOT LIKE"]) {
            self.replace(|value| matches!(value, Datum::Text(_)) && is_plain(value));
        } else if self.scanner.take_any(&["BETWEEN", "NOT BETWEEN"]) {
            if self.replace_compared() && self.scanner.take("AND") {
                self.replace_compared();
            }
        } else if let Some(count) = self.list_length() {
            self.scanner.take_any(&["IN (", "NOT IN ("]);
            for _ in 0..count {
                self.replace_compared();
                self.scanner.advance();
            }
        }
    }

    /// The length of the IN list that comes next, if it has only literals that can be replaced.
    fn list_length(&self) -> Option<usize> {
        let mut ahead = self.scanner;
        ahead.take_any(&["IN (", "NOT IN ("]).then_some(())?;
        for count in 1..TEXT_MAX / 4 {
            ahead.number_or_string().filter(is_plain)?;
            if !ahead.take(",") {
                return ahead.is(")").then_some(count);
            }
        }
        None
    }

    /// The rest of `name = literal`, or of `name = name + number`.
    fn assignment(&mut self) {
        if self.scanner.take("=")
            && !self.replace(|_| true)
            && !self.scanner.is_any(&["SELECT", "NOT"])
            && self.take_name()
            && self.scanner.take_any(&["+", "-"])
        {
            self.replace(|value| matches!(value, Datum::Int(0..) | Datum::Decimal(_)));
        }
    }

    /// `OFFSET n`, or `LIMIT n,`. The number of rows stays, because plans depend on it.
    fn offset(&mut self) {
        let is_offset = self.scanner.is("OFFSET") || self.scanner.advanced().advanced().is(",");
        self.scanner.advance();
        if is_offset {
            self.replace(|value| matches!(value, Datum::Int(0..)));
        }
    }
}

/// Whether a value is an exact number or an ASCII string, which every character set has.
pub(super) fn is_plain(value: &Datum) -> bool {
    match value {
        Datum::Text(text) => text.is_ascii(),
        other => matches!(other, Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_literals_with_the_meaning_of_a_placeholder_are_replaced() {
        let cases = [
            ("SELECT a FROM t WHERE t.a = 1 AND `b`>='x'", "SELECT a FROM t WHERE t.a = ? AND `b`>=?"),
            (
                "SELECT a = 1, (SELECT 2 FROM u WHERE b = 3) FROM t JOIN u ON u.c = -4 WHERE (a IN (5,6) OR NOT b LIKE 'x%')",
                "SELECT a = 1, (SELECT 2 FROM u WHERE b = 3) FROM t JOIN u ON u.c = ? WHERE (a IN (?,?) OR NOT b LIKE ?)",
            ),
            (
                "SELECT a FROM t WHERE a BETWEEN 1 AND 2 GROUP BY a = 3 HAVING a > 4 ORDER BY 1 LIMIT 5 OFFSET 6",
                "SELECT a FROM t WHERE a BETWEEN ? AND ? GROUP BY a = 3 HAVING a > 4 ORDER BY 1 LIMIT 5 OFFSET ?",
            ),
            (
                "SELECT EXISTS(SELECT a = 1 FROM u WHERE b = 2) AS x, IF(a = 3, 4, 5) AS y, (SELECT (6) AS z WHERE b = 7)",
                "SELECT EXISTS(SELECT a = 1 FROM u WHERE b = ?) AS x, IF(a = 3, 4, 5) AS y, (SELECT (6) AS z WHERE b = 7)",
            ),
            ("SELECT a FROM t LIMIT 5, 6", "SELECT a FROM t LIMIT ?, 6"),
            (
                "UPDATE t SET a = 'é', b = b - 1.5, c = c * 2, d = IF(a = 1, 2, 3) WHERE id = 7",
                "UPDATE t SET a = ?, b = b - ?, c = c * 2, d = IF(a = 1, 2, 3) WHERE id = ?",
            ),
            (
                "DELETE FROM t WHERE id IN (SELECT a = 1 FROM u WHERE b = 2) AND c = 3",
                "DELETE FROM t WHERE id IN (SELECT a = 1 FROM u WHERE b = ?) AND c = ?",
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(Template::of(text).map(|template| template.text).as_deref(), Some(expected));
        }
        for condition in [
            "a = 1 + b",
            "b + a = 1",
            "a = 'x' 'y'",
            "a = 'x' COLLATE utf8mb4_bin",
            "a = 'é'",
            "a = X'41'",
            "a = NULL",
            "a = 1e3",
            "a IN (1, b)",
            "a = 1 AND b = ?",
            "YEAR(a) = 2024",
            "IF(a = 1, b, c)",
        ] {
            assert!(Template::of(&format!("SELECT a FROM t WHERE {condition}")).is_none(), "{condition}");
        }
    }
}
