//! The released view of the bound statement.

#![deprecated = "a frozen view of an internal type, which lacks newer features"]

use std::{ops::Range, sync::Arc};

pub use twofold_expr::compat::{expression::Quantified, group::Aggregate};
use twofold_expr::{
    compat::{
        collation::{Coercibility, add_marks, take_marks},
        expression::Expr,
        released::{Released, all_current},
    },
    delegated, released,
};
use twofold_proto::{
    collation::{Collation, Collator},
    message::WhenLocked,
    schema::{Schema, Table},
    stored_program::{ProgramKey, ProgramKind},
};

use super::system::SystemSource;
use crate::{
    account::AccountStatement,
    bind::{
        Answer, Binder, Define, IndexHints, Lock, Receiver, SetOperation, TableName, Transaction, Triggers,
        tree,
    },
    charset::Charset,
    collator::Derivation,
    delimited::{Format, Line},
    error::SqlError,
    expression::{Context, json::JsonTable},
    information::View,
    parse::rows::PlainRows,
    redis::RedisSource,
    session::Isolation,
    system::{System, table::SystemTable},
    time_zone::TimeZone,
    types::{Declared, SqlType},
    value::Datum,
    wire::result::ResultColumn,
};

released! {
    #[derive(Clone, PartialEq, Debug)]
    enum Statement = tree::Statement {
        Select(select => Box<Select>),
        Insert(insert => Box<Insert>),
        Update(update => Box<Update>),
        Delete(delete => Box<Delete>),
        Define(define: Box<Define>),
        Transaction(control: Transaction),
        Set(settings => Vec<Setting>),
        Use(database: String),
        Show(show => Box<Show>),
        Explain(statement => Box<Statement>),
        Account(statement: Box<AccountStatement>),
        Kill { connection: u64, statement_alone: bool },
        Modify(modify => Box<Modify>),
        ExplainTree { statement => Box<Statement>, analyze: bool },
        Analyze(tables: Vec<(TableName, Option<Arc<Schema>>)>),
        Load(load => Box<Load>),
        Call(call => Box<Call>),
        Signal(signal => Box<Signal>),
        Diagnostics(diagnostics => Box<Diagnostics>),
    }

    #[derive(Clone, PartialEq, Debug)]
    struct Select = tree::Select [|_| {}, restore_distinct] {
        from => From,
        given => Vec<Given>,
        applied => Vec<Apply>,
        filter => Option<Expr>,
        group => Option<Group>,
        windows => Vec<Window>,
        output => Vec<Output>,
        distinct => Option<Vec<Collation>>,
        order => Vec<Order>,
        limit => Option<Expr>,
        offset => Option<Expr>,
        lock: Lock,
        delivery => Delivery,
    }

    #[derive(Clone, PartialEq, Debug)]
    struct Group = tree::Group [mark_keys, unmark_keys] {
        keys => Vec<Expr>,
        collations => Vec<Collation>,
        aggregates => Vec<Aggregate>,
        having => Option<Expr>,
        rollup: bool,
        applied => Vec<Apply>,
    }

    #[derive(Clone, PartialEq, Debug)]
    struct Order = tree::Order { expr => Expr, descending: bool }

    #[derive(Clone, PartialEq, Debug, Default)]
    enum Delivery = tree::Delivery {
        #[default]
        Send,
        CountAll { limit => Option<Expr>, offset => Option<Expr> },
        Assign(settings => Vec<Setting>),
    }

    #[derive(Clone, PartialEq, Debug, Default)]
    struct From = tree::From { sources => Vec<Source>, items => Vec<Item>, star: Vec<usize>, straight: bool }

    #[derive(Clone, PartialEq, Debug)]
    enum Item = tree::Item { Source(position: usize), Left { items => Vec<Item>, on => Vec<Expr> } }

    #[derive(Clone, PartialEq, Debug)]
    enum Rows = tree::Rows { Table(table => BoundTable), Made(made => Made) }

    #[derive(Clone, PartialEq, Debug)]
    struct Made = tree::Made { columns: Vec<(String, SqlType)>, what => What }

    #[derive(Clone, PartialEq, Debug)]
    struct Part = tree::Part { select => Select, all: bool, operation: SetOperation }

    #[derive(Clone, PartialEq, Debug)]
    struct Recursive = tree::Recursive {
        id: usize,
        anchor => Vec<Part>,
        steps => Vec<Select>,
        distinct: bool,
        limit => Option<Expr>,
        depth_max: u64,
    }

    #[derive(Clone, PartialEq, Debug)]
    struct Subquery = tree::Subquery [record_in_output, restore_from_output] {
        select => Select,
        answer: Answer,
        collation => Collation,
        varies: bool,
    }

    #[derive(Clone, PartialEq, Debug)]
    enum Given = tree::Given { Outer(value => Expr), Subquery(subquery => Box<Subquery>) }

    #[derive(Clone, PartialEq, Debug)]
    struct Apply = tree::Apply { subquery => Subquery, quantified => Option<Quantified> }

    #[derive(Clone, PartialEq, Debug)]
    struct Window = tree::Window {
        function => WindowFunction,
        sql_type: SqlType,
        partition => Vec<Expr>,
        order => Vec<Order>,
        frame => WindowFrame,
    }

    #[derive(Clone, PartialEq, Debug)]
    enum WindowFunction = tree::WindowFunction {
        RowNumber,
        Rank,
        DenseRank,
        PercentRank,
        CumeDist,
        Ntile(buckets: u64),
        Shifted { value => Expr, offset: i64, default => Expr },
        Nth(value => Expr, position: u64),
        Last(value => Expr),
        Aggregate(aggregate => Aggregate),
    }

    #[derive(Clone, PartialEq, Debug)]
    struct WindowFrame = tree::WindowFrame { start => FrameBound, end => FrameBound }

    #[derive(Clone, PartialEq, Debug)]
    enum FrameBound = tree::FrameBound {
        Unbounded,
        Rows(offset: i64),
        Peers,
        Range { value => Expr, preceding: bool, monotonic: bool },
    }

    #[derive(Clone, PartialEq, Debug)]
    struct Insert = tree::Insert {
        table => BoundTable,
        columns: Vec<usize>,
        source => NewRows,
        more: PlainRows,
        conflict => Conflict,
        given => Vec<Given>,
    }

    #[derive(Clone, PartialEq, Debug)]
    enum NewRows = tree::NewRows { Rows(rows => Vec<Vec<Option<Expr>>>), Select(select => Box<Select>) }

    #[derive(Clone, PartialEq, Debug)]
    enum Conflict = tree::Conflict { Fail, Ignore, Replace, Update(assignments => Vec<(usize, Option<Expr>)>) }

    #[derive(Clone, PartialEq, Debug)]
    struct Update = tree::Update {
        table => BoundTable,
        assignments => Vec<(usize, Option<Expr>)>,
        given => Vec<Given>,
        applied => Vec<Apply>,
        filter => Option<Expr>,
        order => Vec<Order>,
        limit => Option<Expr>,
        ignore: bool,
    }

    #[derive(Clone, PartialEq, Debug)]
    struct Delete = tree::Delete {
        table => BoundTable,
        given => Vec<Given>,
        applied => Vec<Apply>,
        filter => Option<Expr>,
        order => Vec<Order>,
        limit => Option<Expr>,
        ignore: bool,
    }

    #[derive(Clone, PartialEq, Debug)]
    struct Modify = tree::Modify { select => Select, targets => Vec<Target>, ignore: bool }

    #[derive(Clone, PartialEq, Debug)]
    struct Target = tree::Target { source: usize, assignments => Option<Vec<(usize, Option<Expr>)>> }

    #[derive(Clone, PartialEq, Debug)]
    struct Load = tree::Load {
        file: String,
        format: Format,
        charset: Option<Charset>,
        is_binary: Vec<bool>,
        insert => Insert,
    }

    #[derive(Clone, PartialEq, Debug)]
    enum Setting = tree::Setting {
        Variable(name: String, value => Option<Expr>),
        User(name: String, value => Expr),
        Names(charset: String, collation: Option<String>),
        Transaction { isolation: Option<Isolation>, read_only: Option<bool>, session: bool },
        Discard(value => Expr),
        Local(slot: usize, value => Expr),
    }

    #[derive(Clone, PartialEq, Debug)]
    enum Show = tree::Show [|_| {}, restore_show] {
        Databases(pattern: Option<String>),
        Tables(database: String, pattern: Option<String>, is_full: bool),
        Columns(table: TableName, pattern: Option<String>, is_full: bool),
        ViewColumns(columns: Vec<(String, SqlType)>, pattern: Option<String>, is_full: bool),
        DescribeView(view: Box<Table>, pattern: Option<String>, is_full: bool),
        CreateView { name: String, statement: String, collation: String },
        CreateTable(table: TableName),
        CreateDatabase(database: String),
        Index(table: TableName),
        Variables(pattern: Option<String>),
        Status(pattern: Option<String>),
        Warnings,
        Processes(is_full: bool),
        GlobalVariables(pattern: Option<String>),
        CreateDatabaseIfMissing(database: String),
        Diagnostics { errors_only: bool, range: Range<u64> },
        Maintenance(operation: &'static str, tables: Vec<(TableName, bool)>),
        Where(show => Box<Show>, condition => Expr),
        CreateProgram(kind: ProgramKind, row: Vec<Datum>);
        tree::Show::CreateEvent(row) => Show::CreateProgram(ProgramKind::Procedure, row.clone()),
        tree::Show::LogStatus => Show::Maintenance(LOG_STATUS, Vec::new()),
        tree::Show::LogFiles => Show::Maintenance(LOG_FILES, Vec::new()),
    }

    #[derive(Clone, PartialEq, Debug)]
    struct Call = tree::Call { key: ProgramKey, arguments => Statement, receivers: Vec<(usize, Receiver)> }

    #[derive(Clone, PartialEq, Debug)]
    struct Signal = tree::Signal { resignals: bool, state: Option<String>, items => Vec<(&'static str, Expr)> }

    #[derive(Clone, PartialEq, Debug)]
    struct Diagnostics = tree::Diagnostics {
        stacked: bool,
        condition => Option<Expr>,
        items: Vec<&'static str>,
        settings => Vec<Setting>,
    }

    #[derive(Clone, Debug)]
    struct Conversion = tree::Conversion { old => BoundTable, new => BoundTable, sources => Vec<ColumnSource> }

    #[derive(Clone, PartialEq, Debug)]
    enum ColumnSource = tree::ColumnSource { Unchanged(column: usize), Converted(value => Expr), Added }
}

const LOG_STATUS: &str = "binary log status";
const LOG_FILES: &str = "binary logs";

fn restore_show(show: &mut tree::Show) {
    /// The row of a procedure has six values.
    const EVENT_VALUES: usize = 7;
    *show = match show {
        tree::Show::CreateProgram(ProgramKind::Procedure, row) if row.len() == EVENT_VALUES => {
            tree::Show::CreateEvent(row.clone())
        }
        tree::Show::Maintenance(LOG_STATUS, _) => tree::Show::LogStatus,
        tree::Show::Maintenance(LOG_FILES, _) => tree::Show::LogFiles,
        _ => return,
    };
}

// These functions keep an accent-sensitive collation where release 0.1.2 has it.

fn mark_keys(group: &mut tree::Group) {
    group.keys.iter_mut().zip(&group.collations).for_each(|(key, collator)| add_marks(key, *collator));
}

fn unmark_keys(group: &mut tree::Group) {
    group.keys.iter_mut().zip(&mut group.collations).for_each(|(key, collator)| take_marks(key, collator));
}

/// The collator of a field that holds `base` for this column.
fn collator_of(output: &tree::Output, base: Collator) -> Collator {
    output.derivation.collator(Collator::BINARY).unless_changed(base.base())
}

fn restore_distinct(select: &mut tree::Select) {
    for (collator, output) in select.distinct.iter_mut().flatten().zip(&select.output) {
        *collator = collator_of(output, *collator);
    }
}

fn record_in_output(tree::Subquery { select, collation, .. }: &mut tree::Subquery) {
    if let Some(output) =
        select.output.first_mut().filter(|output| collator_of(output, *collation) != *collation)
    {
        output.derivation = Derivation::Explicit(*collation);
    }
}

fn restore_from_output(tree::Subquery { select, collation, .. }: &mut tree::Subquery) {
    *collation = select.output.first().map_or(*collation, |output| collator_of(output, *collation));
}

#[derive(Clone, PartialEq, Debug)]
pub struct Output {
    pub name: String,
    pub expr: Expr,
    pub column: Option<usize>,
    pub coercibility: Coercibility,
}

impl Released for Output {
    type Current = tree::Output;

    fn of(tree::Output { name, expr, column, derivation }: &tree::Output) -> Output {
        Output {
            name: name.clone(),
            expr: Expr::of(expr),
            column: *column,
            coercibility: Released::of(derivation),
        }
    }

    fn current(&self) -> tree::Output {
        let Output { name, expr, column, coercibility } = self;
        tree::Output {
            name: name.clone(),
            expr: expr.current(),
            column: *column,
            derivation: coercibility.current(),
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct BoundTable {
    pub name: TableName,
    pub alias: String,
    pub schema: Arc<Schema>,
    pub columns: Vec<Declared>,
    pub computed: Vec<(usize, Expr)>,
    pub time_zone: TimeZone,
    pub triggers: Triggers,
}

impl Released for BoundTable {
    type Current = tree::BoundTable;

    /// No finished statement has aliases of columns.
    fn of(current: &tree::BoundTable) -> BoundTable {
        let tree::BoundTable {
            name,
            alias,
            schema,
            columns,
            computed,
            time_zone,
            triggers,
            column_aliases: _,
            copies_values: _,
            local_columns: _,
        } = current.clone();
        BoundTable { name, alias, schema, columns, computed: Released::of(&computed), time_zone, triggers }
    }

    fn current(&self) -> tree::BoundTable {
        let BoundTable { name, alias, schema, columns, computed, time_zone, triggers } = self.clone();
        let computed = computed.current();
        tree::BoundTable {
            name,
            alias,
            schema,
            columns,
            computed,
            time_zone,
            triggers,
            column_aliases: None,
            copies_values: false,
            local_columns: Vec::new(),
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct Source {
    pub alias: String,
    pub offset: usize,
    pub rows: Rows,
    pub hints: IndexHints,
    pub coercibilities: Vec<Coercibility>,
    pub view: Option<TableName>,
    pub lock: Lock,
    pub when_locked: WhenLocked,
}

impl Released for Source {
    type Current = tree::Source;

    fn of(current: &tree::Source) -> Source {
        let tree::Source { alias, offset, rows, hints, derivations, view, lock, when_locked } =
            current.clone();
        let (rows, coercibilities) = (Rows::of(&rows), Released::of(&derivations));
        Source { alias, offset, rows, hints, coercibilities, view, lock, when_locked }
    }

    fn current(&self) -> tree::Source {
        let Source { alias, offset, rows, hints, coercibilities, view, lock, when_locked } = self.clone();
        let (rows, derivations) = (rows.current(), coercibilities.current());
        tree::Source { alias, offset, rows, hints, derivations, view, lock, when_locked }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub enum What {
    Parts(Vec<Part>),
    View(View),
    System(System),
    Recursive(Box<Recursive>),
    Previous(usize),
    Json(Box<Expr>, Arc<JsonTable>),
    Redis(RedisSource),
}

impl Released for What {
    type Current = tree::What;

    fn of(current: &tree::What) -> What {
        match current {
            tree::What::Parts(parts) => What::Parts(Released::of(parts)),
            tree::What::System(table) => match SystemSource::of(table) {
                SystemSource::Information(view) => What::View(view),
                SystemSource::Cluster(system) => What::System(system),
            },
            tree::What::Recursive(recursive) => What::Recursive(Released::of(recursive)),
            tree::What::Previous(id) => What::Previous(*id),
            tree::What::Json(document, table) => What::Json(Released::of(document), table.clone()),
            tree::What::Redis(source) => What::Redis(source.clone()),
            tree::What::Supplied => What::View(View::Tables),
        }
    }

    fn current(&self) -> tree::What {
        match self {
            What::Parts(parts) => tree::What::Parts(parts.current()),
            What::View(view) => tree::What::System(SystemTable::Information(*view)),
            What::System(system) => tree::What::System(SystemTable::Cluster(*system)),
            What::Recursive(recursive) => tree::What::Recursive(recursive.current()),
            What::Previous(id) => tree::What::Previous(*id),
            What::Json(document, table) => tree::What::Json(document.current(), table.clone()),
            What::Redis(source) => tree::What::Redis(source.clone()),
        }
    }
}

impl Binder<'_> {
    pub fn bind(&self) -> Result<Statement, SqlError> {
        Ok(Statement::of(&self.bind_statement()?))
    }

    pub fn conversion(&self, old: &Arc<Schema>, new: &Arc<Schema>, copied: &[(u16, u16)]) -> Conversion {
        Conversion::of(&self.row_conversion(old, new, copied))
    }
}

delegated! {
    Statement {
        fn has_ignore() -> bool;
        fn is_diagnostic() -> bool;
        fn returns_rows() -> bool;
    }
    BoundTable {
        fn auto_increment() -> Option<usize>;
        fn sql_type(column: usize) -> SqlType;
    }
    Select {
        fn columns(parameters: &[Datum]) -> Vec<ResultColumn>;
        fn is_mergeable() -> bool;
    }
    From { fn width() -> usize; }
    Item { fn each_source(call: &mut dyn FnMut(usize)); }
    Source {
        fn is_hidden(column: usize) -> bool;
        fn range() -> Range<usize>;
        fn sql_type(column: usize) -> SqlType;
        fn width() -> usize;
    }
    Insert { fn is_single_row() -> bool; }
    Show {
        fn columns() -> Vec<ResultColumn>;
        fn is_diagnostic() -> bool;
    }
}

impl Statement {
    pub fn settings(&self) -> &[Setting] {
        match self {
            Statement::Set(settings) => settings,
            Statement::Select(select) if let Delivery::Assign(settings) = &select.delivery => settings,
            _ => &[],
        }
    }
}

impl BoundTable {
    pub fn new(name: TableName, alias: Option<String>, schema: Arc<Schema>) -> BoundTable {
        BoundTable::of(&tree::BoundTable::new(name, alias, schema))
    }

    pub fn may_move(&self, assignments: &[(usize, Option<Expr>)]) -> bool {
        self.current().may_move(&all_current(assignments))
    }

    pub fn visible_columns(&self) -> impl Iterator<Item = usize> {
        let columns: Vec<usize> = self.current().visible_columns().collect();
        columns.into_iter()
    }
}

impl From {
    pub fn of_source(source: Source) -> From {
        From::of(&tree::From::of_source(source.current()))
    }

    pub fn of_table(table: BoundTable) -> From {
        From::of(&tree::From::of_table(table.current()))
    }

    pub fn only_table(&self) -> Option<&BoundTable> {
        self.current().only_table()?;
        self.sources.first()?.table()
    }

    pub fn source_of(&self, column: usize) -> Option<(&Source, usize)> {
        let source = self.sources.iter().find(|source| source.range().contains(&column))?;
        Some((source, column - source.offset))
    }
}

impl Made {
    pub fn coercibility(&self, column: usize) -> Coercibility {
        Coercibility::of(&self.current().derivation(column))
    }

    pub fn collations(&self, literals: Collation) -> Vec<Collation> {
        let made = self.current();
        (0..made.columns.len())
            .map(|column| made.derivation(column).collator(literals.into()).base())
            .collect()
    }
}

impl Source {
    pub fn new(alias: String, offset: usize, rows: Rows) -> Source {
        Source::of(&tree::Source::new(alias, offset, rows.current()))
    }

    pub fn coercibility(&self, column: usize) -> Coercibility {
        Coercibility::of(&self.current().derivation(column))
    }

    pub fn name(&self, column: usize) -> &str {
        match &self.rows {
            Rows::Table(table) => &table.schema.columns[column].name,
            Rows::Made(made) => &made.columns[column].0,
        }
    }

    pub fn table(&self) -> Option<&BoundTable> {
        if let Rows::Table(table) = &self.rows { Some(table) } else { None }
    }
}

impl Apply {
    pub fn inputs(&self) -> impl Iterator<Item = &Expr> {
        let outer = self.subquery.select.given.iter().filter_map(|given| match given {
            Given::Outer(value) => Some(value),
            Given::Subquery(_) => None,
        });
        outer.chain(self.quantified.as_ref().map(|quantified| &quantified.of))
    }
}

impl Window {
    pub fn each_expr_mut(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        let mut window = self.current();
        window.each_expr_mut(&mut |expr| {
            let mut released = Expr::of(expr);
            visit(&mut released);
            *expr = released.current();
        });
        *self = Window::of(&window);
    }
}

impl WindowFunction {
    pub fn argument(&self) -> Option<&Expr> {
        match self {
            Self::Shifted { value, .. } | Self::Nth(value, _) | Self::Last(value) => Some(value),
            Self::Aggregate(aggregate) => aggregate.argument.as_ref(),
            _ => None,
        }
    }
}

impl Load {
    /// The character set of the file, given the collation of the session's database.
    pub fn charset(&self, of_database: Collation) -> Charset {
        let default = || Charset::from_name(crate::collation::charset(of_database).name).ok();
        self.charset.or_else(default).unwrap_or_default()
    }

    pub fn row(
        &self,
        line: Line,
        number: usize,
        charset: Charset,
        context: &Context<'_>,
    ) -> Result<Vec<Option<Expr>>, SqlError> {
        Ok(Released::of(&self.current().row(line, number, charset, context)?))
    }

    pub fn batch(&self, rows: Vec<Vec<Option<Expr>>>) -> Statement {
        Statement::of(&self.current().batch(rows.current()))
    }
}
