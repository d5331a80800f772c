//! Plans and runs a SELECT, INSERT, UPDATE, DELETE, EXPLAIN or ANALYZE TABLE.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    ops::Deref,
    rc::Rc,
};

use twofold_expr::{
    budget::Kept,
    error::SqlError,
    expression::{Context, GivenValue},
    sql_mode::SqlMode,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{operation::LockMode, row::collation::Collation};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{
    expressions::variable_copies::VariableCopies,
    tree::{BoundTable, Explanation, Statement},
};
use twofold_sql_plan::{
    exact_range::KnownIndex, operators::Subquery, optimize::Facts, shape::Shape, statement::Query,
};
use twofold_sql_syntax::counter::Counter;
use twofold_sql_wire::result::{DefinitionCache, Done, ResultColumn};

use super::{
    Client, Demand, Env, Flow, Halt, ResultWriter, apply,
    backend::Backend,
    explain, insert,
    isolation::needs_transaction,
    latest_plan::{LatestPlan, deciding_parameters, remote_tables},
    open,
    optimistic::{Attempt, Backoff, Withheld},
    rows::first_rows,
    sample,
    shortcuts::{key_read::KeyRead, point::PointRead, short_range::Shortcut},
    trace::Trace,
    write,
};

/// A bound statement, with whatever its executions can share.
#[derive(Debug)]
pub struct Compiled {
    statement: Statement,
    /// The binder's warnings about a table definition, which each execution reports.
    pub warnings: Vec<(twofold_expr::expression::Level, SqlError)>,
    /// Set if the plan depends on neither values nor statistics.
    query: OnceCell<Rc<Query>>,
    /// Otherwise its latest plan.
    latest: RefCell<LatestPlan>,
    /// Set if the result's columns do not depend on values.
    columns: OnceCell<(Vec<ResultColumn>, DefinitionCache)>,
    /// Set once both are.
    key_read: OnceCell<Option<Box<KeyRead>>>,
    /// If it can call stored functions or fire triggers: the catalog names of its tables, which those must not write.
    pub program_tables: Option<Rc<[String]>>,
    /// The hint MAX_EXECUTION_TIME.
    pub time_limit: Option<std::time::Duration>,
    /// Whether it has SET_VAR hints.
    pub has_variable_hints: bool,
    /// Whether its subqueries read as with FOR SHARE.
    pub shares_sources: bool,
    /// Set if its copies of user variables are large enough to be charged.
    pub variable_copies: Option<Rc<VariableCopies>>,
    /// The charge for a long statement, which no cache keeps.
    pub memory: RefCell<Option<twofold_expr::budget::Kept>>,
    origin: Option<Origin>,
    backoff: Backoff,
    known_index: KnownIndex,
    /// Whether its placeholders stand for the literals of a text, which expects a plan that suits their values.
    pub replaces_literals: Cell<bool>,
    /// The time of `NOW()`, in a statement that is bound for one execution. Defaults and triggers must use it too.
    pub bound_at: Option<i64>,
}

/// The catalog as a statement's binder saw it.
#[derive(Debug)]
pub struct Origin {
    /// The catalog's version.
    pub catalog: u64,
    /// The tables that the statement uses, each once.
    pub tables: Vec<std::sync::Arc<twofold_proto::catalog::schema::Schema>>,
    /// Whether it uses only rows that it names by their keys, once an execution has found out.
    pub is_by_key: OnceCell<bool>,
    /// Likewise, whether it only updates or deletes keys or ranges of one table.
    pub writes_ranges: OnceCell<bool>,
}

impl Compiled {
    /// Records what it was bound against.
    #[must_use]
    pub fn with_origin(self, origin: Origin) -> Compiled {
        Compiled { origin: Some(origin), ..self }
    }

    /// What it was bound against, if that was recorded.
    pub fn origin(&self) -> Option<&Origin> {
        self.origin.as_ref()
    }

    /// Its compiled form, once an execution has shown it to be a read by key.
    #[inline]
    pub fn key_read(&self) -> Option<&KeyRead> {
        let ((columns, _), query) = (self.columns.get()?, self.query.get()?);
        let is_plain = || {
            matches!(self.statement, Statement::Select(_))
                && self.program_tables.is_none()
                && self.variable_copies.is_none()
        };
        self.key_read
            .get_or_init(|| KeyRead::of(query, columns).filter(|_| is_plain()).map(Box::new))
            .as_deref()
    }

    /// Sets [`Compiled::program_tables`].
    #[must_use]
    pub fn with_program_tables(self, program_tables: Option<Rc<[String]>>) -> Compiled {
        Compiled { program_tables, ..self }
    }
}

impl From<Statement> for Compiled {
    fn from(statement: Statement) -> Compiled {
        Compiled {
            statement,
            warnings: Vec::new(),
            query: OnceCell::new(),
            latest: RefCell::default(),
            columns: OnceCell::new(),
            key_read: OnceCell::new(),
            program_tables: None,
            time_limit: None,
            has_variable_hints: false,
            shares_sources: false,
            variable_copies: None,
            memory: RefCell::default(),
            origin: None,
            backoff: Backoff::default(),
            known_index: KnownIndex::default(),
            replaces_literals: Cell::new(false),
            bound_at: None,
        }
    }
}

impl Deref for Compiled {
    type Target = Statement;

    fn deref(&self) -> &Statement {
        &self.statement
    }
}

/// The session's settings for one execution.
#[derive(Clone, Copy, Debug, Default)]
pub struct Execution {
    /// The time for CURRENT_TIMESTAMP defaults, in microseconds since 1970.
    pub now: i64,
    /// The collation of the connection's literals.
    pub literals: Collation,
    /// Whether an UPDATE reports the rows that it found instead of those that it changed.
    pub found_rows: bool,
    /// `sql_select_limit`.
    pub select_limit: Option<u64>,
    /// `sql_safe_updates`.
    pub safe_updates: bool,
}

/// Runs a statement. Returns `None` if it has written a result, whose end is the caller's to send.
///
/// # Errors
/// The statement's error, or the writer's.
pub async fn execute(
    compiled: &Compiled,
    execution: Execution,
    context: &Context<'_>,
    backend: &mut dyn Backend,
    writer: &mut dyn ResultWriter,
) -> Result<Option<Done>, Halt> {
    let (statement, is_dry) = match &compiled.statement {
        Statement::Analyze(tables) => return Box::pin(analyze(tables, backend, writer)).await.map(|()| None),
        Statement::Explain(statement, form) => (&**statement, Some(*form != Explanation::Analyzed)),
        statement => (statement, None),
    };
    context.strict.set(!matches!(statement, Statement::Select(_)) && is_dry.is_none());
    let has_ignore = statement.has_ignore();
    let is_lenient = !context.sql_mode.has(SqlMode::STRICT);
    context.ignore.set(has_ignore || is_lenient && context.strict.get());
    context
        .rejects_null
        .set(!has_ignore && matches!(statement, Statement::Insert(insert) if insert.is_single_row()));
    let requires_key = execution.safe_updates
        && is_dry.is_none()
        && match statement {
            Statement::Update(update) => update.limit.is_none(),
            Statement::Delete(delete) => delete.limit.is_none(),
            other => matches!(other, Statement::Modify(_)),
        };
    let is_interactive = backend.transaction().is_some();
    // The second attempt joins the IN subqueries, if the values of one do not fit in memory.
    let (mut joins_sets, mut is_optimistic) = (false, is_dry != Some(true));
    loop {
        let variables = compiled.variable_copies.as_deref();
        let mut copies = variables.map(VariableCopies::before_planning).transpose()?;
        let query = match compiled.query.get().filter(|_| !joins_sets) {
            Some(query) => query.clone(),
            None => Box::pin(plan(compiled, statement, execution, joins_sets, context, backend)).await?,
        };
        if let Some((variables, copies)) = variables.zip(copies.as_mut()) {
            variables.after_planning(copies);
        }
        let inner = context.within(vec![GivenValue::Value(Datum::Null); query.slots])?;
        let footprint = query.footprint;
        let (previous, trace) = (BTreeMap::new(), is_dry.map(|dry| Trace::new(dry, backend.round_trips())));
        let attempt = is_optimistic.then(|| Attempt::new(&footprint, &compiled.backoff, backend, writer));
        let attempt = attempt.flatten();
        if attempt.is_none() && backend.has_deferred_hold() {
            backend.take_deferred_hold().await?;
        }
        let entered =
            (is_dry != Some(true) && needs_transaction(backend, &footprint)).then(|| backend.enter());
        let mut env = Env {
            backend,
            context: inner,
            previous,
            subqueries: &[],
            trace,
            footprint,
            requires_key,
            is_update: query.targets.iter().any(|target| target.assignments.is_some()),
            is_interactive,
            write_wait: Default::default(),
            reads_latest: false,
            snapshot: None,
            attempt: attempt.as_ref(),
            range_write: None,
            short_range: Shortcut::None,
            known_index: None,
        };
        let mut memory = env.context.keep();
        let count = if is_dry.is_some() { query.subqueries.len() } else { query.upsert_subqueries };
        let mut result = match run_subqueries(&query, ..count, !joins_sets, &mut memory, &mut env).await {
            Ok(true) => {
                let writer = &mut Withheld::new(writer, attempt.as_ref());
                run(compiled, statement, &query, execution, &mut env, writer).await
            }
            Ok(false) => {
                if let Some(entered) = entered {
                    env.backend.leave(entered, true).await?;
                }
                joins_sets = true;
                continue;
            }
            Err(halt) => Err(halt),
        };
        if let Some(has_failed) = attempt.as_ref().and_then(|attempt| attempt.has_failed(&result)) {
            compiled.backoff.record(has_failed);
            if has_failed && writer.rewind() {
                env.backend.count_rows(Counter::SnapshotRestarts, 1);
                context.restart();
                is_optimistic = false;
                continue;
            }
        }
        if let Some(entered) = entered {
            result = env.backend.leave(entered, result.is_ok()).await.map_err(Halt::from).and(result);
        }
        context.warnings.borrow_mut().append(env.context.warnings.take());
        return result;
    }
}

/// Runs some of the subqueries that precede the statement. Returns false if it has given up on a large set.
pub(super) async fn run_subqueries<'e>(
    query: &'e Query,
    which: impl std::slice::SliceIndex<[Subquery], Output = [Subquery]>,
    may_give_up: bool,
    memory: &mut Kept,
    env: &mut Env<'e>,
) -> Result<bool, Halt> {
    let has_searches = !query.searches.is_empty();
    if has_searches {
        Box::pin(env.weigh_searches(query)).await?;
    }
    for subquery in &query.subqueries[which] {
        if let Some(spooled) = query.spooled.iter().find(|spooled| spooled.slot == subquery.slot) {
            env.subqueries = &query.subqueries;
            if spooled.runs_first || env.is_dry() {
                Box::pin(apply::spool(&subquery.plan, subquery.slot, env)).await?;
            }
            continue;
        }
        let Some(answer) = Box::pin(apply::answer(subquery, may_give_up, env)).await? else {
            return Ok(false);
        };
        if let GivenValue::Value(value) = &answer {
            memory.more_for(value)?;
        }
        env.context.given[subquery.slot] = answer;
        if has_searches {
            Box::pin(env.weigh_searches(query)).await?;
        }
    }
    Ok(true)
}

