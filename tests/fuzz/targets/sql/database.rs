//! Stands in for the SQL executor, which needs a cluster. It calls the same planner and evaluator, but makes no
//! attempt to return correct results: joins pair rows by position, and UPDATE and DELETE change nothing.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use twofold_apinode::sql::{
    bind::*,
    budget::{Kept, KeptRows},
    error::SqlError,
    expression::{Context, Expr, GivenValue, Set, store::store},
    gather::Gather,
    parse::{parse, rows::take_literals, text},
    plan::{self, JoinPlan, Step, Wish, rows},
    session::{Identity, PACKET_MAX, Session},
    value::Datum,
    wire::{packet::Packets, result},
};
use twofold_proto::{filter::FilterBuilder, schema::Schema, value::Value};

const NOW_MICROS: i64 = 1_700_000_000_000_000;
/// Rows per table and per join. Correlated subqueries multiply it at each level.
const ROWS_MAX: usize = 3;

type Row = Vec<Datum>;
type Result<T = ()> = std::result::Result<T, SqlError>;

#[derive(Clone, Default)]
pub struct Database {
    schemas: BTreeMap<String, Arc<Schema>>,
    rows: BTreeMap<String, Rc<Vec<Row>>>,
}

impl Database {
    /// Runs statements up to the first error.
    pub fn run(&mut self, query: &[u8]) -> Result {
        let mut session = Session::new(1, Identity::root());
        session.database = Some("d".into());
        for statement in text::cut(query)? {
            let text = text::decode(&statement, session.charsets.client)?;
            // The server first tries the statement with its literals replaced by placeholders.
            if let Some((template, values)) = take_literals(&text) {
                _ = self.statement(&template, &values, &mut session);
            }
            let values =
                [Datum::Int(1), "a".into(), Datum::Null, Datum::Double(-1e300), Datum::UInt(u64::MAX)];
            self.statement(&text, &values, &mut session)?;
        }
        Ok(())
    }

    fn statement(&mut self, text: &str, values: &[Datum], session: &mut Session) -> Result {
        let parsed = parse(text)?;
        let values: Row = values.iter().cycle().take(parsed.placeholders()).cloned().collect();
        let tables = |name: &str| self.schemas.get(name).cloned();
        if !values.is_empty()
            && let Ok(Statement::Select(prepared)) = Binder::new(&tables, session, NOW_MICROS, &parsed).bind()
        {
            prepared.columns(&[]);
        }
        let statement = Binder::new(&tables, session, NOW_MICROS, &parsed).with_values(&values).bind()?;
        let context = &Context::new(&values, Kept::default());
        match statement {
            Statement::Select(select) => {
                let (columns, mut packets) = (select.columns(&values), Packets::new(PACKET_MAX));
                packets.encoding = session.charsets.results;
                result::put_header(&mut packets, &columns);
                for row in self.select(&select, &[], context)?.rows {
                    for put_row in [result::put_text_row, result::put_binary_row] {
                        put_row(&mut packets, &columns, &row);
                        packets.sent();
                    }
                }
            }
            Statement::Insert(insert) => self.insert(&insert, &self.scope(&insert.given, &[], context)?)?,
            Statement::Update(update) => self.update(&update, &self.scope(&update.given, &[], context)?)?,
            Statement::Delete(delete) => {
                let context = self.scope(&delete.given, &[], context)?;
                access(&delete.table, delete.filter.as_ref(), &Wish::default(), &context)?;
            }
            Statement::Define(define) => self.define(*define, session),
            Statement::Set(settings) => {
                settings.iter().try_for_each(|setting| set(setting, session, context))?
            }
            _ => {}
        }
        Ok(())
    }

    fn define(&mut self, define: Define, session: &Session) {
        let Define::CreateTable { mut table, .. } = define else { return };
        settle_default_collation(&mut table, session.database_collation);
        let Ok(schema) = Schema::new(table) else { return };
        _ = (show_create(&schema.name, &schema), describe(&schema));
        self.rows.insert(schema.name.clone(), Rc::default());
        self.schemas.insert(schema.name.clone(), Arc::new(schema));
    }

    fn insert(&mut self, insert: &Insert, context: &Context<'_>) -> Result {
        let table = &insert.table;
        context.strict.set(true);
        context.ignore.set(insert.conflict == Conflict::Ignore);
        let given: Vec<Vec<Option<Datum>>> = match &insert.source {
            NewRows::Rows(rows) => rows
                .iter()
                .map(|row| row.iter().map(|expr| optional(expr, &[], context)).collect())
                .collect::<Result<_>>()?,
            NewRows::Select(select) => self
                .select(select, &[], context)?
                .rows
                .into_iter()
                .map(|row| row.into_iter().map(Some).collect())
                .collect(),
        };
        for given in given.into_iter().chain(insert.more.iter()) {
            if given.len() != insert.columns.len() {
                return Err(value_count(1));
            }
            let values = rows::stored(table, &insert.columns, &given, 1, NOW_MICROS, context)?;
            let values: Vec<_> = values.into_iter().map(|value| value.unwrap_or(Value::Int(1))).collect();
            let (key, body) = rows::encode(table, &values)?;
            rows::key_text(table, &key, Some(&body));
            let row = rows::datums(table, &values);
            if let Conflict::Update(assignments) = &insert.conflict {
                plan::interpreted(table, assignments, Some(&row), context)?;
            }
            let stored = self.rows.get_mut(&table.schema.name).unwrap();
            if stored.len() < ROWS_MAX && !stored.contains(&row) {
                Rc::make_mut(stored).push(row);
            }
        }
        Ok(())
    }

