//! The lines in which the definitions of two servers are compared.

use twofold_binlog::write::mariadb_text;
use twofold_expr::collation;
use twofold_proto::{
    catalog::{
        Column, DeclaredType, IndexMethod, Table,
        constraint::{Constraints, ReferentialAction},
        way_back::ZERO_TIMESTAMP,
    },
    row::{collation::Collation, value::Value},
    search::{Method, words::Parser},
};
use twofold_sql_bind::table_text::{
    ColumnText, Constraint, ConstraintText, KeyText, TableText, check_clause,
};

/// A part of a definition. Lines are equal if their texts are.
#[derive(Clone, Eq, Debug)]
pub(super) struct Line {
    pub text: String,
    pub part: Part,
    rewriting: Rewriting,
    /// For a column with the default that [MariaDB adds](has_added_default), its text without it.
    without_added_default: Option<String>,
}

/// What a line defines. Two different lines for the same part are versions of each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Part {
    Column(String),
    /// A key other than the primary key. A plain one is not unique, FULLTEXT, SPATIAL or VECTOR.
    Key {
        name: String,
        is_plain: bool,
    },
    ForeignKey(String),
    /// The whole statement of an object that is not a table.
    Statement,
    /// Any other part of a table.
    Other,
}

/// On which old servers a line may be written in another way without changing a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rewriting {
    Never,
    OnMariaDb,
    OnAny,
}

impl PartialEq for Line {
    fn eq(&self, other: &Line) -> bool {
        self.text == other.text
    }
}

/// MariaDB has other names for the newer collations of utf8mb4.
fn may_be_renamed(collation: Collation) -> bool {
    let name = collation::name(collation);
    mariadb_text(name) != name
}

/// MariaDB gives the zero date as a default to a NOT NULL column with ON UPDATE.
fn has_added_default(column: &Column) -> bool {
    let default = column.default.as_ref().and_then(|default| default.borrowed().as_integer());
    column.update_now && !column.nullable && default == Some(ZERO_TIMESTAMP.into())
}

impl Line {
    /// The lines of a table, without what only Twofold has, and without names and actions that servers print differently.
    pub fn of_table(table: &Table, constraints: &Constraints) -> Vec<Line> {
        let (mut table, mut constraints) = (Table { expiry: None, ..table.clone() }, constraints.clone());
        for column in &mut table.columns {
            if let Some(Value::Float(default)) = &mut column.default
                && *default == 0.0
            {
                // Servers disagree about the sign of a zero.
                *default = 0.0;
            }
        }
        for index in table.indexes.iter_mut().filter(|index| index.method == IndexMethod::Global) {
            index.method = IndexMethod::Unspecified;
        }
        let actions =
            constraints.foreign_keys.iter_mut().flat_map(|key| [&mut key.on_delete, &mut key.on_update]);
        for action in actions.filter(|action| **action == ReferentialAction::Restrict) {
            *action = ReferentialAction::NoAction;
        }
        let parts = TableText::new(&table, &constraints);
        let mut lines = Line::of_columns(&table, &parts);
        lines.extend(parts.keys.iter().map(Line::of_key));
        lines.extend(parts.constraints.iter().map(Line::of_constraint));
        let rewriting = if may_be_renamed(parts.collation) { Rewriting::OnMariaDb } else { Rewriting::Never };
        lines.push(Line::in_table(&parts.options, Part::Other, rewriting));
        for line in parts.partitioning.iter().flat_map(|clause| clause.lines()) {
            let text = line.trim_start_matches([' ', '(']).trim_end_matches(',');
            lines.push(Line::in_table(text, Part::Other, Rewriting::OnAny));
        }
        lines
    }

    /// The only line of another object, which `statement` defines.
    pub fn of_statement(text: String, statement: &str) -> Line {
        let is_adapted = [&*text, statement].iter().any(|text| mariadb_text(text) != *text);
        let rewriting = if is_adapted { Rewriting::OnMariaDb } else { Rewriting::Never };
        Line { text, part: Part::Statement, rewriting, without_added_default: None }
    }

    fn in_table(text: &str, part: Part, rewriting: Rewriting) -> Line {
        // Servers print a character outside the Basic Multilingual Plane as a question mark.
        let text = text.replace(|character| character > '\u{ffff}', "?");
        Line { text, part, rewriting, without_added_default: None }
    }

    fn of_columns(table: &Table, parts: &TableText<'_>) -> Vec<Line> {
        let lines = |parts: &TableText<'_>| -> Vec<Line> {
            parts.columns.iter().map(|column| Line::of_column(column, parts.collation)).collect()
        };
        if !table.columns.iter().any(has_added_default) {
            return lines(parts);
        }
        let mut declared = table.clone();
        for column in declared.columns.iter_mut().filter(|column| has_added_default(column)) {
            column.default = None;
        }
        let pairs = lines(parts).into_iter().zip(lines(&TableText::new(&declared, &Constraints::default())));
        let join = |(line, declared): (Line, Line)| Line {
            without_added_default: (declared != line).then_some(declared.text),
            ..line
        };
        pairs.map(join).collect()
    }

    fn of_column(column: &ColumnText<'_>, table_default: Collation) -> Line {
        let ColumnText { def, names_collation, text, .. } = column;
        let has_renamed = *names_collation && [def.collation, table_default].into_iter().any(may_be_renamed);
        let rewriting = match def.declared_type {
            _ if def.expression().is_some() => Rewriting::OnAny,
            DeclaredType::Vector(_) => Rewriting::OnAny,
            DeclaredType::Json => Rewriting::OnMariaDb,
            _ if def.is_invisible || has_renamed => Rewriting::OnMariaDb,
            _ => Rewriting::Never,
        };
        Line::in_table(text, Part::Column(def.name.clone()), rewriting)
    }

    fn of_key(key: &KeyText<'_>) -> Line {
        let Some(index) = key.index else { return Line::in_table(&key.text, Part::Other, Rewriting::Never) };
        let rewriting = match index.search_method() {
            _ if key.has_expression() => Rewriting::OnAny,
            Some(Method::Vector { .. }) => Rewriting::OnAny,
            Some(Method::Words(Parser::Ngram)) => Rewriting::OnMariaDb,
            _ if index.is_invisible => Rewriting::OnMariaDb,
            _ => Rewriting::Never,
        };
        let part = Part::Key { name: index.name.clone(), is_plain: key.plain_index().is_some() };
        Line::in_table(&key.text, part, rewriting)
    }

    fn of_constraint(ConstraintText { def, text }: &ConstraintText) -> Line {
        match def {
            Constraint::ForeignKey(key) => {
                Line::in_table(text, Part::ForeignKey(key.name.clone()), Rewriting::Never)
            }
            Constraint::Check(check) => Line::in_table(&check_clause(check), Part::Other, Rewriting::OnAny),
        }
    }

    /// Whether both define the same named part, or the same object.
    pub fn is_version_of(&self, other: &Line) -> bool {
        self.part == other.part && self.part != Part::Other
    }

    /// Whether the way back, or the old server, may write it in another way without changing a row.
    pub fn is_rewritten(&self, is_mariadb: bool) -> bool {
        match self.rewriting {
            Rewriting::Never => false,
            Rewriting::OnMariaDb => is_mariadb,
            Rewriting::OnAny => true,
        }
    }

    /// Whether it differs from another only in the default that [MariaDB adds](has_added_default).
    pub fn only_adds_default_to(&self, other: &Line) -> bool {
        self.without_added_default.as_ref() == Some(&other.text)
    }
}
