//! FROM: tables, and how they are joined.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use twofold_expr::{
    collation::Derivation,
    error::{SqlError, codes},
    expression::{Binary, json::JsonTable, tree::Expr},
    types::SqlType,
};
use twofold_proto::{message::WhenLocked, row::collation::Collation};
use twofold_sql_accounts::{name::TableName, privilege::Privilege};
use twofold_sql_syntax::ast::{self, JoinKind, SetOperation};

use super::{
    column_index::ColumnIndex,
    hints::index_hints,
    select::{Lock, Select},
};
use crate::{
    Binder,
    expressions::{
        names::{Names, column_of},
        subquery::Frame,
    },
    information::DATABASE,
    redis::RedisSource,
    refuse,
    system::table::SystemTable,
    tree::{BoundTable, Evaluation},
};

/// Sources of a FROM.
const SOURCES_MAX: usize = 61;

/// A SELECT of a UNION.
#[derive(Clone, PartialEq, Debug)]
pub struct Part {
    /// What it selects.
    pub select: Select,
    /// UNION ALL: its rows are added to those before it. Otherwise equal ones of all so far count once.
    pub all: bool,
    /// How it is combined with the result of all parts before it. The first part's is a UNION.
    pub operation: SetOperation,
}

/// A recursive common table expression.
#[derive(Clone, PartialEq, Debug)]
pub struct Recursive {
    /// Identifies it to [`What::Previous`].
    pub id: usize,
    /// The queries that produce the first rows. They determine the column types.
    pub anchor: Vec<Part>,
    /// The queries that produce further rows from those of the previous iteration.
    pub steps: Vec<Select>,
    /// Whether a row that was produced before is discarded.
    pub distinct: bool,
    /// The most rows that it produces, as a constant or a placeholder.
    pub limit: Option<Expr>,
    /// The most iterations (`cte_max_recursion_depth`).
    pub depth_max: u64,
}

/// The indexes that USE, FORCE and IGNORE INDEX leave to the planner.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IndexHints {
    /// Positions in the table's indexes that must not be used. The primary key is the index without columns.
    pub ignored: Vec<usize>,
    /// FORCE INDEX: a usable index is preferred to a table scan whatever it costs.
    pub force: bool,
}

/// Rows that are made here.
#[derive(Clone, PartialEq, Debug)]
pub struct Made {
    /// Names and types of its columns.
    pub columns: Vec<(String, SqlType)>,
    /// Where its rows come from.
    pub what: What,
}

impl Made {
    /// The derivation of a column's collation.
    pub fn derivation(&self, column: usize) -> Derivation {
        let is_name = |suffix: &&str| self.columns[column].0.ends_with(suffix);
        let parts = match &self.what {
            What::Parts(parts) => parts,
            What::Recursive(recursive) => &recursive.anchor,
            // Names of databases and tables are case-sensitive.
            What::System(table)
                if table.is_from_mysql() && ["_SCHEMA", "SCHEMA_NAME", "TABLE_NAME"].iter().any(is_name) =>
            {
                return Derivation::Implicit(Collation::Mb3Binary);
            }
            _ => return Derivation::LITERAL,
        };
        match (derivation_of(parts, column), &parts[..]) {
            (Derivation::Coercible(Some(own)), [only]) if only.select.materializes(column) => {
                Derivation::Implicit(own)
            }
            (derivation, _) => derivation,
        }
    }

    /// Applies the column list of a derived table or common table expression, and checks that the names differ.
    pub(super) fn name_columns(&mut self, alias: &ast::Alias) -> Result<(), SqlError> {
        if !alias.columns.is_empty() && alias.columns.len() != self.columns.len() {
            let text = "In definition of view, derived table or common table expression, SELECT list and column \
                        names list have different column counts";
            return Err(SqlError::new(codes::NAME_COUNT, text));
        }
        for (column, named) in self.columns.iter_mut().zip(&alias.columns) {
            column.0 = named.clone();
        }
        let mut seen = BTreeSet::new();
        match self.columns.iter().find(|(name, _)| !seen.insert(name.to_lowercase())) {
            Some((name, _)) => {
                Err(SqlError::new(codes::DUPLICATE_COLUMN, format!("Duplicate column name '{name}'")))
            }
            None => Ok(()),
        }
    }
}