    fn update(&self, update: &Update, context: &Context<'_>) -> Result {
        let table = &update.table;
        context.strict.set(true);
        if update.applied.is_empty() {
            access(table, update.filter.as_ref(), &Wish::default(), context)?;
            plan::interpreted(table, &update.assignments, None, context)?;
        }
        for row in self.rows[&table.schema.name].iter() {
            for (column, expr) in &update.assignments {
                if let Some(value) = optional(expr, row, context)? {
                    store(&value, &table.schema.columns[*column], table.sql_type(*column), 1, context)?;
                }
            }
        }
        Ok(())
    }

    fn select(&self, select: &Select, outer: &[Datum], context: &Context<'_>) -> Result<KeptRows> {
        let context = &self.scope(&select.given, outer, context)?;
        let mut gather = Gather::new(select, context)?;
        let mut joined = vec![Row::new(); if select.from.sources.is_empty() { 1 } else { ROWS_MAX }];
        for source in &select.from.sources {
            let mut rows = self.source(source, context)?.into_iter();
            for row in &mut joined {
                row.extend(rows.next().unwrap_or_default());
                row.resize(source.range().end, Datum::Null);
            }
        }
        for row in &mut joined {
            for apply in &select.applied {
                row.push(match (self.subquery(&apply.subquery, row, context)?, &apply.quantified) {
                    (GivenValue::Set(set), Some(test)) => {
                        set.compare(&test.of.evaluate(row, context)?, test, context)?
                    }
                    (GivenValue::Value(value), _) => value,
                    (GivenValue::Set(_), None) => Datum::Null,
                });
            }
        }
        plan_select(select, &joined, context)?;
        let mut output = KeptRows::new(context.keep());
        for row in joined {
            optional(&select.filter, &row, context)?;
            if !gather.is_full()
                && let Some(row) = gather.push(row, Vec::new())?
            {
                output.push(row)?;
            }
        }
        output.append(gather.finish()?);
        Ok(output)
    }

    fn source(&self, source: &Source, context: &Context<'_>) -> Result<Vec<Row>> {
        match &source.rows {
            Rows::Table(table) => Ok(self.rows[&table.schema.name].to_vec()),
            Rows::Made(Made { what: What::Parts(parts), .. }) => {
                let mut rows = KeptRows::new(context.keep());
                for part in parts {
                    rows.append(self.select(&part.select, &[], context)?);
                }
                Ok(rows.rows)
            }
            Rows::Made(_) => Ok(Vec::new()),
        }
    }

    /// The context of a query, with its outer references and uncorrelated subqueries evaluated.
    fn scope<'a>(&self, given: &[Given], outer: &[Datum], context: &Context<'a>) -> Result<Context<'a>> {
        let mut inner = context.within(Vec::new())?;
        for given in given {
            let value = match given {
                Given::Outer(expr) => GivenValue::Value(expr.evaluate(outer, context)?),
                Given::Subquery(subquery) => self.subquery(subquery, &[], &inner)?,
            };
            inner.given.push(value);
        }
        Ok(inner)
    }

    fn subquery(&self, subquery: &Subquery, outer: &[Datum], context: &Context<'_>) -> Result<GivenValue> {
        let found = self.select(&subquery.select, outer, context)?;
        Ok(match subquery.answer {
            Answer::Value => GivenValue::Value(found.rows.first().map_or(Datum::Null, |row| row[0].clone())),
            Answer::Exists => GivenValue::Value((!found.rows.is_empty()).into()),
            Answer::Set => GivenValue::Set(Rc::new(Set::new(found, subquery.collation)?)),
        })
    }
}

fn plan_select(select: &Select, joined: &[Row], context: &Context<'_>) -> Result {
    let join = JoinPlan::new(select, context)?;
    for step in &join.steps {
        let Step::Source(step) = step else { continue };
        let source = &select.from.sources[step.source];
        let Some(table) = source.table() else { continue };
        let mut wish = Wish::default();
        if join.only().is_some() {
            wish = Wish::of(select);
            plan::Groups::of(select, table, context)?;
        }
        access(table, step.own.as_ref(), &wish, context)?;
        if step.by.is_some() {
            plan::join::lookup(source, table, step, joined, context)?;
        }
    }
    Ok(())
}

fn access(table: &BoundTable, filter: Option<&Expr>, wish: &Wish, context: &Context<'_>) -> Result {
    let filter = filter.and_then(|filter| filter.without_columns_from(table.columns.len()));
    plan::access(table, filter.as_ref(), wish, context)?;
    plan::push(table, filter.as_ref(), context, &mut FilterBuilder::new()).map(drop)
}

fn set(setting: &Setting, session: &mut Session, context: &Context<'_>) -> Result {
    match setting {
        Setting::Variable(name, expr) => session.set(name, optional(expr, &[], context)?.as_ref(), context),
        Setting::User(name, expr) => session.set_user(name, expr.evaluate(&[], context)?),
        Setting::Names(charset, collation) => session.set_names(charset, collation.as_deref(), context),
        Setting::Transaction { .. } => Ok(()),
    }
}

fn optional(expr: &Option<Expr>, row: &[Datum], context: &Context<'_>) -> Result<Option<Datum>> {
    expr.as_ref().map(|expr| expr.evaluate(row, context)).transpose()
}