async fn plan(
    compiled: &Compiled,
    statement: &Statement,
    execution: Execution,
    joins_sets: bool,
    context: &Context<'_>,
    backend: &mut dyn Backend,
) -> Result<Rc<Query>, SqlError> {
    // EXPLAIN shows the newest statistics.
    let is_explained = matches!(compiled.statement, Statement::Explain(..));
    let is_reusable = !joins_sets && !is_explained;
    if is_reusable && let Some(query) = compiled.latest.borrow().reuse(context.parameters, backend) {
        return Ok(query);
    }
    let lock = if compiled.shares_sources { LockMode::Shared } else { LockMode::None };
    let lower = |joins_sets| {
        Query::locking(
            statement,
            lock,
            context.parameters,
            execution.literals,
            &context.time_zone,
            joins_sets,
        )
    };
    let query = lower(joins_sets)?;
    let tables: Vec<BoundTable> = query.scans().into_iter().map(|scan| scan.table.clone()).collect();
    // Estimates evaluate constants, which must leave no warnings or side effects.
    let mut scratch = Context::new(context.parameters, context.keep());
    scratch.time_zone = context.time_zone.clone();
    scratch.sql_mode = context.sql_mode;
    let mut facts = Facts { calls_functions: backend.runs_programs(), ..Facts::default() };
    if tables.len() <= 1 && !joins_sets {
        let (simple, uses_statistics) = query.clone().optimized(&facts, &scratch)?;
        // pt-online-schema-change copies in chunks if EXPLAIN shows a large table, and fails unless each chunk has the `key_len`
        // of the whole key. The chunks of a composite key restrict only its first column in all of their ranges.
        let shows_size = is_explained
            && simple
                .scans()
                .iter()
                .any(|scan| scan.filter.is_none() && scan.table.schema.primary_key.len() == 1);
        if !uses_statistics && !shows_size {
            return Ok(compiled.query.get_or_init(|| Rc::new(simple)).clone());
        }
    }
    for table in &tables {
        facts.statistics.insert(table.schema.id, sample::current(table, backend).await?);
    }
    facts.remote = remote_tables(&query, backend);
    let mut query = query.optimized(&facts, &scratch)?.0;
    if !joins_sets && query.has_oversized_set() {
        query = lower(true)?.optimized(&facts, &scratch)?.0;
    }
    let query = Rc::new(query);
    if is_reusable {
        let fixed = if compiled.replaces_literals.get() { deciding_parameters(&query) } else { Vec::new() };
        compiled.latest.borrow_mut().record(&query, facts.remote, (context.parameters, &fixed), backend);
    }
    Ok(query)
}

