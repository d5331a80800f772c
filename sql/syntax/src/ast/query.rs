//! Queries and table references.

use std::ops::Range;

use twofold_proto::message::WhenLocked;

use super::{Expr, Fallback, Literal, Name, Window};
use crate::type_name::TypeName;

/// A query with the clauses around its body.
#[derive(Clone, PartialEq, Debug)]
pub struct Query {
    /// WITH.
    pub with: Option<With>,
    /// What yields the rows.
    pub body: Body,
    /// ORDER BY.
    pub order_by: Vec<SortKey>,
    /// The count of LIMIT.
    pub limit: Option<Expr>,
    /// The offset of LIMIT.
    pub offset: Option<Expr>,
    /// FOR UPDATE and FOR SHARE, once for each table that they name.
    pub locks: Vec<LockClause>,
}

impl Query {
    /// A query without clauses.
    pub fn of(body: Body) -> Box<Query> {
        Box::new(Query {
            with: None,
            body,
            order_by: Vec::new(),
            limit: None,
            offset: None,
            locks: Vec::new(),
        })
    }

    /// `SELECT * FROM table`. The range is that of the keyword TABLE that stands for it.
    pub fn of_table(table: Table, span: Range<usize>) -> Box<Query> {
        let items = vec![SelectItem::All { table: None, span, is_keyword: true }];
        Query::of(Body::Select(Box::new(Select { items, from: vec![table.into()], ..Select::default() })))
    }

    /// Whether it has ORDER BY, LIMIT or OFFSET.
    pub fn is_ordered_or_limited(&self) -> bool {
        !self.order_by.is_empty() || self.limit.is_some() || self.offset.is_some()
    }

    /// Whether it has the rows of its body, and defines no common table.
    pub fn is_bare(&self) -> bool {
        self.with.is_none() && !self.is_ordered_or_limited()
    }
}

/// See [`Query::body`].
#[derive(Clone, PartialEq, Debug)]
pub enum Body {
    /// SELECT or TABLE.
    Select(Box<Select>),
    /// A query in parentheses.
    Query(Box<Query>),
    /// The rows of VALUES.
    Values(Vec<Vec<Expr>>),
    /// UNION, INTERSECT or EXCEPT.
    SetOperation {
        /// The operands before the operator.
        left: Box<Body>,
        /// The operator.
        operation: SetOperation,
        /// ALL.
        is_all: bool,
        /// The operand after it.
        right: Box<Body>,
    },
}

impl Body {
    /// The SELECT that names the columns.
    pub fn first_select(mut self: &Body) -> Option<&Select> {
        loop {
            self = match self {
                Body::Select(select) => return Some(select),
                Body::Query(inner) => &inner.body,
                Body::SetOperation { left, .. } => left,
                Body::Values(_) => return None,
            };
        }
    }
}

/// An operator between queries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetOperation {
    /// UNION.
    Union,
    /// INTERSECT.
    Intersect,
    /// EXCEPT.
    Except,
}

/// A WITH clause.
#[derive(Clone, PartialEq, Debug)]
pub struct With {
    /// RECURSIVE.
    pub is_recursive: bool,
    /// Its common table expressions.
    pub tables: Vec<CommonTable>,
}

/// A common table expression.
#[derive(Clone, PartialEq, Debug)]
pub struct CommonTable {
    /// Its name and columns.
    pub alias: Alias,
    /// Its query.
    pub query: Box<Query>,
}

/// A SELECT up to ORDER BY.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Select {
    /// DISTINCT.
    pub is_distinct: bool,
    /// STRAIGHT_JOIN.
    pub is_straight: bool,
    /// SQL_CALC_FOUND_ROWS.
    pub counts_all: bool,
    /// The select list.
    pub items: Vec<SelectItem>,
    /// The parts of FROM between commas.
    pub from: Vec<Tables>,
    /// WHERE.
    pub filter: Option<Expr>,
    /// GROUP BY.
    pub group_by: Vec<Expr>,
    /// WITH ROLLUP.
    pub is_rollup: bool,
    /// HAVING.
    pub having: Option<Expr>,
    /// WINDOW.
    pub windows: Vec<(String, Window)>,
}

/// An item of a select list.
#[derive(Clone, PartialEq, Debug)]
pub enum SelectItem {
    /// An expression.
    Expr {
        /// The expression.
        expr: Expr,
        /// Its alias.
        alias: Option<String>,
        /// Its label if it has no alias; otherwise empty.
        label: String,
    },
    /// `*` or `table.*`.
    All {
        /// The qualifier.
        table: Option<Name>,
        /// Its bytes in the text of the statement.
        span: Range<usize>,
        /// Whether those are the keyword TABLE, which stands for `SELECT * FROM`.
        is_keyword: bool,
    },
}

/// A key of ORDER BY.
#[derive(Clone, PartialEq, Debug)]
pub struct SortKey {
    /// An expression, a label or a position.
    pub expr: Expr,
    /// DESC.
    pub is_descending: bool,
}