/// Why a column of a set operation compares as it does.
pub(super) fn derivation_of(parts: &[Part], column: usize) -> Derivation {
    let all = parts.iter().map(|part| part.select.output[column].derivation);
    // COLLATE in one part holds for the others; where two disagree the first one decides.
    all.reduce(|a, b| a.and(b).unwrap_or(a)).unwrap_or(Derivation::Ignorable)
}

/// Where rows come from that are made here.
#[derive(Clone, PartialEq, Debug)]
pub enum What {
    /// A derived table or a UNION.
    Parts(Vec<Part>),
    /// A table whose rows the API node computes.
    System(SystemTable),
    /// A recursive common table expression.
    Recursive(Box<Recursive>),
    /// The rows that the previous iteration of the [`Recursive`] with this ID produced.
    Previous(usize),
    /// JSON_TABLE of this document. It is the first source of its query.
    Json(Box<Expr>, Arc<JsonTable>),
    /// Redis data.
    Redis(RedisSource),
    /// Values that the statement itself supplies: the variables of LOAD DATA. No plan reads them.
    Supplied,
}

/// What a source's rows are.
#[derive(Clone, PartialEq, Debug)]
pub enum Rows {
    /// A table's.
    Table(BoundTable),
    /// Made here.
    Made(Made),
}

/// A table of a FROM, or what stands for one.
#[derive(Clone, PartialEq, Debug)]
pub struct Source {
    /// The name that it has in the statement.
    pub alias: String,
    /// Where its columns begin in a joined row.
    pub offset: usize,
    /// Its rows.
    pub rows: Rows,
    /// The index hints of a table.
    pub hints: IndexHints,
    /// For [`What::Previous`], the derivation of each column; otherwise empty.
    pub derivations: Vec<Derivation>,
    /// The view whose query produces its rows.
    pub view: Option<TableName>,
    /// The lock of the locking clauses that apply to it.
    pub lock: Lock,
    /// Their NOWAIT or SKIP LOCKED.
    pub when_locked: WhenLocked,
    /// Decides how often rows that are made here are computed.
    pub evaluation: Evaluation,
    pub(crate) by_name: ColumnIndex,
}

impl Source {
    /// A source without index hints.
    pub fn new(alias: String, offset: usize, rows: Rows) -> Source {
        Source {
            alias,
            offset,
            rows,
            hints: IndexHints::default(),
            derivations: Vec::new(),
            view: None,
            lock: Lock::None,
            when_locked: WhenLocked::Wait,
            evaluation: Evaluation::default(),
            by_name: ColumnIndex::default(),
        }
    }

    /// Applies a locking clause. It extends into a view that MySQL would merge.
    pub(super) fn add_lock(&mut self, lock: Lock, when_locked: WhenLocked) {
        self.lock = self.lock.max(lock);
        if when_locked != WhenLocked::Wait {
            self.when_locked = when_locked;
        }
        if let Rows::Made(Made { what: What::Redis(source), .. }) = &mut self.rows {
            source.locking = (self.lock, self.when_locked);
        }
        if self.view.is_some()
            && let Rows::Made(Made { what: What::Parts(parts), .. }) = &mut self.rows
            && parts[0].select.is_mergeable()
        {
            parts[0].select.add_lock(lock, when_locked);
        }
    }

    /// How many columns it has.
    pub fn width(&self) -> usize {
        match &self.rows {
            Rows::Table(table) => table.columns.len(),
            Rows::Made(made) => made.columns.len(),
        }
    }

    /// The places of its columns in a joined row.
    pub fn range(&self) -> Range<usize> {
        self.offset..self.offset + self.width()
    }