async fn run<'e>(
    compiled: &'e Compiled,
    statement: &'e Statement,
    query: &'e Query,
    execution: Execution,
    env: &mut Env<'e>,
    writer: &mut dyn ResultWriter,
) -> Result<Option<Done>, Halt> {
    match statement {
        _ if env.trace.is_some() => {
            Box::pin(explain::explain(&compiled.statement, statement, query, env, writer))
                .await
                .map(|()| None)
        }
        Statement::Select(select) => {
            let computed;
            let is_fixed = || select.output.iter().all(|output| output.column.is_some());
            let (columns, cache) = if compiled.columns.get().is_some() || is_fixed() {
                let (columns, cache) =
                    compiled.columns.get_or_init(|| (select.columns(&[]), Default::default()));
                (columns, Some(cache))
            } else {
                computed = select.columns(env.context.parameters);
                (&computed, None)
            };
            let limit = execution.select_limit.filter(|_| select.limit.is_none());
            send_rows((query, &compiled.known_index), limit, env, Client { writer, columns, cache })
                .await
                .map(|()| None)
        }
        Statement::Insert(bound) => Box::pin(insert::insert(bound, query, execution, env)).await.map(Some),
        _ => write::change(statement, query, execution, env).await.map(Some),
    }
}

async fn send_rows<'e>(
    (query, known_index): (&'e Query, &'e KnownIndex),
    limit: Option<u64>,
    env: &mut Env<'e>,
    mut client: Client<'_>,
) -> Flow {
    let takes_shortcuts = env.backend.takes_shortcuts() && !env.backend.runs_programs();
    if takes_shortcuts
        && query.shape == Shape::Scan
        && limit != Some(0)
        && let Some(read) = PointRead::of(&query.root, env)
    {
        return read.run(env, client).await;
    }
    env.known_index = Some(known_index).filter(|_| takes_shortcuts && query.is_single_scan);
    if takes_shortcuts && query.shape != Shape::General && limit.is_none() {
        env.short_range = Shortcut::Possible(&query.root);
    }
    // An error that opening finds is reported without a result.
    let mut rows = open(&query.root, env, Demand { rows: limit, visible: true, ..Demand::default() }).await?;
    if let Some(limit) = limit {
        rows = first_rows(rows, 0, limit);
    }
    client.begin();
    rows.run(env, &mut client).await?;
    match std::mem::take(&mut env.short_range) {
        Shortcut::Taken(range) => range.write(env.backend, client).await,
        _ => Ok(()),
    }
}