/// FOR UPDATE or FOR SHARE.
#[derive(Clone, PartialEq, Debug)]
pub struct LockClause {
    /// FOR UPDATE.
    pub is_exclusive: bool,
    /// A table after OF.
    pub of: Option<Name>,
    /// NOWAIT or SKIP LOCKED.
    pub when_locked: WhenLocked,
}

/// A table and those that are joined to it.
#[derive(Clone, PartialEq, Debug)]
pub struct Tables {
    /// The leftmost table.
    pub first: Table,
    /// The others.
    pub joins: Vec<Join>,
}

impl From<Table> for Tables {
    fn from(first: Table) -> Tables {
        Tables { first, joins: Vec::new() }
    }
}

/// A join with its right operand.
#[derive(Clone, PartialEq, Debug)]
pub struct Join {
    /// Its keywords.
    pub kind: JoinKind,
    /// The right operand.
    pub table: Table,
    /// The rows that it pairs.
    pub condition: JoinCondition,
}

/// See [`Join::kind`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinKind {
    /// JOIN, INNER JOIN or CROSS JOIN.
    Inner,
    /// STRAIGHT_JOIN.
    Straight,
    /// LEFT JOIN.
    Left,
    /// RIGHT JOIN.
    Right,
}

/// See [`Join::condition`].
#[derive(Clone, PartialEq, Debug)]
pub enum JoinCondition {
    /// All rows.
    None,
    /// ON.
    On(Expr),
    /// USING.
    Using(Vec<String>),
    /// NATURAL.
    Natural,
}

/// An operand of a join.
#[derive(Clone, PartialEq, Debug)]
pub enum Table {
    /// A table, a view, a common table or DUAL.
    Named(NamedTable),
    /// A query in parentheses.
    Derived {
        /// LATERAL.
        is_lateral: bool,
        /// The query.
        query: Box<Query>,
        /// Its alias, which the binder requires.
        alias: Option<Alias>,
    },
    /// JSON_TABLE.
    Json(Box<JsonTable>),
    /// A join in parentheses.
    Joined(Box<Tables>),
}

/// See [`Table::Named`].
#[derive(Clone, PartialEq, Debug)]
pub struct NamedTable {
    /// Its name.
    pub name: Name,
    /// The names after PARTITION.
    pub partitions: Vec<String>,
    /// Its alias.
    pub alias: Option<Alias>,
    /// Its index hints.
    pub hints: Vec<IndexHint>,
}

/// The name that a statement gives to a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alias {
    /// The name.
    pub name: String,
    /// The names of its columns, or empty.
    pub columns: Vec<String>,
}

/// USE INDEX and the like.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IndexHint {
    /// Its first word.
    pub kind: HintKind,
    /// `ORDER BY` or `GROUP BY` after FOR. `None` if the hint is about finding rows.
    pub purpose: Option<&'static str>,
    /// The indexes.
    pub indexes: Vec<String>,
}

/// See [`IndexHint::kind`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HintKind {
    /// USE.
    Use,
    /// IGNORE.
    Ignore,
    /// FORCE.
    Force,
}

impl HintKind {
    /// The keyword.
    pub fn keyword(self) -> &'static str {
        match self {
            HintKind::Use => "USE",
            HintKind::Ignore => "IGNORE",
            HintKind::Force => "FORCE",
        }
    }
}

/// A call of JSON_TABLE.
#[derive(Clone, PartialEq, Debug)]
pub struct JsonTable {
    /// The document.
    pub document: Expr,
    /// The rows that it yields.
    pub rows: JsonRows,
    /// Its alias, which the binder requires.
    pub alias: Option<Alias>,
}

/// `path COLUMNS (…)`.
#[derive(Clone, PartialEq, Debug)]
pub struct JsonRows {
    /// The path of the rows.
    pub path: Literal,
    /// The columns.
    pub columns: Vec<JsonColumn>,
}

/// An item of COLUMNS in JSON_TABLE.
#[derive(Clone, PartialEq, Debug)]
pub enum JsonColumn {
    /// `name FOR ORDINALITY`.
    Ordinal(String),
    /// A column with a path.
    Value(Box<JsonValueColumn>),
    /// NESTED PATH.
    Nested(JsonRows),
}

/// See [`JsonColumn::Value`].
#[derive(Clone, PartialEq, Debug)]
pub struct JsonValueColumn {
    /// Its name.
    pub name: String,
    /// Its type.
    pub type_name: TypeName,
    /// CHARACTER SET.
    pub charset: Option<String>,
    /// COLLATE.
    pub collation: Option<String>,
    /// EXISTS.
    pub tests_existence: bool,
    /// PATH.
    pub path: Literal,
    /// ON EMPTY and ON ERROR.
    pub fallbacks: [Option<Fallback<Literal>>; 2],
}