    /// The name of a column.
    pub fn name(&self, column: usize) -> &str {
        match &self.rows {
            Rows::Table(table) => table.column_name(column),
            Rows::Made(made) => &made.columns[column].0,
        }
    }

    /// The columns that the statement can refer to, with their names.
    pub(crate) fn named_columns(&self) -> impl Iterator<Item = (usize, &str)> {
        self.with_names(0..self.width())
    }

    /// Those of these columns that the statement can refer to, with their names.
    pub(super) fn with_names(
        &self,
        columns: impl Iterator<Item = usize>,
    ) -> impl Iterator<Item = (usize, &str)> {
        let is_exposed = |column: &usize| self.table().is_none_or(|table| table.exposes(*column));
        columns.filter(is_exposed).map(|column| (column, self.name(column)))
    }

    /// Whether a column is the hidden key of a table without a primary key.
    pub fn is_hidden(&self, column: usize) -> bool {
        let table = match &self.rows {
            Rows::Made(Made { what: What::Redis(source), .. }) => source.whole_table(),
            _ => self.table(),
        };
        table.is_some_and(|table| column == table.columns.len() || !table.is_visible(column))
    }

    /// The type of a column.
    pub fn sql_type(&self, column: usize) -> SqlType {
        match &self.rows {
            Rows::Table(table) => table.sql_type(column),
            Rows::Made(made) => made.columns[column].1,
        }
    }

    pub(crate) fn derivation(&self, column: usize) -> Derivation {
        match &self.rows {
            _ if !self.sql_type(column).is_text() => Derivation::Ignorable,
            Rows::Table(table) => Derivation::Implicit(table.schema.column(column).collation),
            Rows::Made(made) => {
                self.derivations.get(column).copied().unwrap_or_else(|| made.derivation(column))
            }
        }
    }

    /// The table, if it is one.
    pub fn table(&self) -> Option<&BoundTable> {
        match &self.rows {
            Rows::Table(table) => Some(table),
            Rows::Made(_) => None,
        }
    }

    /// The query of a derived table; `None` for a UNION and for other sources.
    pub fn derived(&self) -> Option<&Select> {
        match &self.rows {
            Rows::Made(Made { what: What::Parts(parts), .. }) if parts.len() == 1 => Some(&parts[0].select),
            _ => None,
        }
    }

    /// The table column that a column passes on unchanged, through any derived tables.
    pub fn origin(&self, column: usize) -> Option<(&BoundTable, usize)> {
        let Some(select) = self.derived() else { return Some((self.table()?, column)) };
        let (source, at) = select.from.source_of(select.output[column].column?)?;
        source.origin(at)
    }

    pub(crate) fn is_mysql_system_table(&self) -> bool {
        matches!(self.rows, Rows::Made(Made { what: What::System(table), .. }) if table.is_from_mysql())
    }

    pub(crate) fn database(&self) -> &str {
        match &self.rows {
            _ if let Some(view) = &self.view => &view.database,
            Rows::Table(table) => &table.name.database,
            Rows::Made(Made { what: What::System(table), .. }) => table.database(),
            Rows::Made(Made { what: What::Redis(source), .. }) => {
                source.whole_table().map_or(DATABASE, |table| &table.name.database)
            }
            Rows::Made(_) => "",
        }
    }

    /// Whether these words before a column's name mean this source.
    pub(crate) fn is_meant(&self, qualifier: &[&str]) -> bool {
        match qualifier {
            [] => true,
            [alias] => *alias == self.alias,
            [database, alias] if self.database() == DATABASE => {
                database.eq_ignore_ascii_case(DATABASE) && *alias == self.alias
            }
            [database, alias] => *database == self.database() && *alias == self.alias,
            _ => false,
        }
    }
}