pub(super) async fn write_row(
    writer: &mut dyn ResultWriter,
    columns: &[ResultColumn],
    row: &[Datum],
) -> Flow {
    if writer.row(columns, row) {
        writer.send().await.map_err(Halt::Disconnected)?;
    }
    Ok(())
}

async fn analyze(
    tables: &[(TableName, Option<std::sync::Arc<twofold_proto::catalog::schema::Schema>>)],
    backend: &mut dyn Backend,
    writer: &mut dyn ResultWriter,
) -> Flow {
    let columns = ["Table", "Op", "Msg_type", "Msg_text"]
        .map(|name| ResultColumn::computed(name, SqlType::Varchar(1024)));
    writer.begin(&columns);
    for (name, schema) in tables {
        let messages = match schema {
            Some(schema) => {
                sample::analyze(&BoundTable::new(name.clone(), None, schema.clone()), backend).await?;
                vec![("status", "OK".to_owned())]
            }
            None => vec![
                ("Error", format!("Table '{name}' doesn't exist")),
                ("status", "Operation failed".to_owned()),
            ],
        };
        for (kind, text) in messages {
            write_row(
                writer,
                &columns,
                &[Datum::Text(name.to_string()), "analyze".into(), kind.into(), Datum::Text(text)],
            )
            .await?;
        }
    }
    Ok(())
}