/// A part of a join.
#[derive(Clone, PartialEq, Debug)]
pub enum Item {
    /// The rows of a source, each with each.
    Source(usize),
    /// LEFT JOIN: rows of these for which the conditions hold; where there is none, one of NULLs.
    Left {
        /// What is joined to what stands before.
        items: Vec<Item>,
        /// Of ON, and of inner joins among the items.
        on: Vec<Expr>,
    },
}

impl Item {
    /// Calls with all sources within.
    pub(crate) fn each_source(&self, call: &mut dyn FnMut(usize)) {
        match self {
            Item::Source(source) => call(*source),
            Item::Left { items, .. } => items.iter().for_each(|item| item.each_source(call)),
        }
    }
}

/// Sources and how they are joined. A joined row has the columns of all sources, in the order in which they are written.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct From {
    /// The sources. Without any there is one row, without columns.
    pub sources: Vec<Source>,
    /// How they are joined; conditions of inner joins are the filter's.
    pub items: Vec<Item>,
    /// The columns that `*` means, and names alone.
    pub star: Vec<usize>,
    /// STRAIGHT_JOIN: the sources are joined in the order written.
    pub straight: bool,
}

impl From {
    /// One table.
    pub fn of_table(table: BoundTable) -> From {
        let alias = table.alias.clone();
        From::of_source(Source::new(alias, 0, Rows::Table(table)))
    }

    /// One source.
    pub fn of_source(source: Source) -> From {
        From {
            star: source.range().collect(),
            sources: vec![source],
            items: vec![Item::Source(0)],
            straight: false,
        }
    }

    /// How many columns a joined row has.
    pub fn width(&self) -> usize {
        self.sources.last().map_or(0, |source| source.range().end)
    }

    /// The source of a column of joined rows, and its place there.
    pub fn source_of(&self, column: usize) -> Option<(&Source, usize)> {
        let source = self.sources.iter().find(|source| source.range().contains(&column))?;
        Some((source, column - source.offset))
    }

    /// The one table, if there is nothing else.
    pub fn only_table(&self) -> Option<&BoundTable> {
        match &self.sources[..] {
            [source] => source.table(),
            _ => None,
        }
    }
}

/// A part of a FROM while it is bound.
#[derive(Default)]
struct Joined {
    items: Vec<Item>,
    /// That have to hold, beside those of the items.
    conditions: Vec<Expr>,
    /// The columns that `*` means.
    star: Vec<usize>,
    /// The sources.
    sources: Range<usize>,
}

impl Joined {
    /// Adds the part after a comma.
    fn append(&mut self, next: Joined) {
        self.items.extend(next.items);
        self.conditions.extend(next.conditions);
        self.star.extend(next.star);
        self.sources.end = next.sources.end;
    }
}

impl Binder<'_> {
    /// FROM, and the conditions of its inner joins.
    pub(crate) fn from(
        &self,
        list: &[ast::Tables],
        frame: &Frame<'_>,
    ) -> Result<(From, Vec<Expr>), SqlError> {
        let names = Names { frame: Some(frame), ..Names::none("from clause") };
        let mut sources = Vec::new();
        let mut all = Joined::default();
        for part in list {
            all.append(self.joined(&mut sources, part, &names)?);
        }
        let mut from = From { sources, items: all.items, star: all.star, straight: frame.straight.get() };
        frame.set_width(&mut from, &mut all.conditions);
        Ok((from, all.conditions))
    }

    fn joined(
        &self,
        sources: &mut Vec<Source>,
        part: &ast::Tables,
        names: &Names<'_>,
    ) -> Result<Joined, SqlError> {
        let mut left = self.factor(sources, &part.first, names)?;
        for join in &part.joins {
            let (kind, constraint) = (join.kind, &join.condition);
            if kind == JoinKind::Straight {
                names.frame.inspect(|frame| frame.straight.set(true));
            }
            let right = self.factor(sources, &join.table, names)?;
            if kind == JoinKind::Right {
                refuse_lateral(&sources[left.sources.clone()], &sources[right.sources.clone()])?;
            }
            left = self.join(sources, left, right, kind, constraint, names)?;
        }
        Ok(left)
    }

    fn factor(
        &self,
        sources: &mut Vec<Source>,
        factor: &ast::Table,
        names: &Names<'_>,
    ) -> Result<Joined, SqlError> {
        let offset = sources.last().map_or(0, |source| source.range().end);
        let source = match factor {
            ast::Table::Joined(tables) => return self.joined(sources, tables, names),
            ast::Table::Derived { is_lateral, query: subquery, alias } => {
                let none =
                    || SqlError::new(codes::NO_DERIVED_ALIAS, "Every derived table must have its own alias");
                let alias = alias.as_ref().ok_or_else(none)?;
                let (mut visible, mut star) = (&sources[..0], Vec::new());
                if let (true, Some(frame)) = (*is_lateral, names.frame) {
                    visible = sources;
                    star.extend((0..offset).filter(|column| !frame.merged.borrow().contains(column)));
                }
                let calls = self.calls_so_far();
                let mut made = self.made(subquery, &Names { sources: visible, star: &star, ..*names })?;
                made.name_columns(alias)?;
                let evaluation = self.evaluation(&made, calls, false, None);
                Source { evaluation, ..Source::new(alias.name.clone(), offset, Rows::Made(made)) }
            }
            ast::Table::Json(json) if json.alias.is_some() && !sources.is_empty() => {
                self.note_original(&json.document, sources, names);
                let query = ast::Query::of_table(factor.clone(), 0..0);
                return self.factor(
                    sources,
                    &ast::Table::Derived { is_lateral: true, query, alias: json.alias.clone() },
                    names,
                );
            }
            ast::Table::Json(json) => {
                let (alias, made) = self.json_table(json, names)?;
                Source {
                    derivations: super::json_table::collations(&json.rows)?,
                    ..Source::new(alias, offset, Rows::Made(made))
                }
            }
            other if let Some(source) = self.common_table(other, names)? => Source { offset, ..source },
            other => match self.named(other)? {
                Some((name, alias)) => {
                    if !self.restrict_to_columns(&name) {
                        self.require(Privilege::Select, &name)?;
                    }
                    let shown = alias.clone().unwrap_or_else(|| name.table.clone());
                    let stored = self.stored_view(&name);
                    let (view, calls) = (stored.as_ref().map(|_| name.clone()), self.calls_so_far());
                    let is_grant_table = name.database == "mysql";
                    let rows = match self.view(&name)? {
                        Some(made) => Rows::Made(made),
                        None => self.table_rows(self.table_of(name, alias)?)?,
                    };
                    let mut source = Source::new(shown, offset, rows);
                    if let (Some(stored), Rows::Made(made)) = (stored, &source.rows) {
                        source.evaluation =
                            self.evaluation(made, calls, stored.algorithm == "TEMPTABLE", None);
                    }
                    // The names of accounts are case-sensitive in MySQL too.
                    if !is_grant_table {
                        source = self.with_system_collation(source);
                    }
                    Source { hints: index_hints(other, &source)?, view, ..source }
                }
                None => {
                    return Ok(Joined { sources: sources.len()..sources.len(), ..Joined::default() });
                }
            },
        };
        if sources.iter().any(|other| other.alias == source.alias && other.database() == source.database()) {
            let text = format!("Not unique table/alias: '{}'", source.alias);
            return Err(SqlError::new(codes::SAME_ALIAS, text));
        }
        if sources.len() == SOURCES_MAX {
            let text = format!("Too many tables; Twofold can only use {SOURCES_MAX} tables in a join");
            return Err(SqlError::new(codes::TOO_MANY_TABLES, text));
        }
        if source.range().end > usize::from(u16::MAX) {
            let text = format!("Too many columns; a join can have at most {}", u16::MAX);
            return Err(SqlError::new(codes::TOO_MANY_COLUMNS, text));
        }
        let (place, star) = (sources.len(), source.range().collect());
        let conditions = self.partition_conditions(&source, selection_of(factor))?;
        sources.push(source);
        Ok(Joined { items: vec![Item::Source(place)], conditions, star, sources: place..place + 1 })
    }

    /// The name and the alias of a table; `None` for DUAL.
    pub(crate) fn named(&self, factor: &ast::Table) -> Result<Option<(TableName, Option<String>)>, SqlError> {
        let ast::Table::Named(ast::NamedTable { name, alias, .. }) = factor else {
            return Err(SqlError::not_supported("this form of table reference"));
        };
        check_alias(alias)?;
        if name.is_keyword("dual") {
            return Ok(None);
        }
        let alias = alias.as_ref().map(|alias| alias.name.clone());
        let named = self.table_name(name).or_else(|error| self.shown_to_all(name).ok_or(error));
        Ok(Some((named?, alias)))
    }

    /// A system table whose rows are chosen by who reads it, so that nobody needs rights for it.
    fn shown_to_all(&self, name: &ast::Name) -> Option<TableName> {
        let [database, table] = name.parts()[..] else { return None };
        let name = TableName { database: database.to_owned(), table: table.to_owned() };
        self.is_public(&name).then_some(name)
    }

    /// The table of `information_schema`, or the system table, that this is. Those that other frontends have made go before system
    /// tables: they are in the same database, and may have any name.
    pub(crate) fn view(&self, name: &TableName) -> Result<Option<Made>, SqlError> {
        if let Some(made) = self.expand_view(name)? {
            return Ok(Some(made));
        }
        if let Some(table) = SystemTable::named(name)
            && (table.is_from_mysql() || self.schema_of(name).is_none())
        {
            return Ok(Some(Made { columns: table.columns(), what: What::System(table) }));
        }
        if !name.database.eq_ignore_ascii_case(DATABASE) {
            return Ok(None);
        }
        let unknown =
            || SqlError::new(codes::UNKNOWN_TABLE, format!("Unknown table '{}' in {DATABASE}", name.table));
        self.redis_source(&name.table)?.ok_or_else(unknown).map(Some)
    }

    fn join(
        &self,
        sources: &[Source],
        left: Joined,
        right: Joined,
        kind: JoinKind,
        constraint: &ast::JoinCondition,
        names: &Names<'_>,
    ) -> Result<Joined, SqlError> {
        let all = left.sources.start..right.sources.end;
        let mut star = [&left.star[..], &right.star].concat();
        if kind == JoinKind::Right && !matches!(constraint, ast::JoinCondition::On(_)) {
            star.rotate_left(left.star.len());
        }
        let mut on = Vec::new();
        match constraint {
            ast::JoinCondition::On(condition) => {
                let names =
                    Names { sources: &sources[all.clone()], star: &star, clause: "on clause", ..*names };
                on.extend_from_slice(self.filter(condition, &names)?.conjuncts());
            }
            ast::JoinCondition::None if matches!(kind, JoinKind::Inner | JoinKind::Straight) => {}
            ast::JoinCondition::None => {
                let text = "You have an error in your SQL syntax: an outer join without a condition";
                return Err(SqlError::new(codes::SYNTAX, text));
            }
            ast::JoinCondition::Using(_) | ast::JoinCondition::Natural => {
                // A right join is a left join with its sides exchanged, in the order of its columns too.
                let (first, second) = if kind == JoinKind::Right { (&right, &left) } else { (&left, &right) };
                let common = common_columns(sources, first, second, constraint)?;
                let mut kept = Vec::with_capacity(common.len());
                for ((left, left_type), (right, right_type)) in common {
                    self.note_common_column(constraint, sources, [left, right]);
                    let sides = [Expr::Column(left, left_type), Expr::Column(right, right_type)];
                    let names = Names { sources: &sources[all.clone()], ..*names };
                    sides
                        .iter()
                        .filter_map(|side| names.source_of(side))
                        .try_for_each(|(source, at)| self.require_column(source, at))?;
                    let [left_side, right_side] = sides;
                    on.push(self.comparison(Binary::Equal, left_side, right_side, &names)?);
                    // The one that is never a NULL of the join's.
                    kept.push(left);
                    names.frame.inspect(|frame| frame.merged.borrow_mut().push(right));
                    star.retain(|column| *column != left && *column != right);
                }
                if let Some(mut common) = names.frame.map(|frame| frame.common.borrow_mut()) {
                    common.retain(|column| !star.contains(column));
                    common.extend(&kept);
                }
                star.splice(..0, kept);
            }
        }
        let (outer, inner) = match kind {
            JoinKind::Inner | JoinKind::Straight => {
                let items = [left.items, right.items].concat();
                let conditions = [left.conditions, right.conditions, on].concat();
                return Ok(Joined { items, conditions, star, sources: all });
            }
            JoinKind::Left => (left, right),
            JoinKind::Right => (right, left),
        };
        let mut items = outer.items;
        items.push(Item::Left { items: inner.items, on: [inner.conditions, on].concat() });
        Ok(Joined { items, conditions: outer.conditions, star, sources: all })
    }
}

/// Only a derived table can rename its columns.
pub(super) fn check_alias(alias: &Option<ast::Alias>) -> Result<(), SqlError> {
    refuse([(alias.as_ref().is_some_and(|alias| !alias.columns.is_empty()), "column aliases for a table")])
}

/// The right side of a RIGHT JOIN is read first, so its LATERAL tables cannot see the left side.
fn refuse_lateral(left: &[Source], right: &[Source]) -> Result<(), SqlError> {
    let mut read = None;
    for value in right.iter().filter_map(Source::derived).flat_map(Select::outer_values) {
        value.each_column(&mut |column| {
            let source = left.iter().find(|source| source.range().contains(&column));
            read = read.or(source.map(|source| (&source.alias, source.name(column - source.offset))));
        });
    }
    let Some((table, column)) = read else { return Ok(()) };
    Err(SqlError::new(codes::UNKNOWN_COLUMN, format!("Unknown column '{table}.{column}' in 'field list'")))
}

type Common = ((usize, SqlType), (usize, SqlType));

/// The columns that USING names, or that both sides have.
fn common_columns(
    sources: &[Source],
    left: &Joined,
    right: &Joined,
    constraint: &ast::JoinCondition,
) -> Result<Vec<Common>, SqlError> {
    const CLAUSE: &str = "from clause";
    let of =
        |side: &Joined, name: &str| column_of(&sources[side.sources.clone()], &side.star, &[], name, CLAUSE);
    let wanted: Vec<String> = match constraint {
        ast::JoinCondition::Using(names) => names.clone(),
        _ => {
            let visible_name = |column: &usize| {
                let source = sources.iter().find(|source| source.range().contains(column))?;
                let at = column - source.offset;
                (!source.is_hidden(at)).then(|| source.name(at).to_owned())
            };
            let mut names = Vec::new();
            for name in left.star.iter().filter_map(visible_name) {
                if of(right, &name)?.is_some_and(|(column, _)| visible_name(&column).is_some()) {
                    names.push(name);
                }
            }
            names
        }
    };
    let unknown =
        |name: &str| SqlError::new(codes::UNKNOWN_COLUMN, format!("Unknown column '{name}' in '{CLAUSE}'"));
    let mut common: Vec<Common> = Vec::with_capacity(wanted.len());
    for name in &wanted {
        let found =
            (of(left, name)?.ok_or_else(|| unknown(name))?, of(right, name)?.ok_or_else(|| unknown(name))?);
        if !common.contains(&found) {
            common.push(found);
        }
    }
    // In the order of the table on the left.
    common.sort_by_key(|((column, _), _)| left.star.iter().position(|other| other == column));
    Ok(common)
}

/// The names in the PARTITION clause of a table reference.
pub(crate) fn selection_of(factor: &ast::Table) -> &[String] {
    if let ast::Table::Named(table) = factor { &table.partitions } else { &[] }
}
