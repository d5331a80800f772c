//! EXPLAIN: a row for each table, in the order in which they are read, with MySQL's columns.

use std::collections::BTreeSet;

use twofold_apinode::sql::{
    bind::{BoundTable, Rows, Select, Statement},
    error::SqlError,
    expression::{Context, Expr},
    gather::Gather,
    plan::{Access, By, JoinPlan, Pushed, SourceStep, Step, Wish, access, interpreted, push},
    types::SqlType,
    value::Datum,
    wire::result::ResultColumn,
};
use twofold_proto::{
    error::{Error, counted},
    filter::FilterBuilder,
    key::distribution_hash,
};

use super::{Stop, output::Output, run::Runner};

const TEXT: SqlType = SqlType::Varchar(1024);

/// Those of MySQL 8.
const COLUMNS: [(&str, SqlType); 12] = [
    ("id", SqlType::BIGINT),
    ("select_type", TEXT),
    ("table", TEXT),
    ("partitions", TEXT),
    ("type", TEXT),
    ("possible_keys", TEXT),
    ("key", TEXT),
    ("key_len", TEXT),
    ("ref", TEXT),
    ("rows", SqlType::BIGINT),
    ("filtered", SqlType::Double),
    ("Extra", TEXT),
];

/// What is told of a table; what is not known is NULL.
#[derive(Default)]
struct Told {
    /// How many partitions are asked.
    partitions: Option<usize>,
    /// The kind of access, in MySQL's words.
    how: &'static str,
    key: Option<String>,
    /// With what the key is compared.
    with: Option<String>,
    /// Rows at most.
    rows: Option<usize>,
    /// The filter is looked at, here or there.
    filter: Option<&'static str>,
    /// What else there is to say.
    extra: Vec<String>,
}

impl Told {
    fn row(self, kind: &str, name: Datum, all: usize) -> Vec<Datum> {
        let text = |text: Option<String>| text.map_or(Datum::Null, Datum::Text);
        let extra: Vec<String> = self.filter.map(str::to_owned).into_iter().chain(self.extra).collect();
        vec![
            Datum::Int(1),
            kind.into(),
            name,
            text(self.partitions.map(|partitions| format!("{partitions} of {all}"))),
            self.how.into(),
            text(self.key.clone()),
            text(self.key),
            Datum::Null,
            text(self.with),
            self.rows.map_or(Datum::Null, |rows| Datum::Int(rows as i64)),
            Datum::Null,
            Datum::Text(extra.join("; ")),
        ]
    }
}

/// Where a scan has its filter looked at.
fn judged(
    table: &BoundTable,
    filter: Option<&Expr>,
    context: &Context<'_>,
) -> Result<(Option<&'static str>, Pushed), SqlError> {
    let pushed = push(table, filter, context, &mut FilterBuilder::new())?;
    let judged = filter.map(|_| match pushed {
        Pushed::All => "Using where at data nodes",
        Pushed::Part => "Using where, partly at data nodes",
        Pushed::Nothing => "Using where",
    });
    Ok((judged, pushed))
}

/// Whether more is to be looked at than what has found rows by so many columns.
fn looked_at(filter: Option<&Expr>, columns: usize) -> Option<&'static str> {
    filter.filter(|filter| filter.conjuncts().len() > columns).map(|_| "Using where")
}

impl Runner {
    fn partitions(&self) -> usize {
        self.handle().tables().newest().partitions.into()
    }

    /// How these rows of a table are found.
    fn told(
        &self,
        table: &BoundTable,
        filter: Option<&Expr>,
        found: &Access,
        context: &Context<'_>,
    ) -> Result<Told, SqlError> {
        let all = self.partitions();
        let how = |count: usize| if count == 1 { "const" } else { "range" };
        let constant = Some("const".to_owned());
        Ok(match found {
            Access::Keys(keys) => {
                let mut asked = BTreeSet::new();
                for key in keys {
                    asked.insert(
                        distribution_hash(&table.schema, key).map_err(Error::from)?.partition(all as u16),
                    );
                }
                Told {
                    partitions: Some(asked.len()),
                    how: how(keys.len()),
                    key: Some("PRIMARY".into()),
                    with: constant,
                    rows: Some(keys.len()),
                    filter: looked_at(filter, table.schema.primary_key.len()),
                    extra: vec![counted(keys.len(), "request")],
                }
            }
            Access::Unique(unique) => {
                let (index, count) = (&table.schema.indexes[unique.index], unique.entries.len());
                Told {
                    partitions: None,
                    how: how(count),
                    key: Some(index.name.clone()),
                    with: constant,
                    rows: Some(count),
                    filter: looked_at(filter, index.columns.len()),
                    extra: vec![format!("at most {}", counted(2 * count, "request"))],
                }
            }
            Access::Ranges(ranges) => {
                let each = if ranges.hash.is_some() { "" } else { " to each worker" };
                let count = ranges.ranges.len();
                Told {
                    partitions: Some(if ranges.hash.is_some() { 1 } else { all }),
                    how: if ranges.columns == 0 { "index" } else { "range" },
                    key: Some(table.schema.indexes[ranges.index].name.clone()),
                    filter: judged(table, filter, context)?.0,
                    extra: vec![format!("at least {}{each}", counted(count, "request"))],
                    ..Told::default()
                }
            }
            Access::Scan => Told {
                partitions: Some(all),
                how: "ALL",
                filter: judged(table, filter, context)?.0,
                extra: vec![match table.schema.indexes.iter().any(|index| index.columns.is_empty()) {
                    true => format!("1 request to each worker if the table is small, else at least {all}"),
                    false => format!("at least {}", counted(all, "request")),
                }],
                ..Told::default()
            },
        })
    }

    /// Of a table whose rows are all that a SELECT reads.
    fn told_alone(
        &self,
        select: &Select,
        table: &BoundTable,
        filter: Option<&Expr>,
        context: &Context<'_>,
    ) -> Result<Told, SqlError> {
        let wish = Wish::of(select);
        let found = access(table, filter, &wish, context)?;
        let mut told = self.told(table, filter, &found, context)?;
        let mut gather = Gather::new(select, context)?;
        let (enough, groups) = gather.enough_of(table, &found, &wish, true)?;
        let scans = matches!(found, Access::Ranges(_) | Access::Scan);
        if scans && judged(table, filter, context)?.1 == Pushed::All {
            told.extra.extend(enough.map(|enough| format!("Using limit {enough} at data nodes")));
            told.extra.extend(groups.map(|_| "Using groups at data nodes".into()));
        }
        told.extra.extend(gathered(select, gather.sorts()));
        Ok(told)
    }

    fn told_step(&self, select: &Select, step: &SourceStep, context: &Context<'_>) -> Result<Told, SqlError> {
        let own = step.own.as_ref();
        let source = &select.from.sources[step.source];
        let (table, by) = match (&source.rows, step.by) {
            (Rows::Made(_), _) => {
                return Ok(Told {
                    how: "ALL",
                    extra: vec!["materialized subquery".into()],
                    ..Told::default()
                });
            }
            (Rows::Table(table), None) => {
                let found = access(table, own, &Wish::default(), context)?;
                return self.told(table, own, &found, context);
            }
            (Rows::Table(table), Some(by)) => (table, by),
        };
        let with = step.equal.iter().map(|(_, outer)| match outer.sorted().0 {
            Expr::Column(column, _) => select.from.source_of(*column).map_or_else(
                || "func".to_owned(),
                |(source, at)| format!("{}.{}", source.alias, source.name(at)),
            ),
            _ => "func".into(),
        });
        let (how, key, filter) = match by {
            By::Key => ("eq_ref", "PRIMARY", looked_at(own, 0)),
            By::Index(place) => ("ref", &*table.schema.indexes[place].name, judged(table, own, context)?.0),
        };
        Ok(Told {
            how,
            key: Some(key.into()),
            with: Some(with.collect::<Vec<_>>().join(",")),
            filter,
            extra: vec!["batched lookup for up to 512 outer rows".into()],
            ..Told::default()
        })
    }

    fn told_select(&self, select: &Select, context: &Context<'_>) -> Result<Vec<Vec<Datum>>, SqlError> {
        let plan = JoinPlan::new(select, context)?;
        let all = self.partitions();
        let mut rows = Vec::new();
        for step in &plan.steps {
            match step {
                Step::Left { .. } | Step::LeftEnd { .. } | Step::Filter(_) => {}
                Step::Source(step) => {
                    let source = &select.from.sources[step.source];
                    let mut told = match source.table() {
                        Some(table) if plan.only().is_some() => {
                            self.told_alone(select, table, step.own.as_ref(), context)?
                        }
                        _ => self.told_step(select, step, context)?,
                    };
                    if rows.is_empty() && plan.only().is_none() {
                        told.extra.extend(gathered(select, !select.order.is_empty()));
                    }
                    rows.push(told.row("SIMPLE", Datum::Text(source.alias.clone()), all));
                }
                Step::Apply(_) => {
                    let told = Told { extra: vec!["for all outer rows".into()], ..Told::default() };
                    rows.push(told.row("DEPENDENT SUBQUERY", Datum::Null, all));
                }
            }
        }
        if rows.is_empty() {
            let told = Told { extra: vec!["No tables used".into()], ..Told::default() };
            rows.push(told.row("SIMPLE", Datum::Null, all));
        }
        Ok(rows)
    }

    /// Sends how a statement would be carried out, but for its end. Subqueries that do not depend on its rows are run.
    pub(super) async fn explain(
        &mut self,
        statement: &Statement,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<(), Stop> {
        let given = match statement {
            Statement::Select(select) => &select.given[..],
            Statement::Update(update) => &update.given,
            Statement::Delete(delete) => &delete.given,
            _ => &[],
        };
        let context = &context.within(self.given(given, Vec::new(), context).await?)?;
        let changed = |kind: &str, table: &BoundTable, told: Told| {
            vec![told.row(kind, Datum::Text(table.alias.clone()), self.partitions())]
        };
        // What does not ask subqueries finds the rows.
        let found = |filter: &Option<Expr>, table: &BoundTable| -> Result<(Option<Expr>, Told), SqlError> {
            let plain = filter.as_ref().and_then(|filter| filter.without_columns_from(table.columns.len()));
            let found = access(table, plain.as_ref(), &Wish::default(), context)?;
            let told = self.told(table, plain.as_ref(), &found, context)?;
            Ok((plain, told))
        };
        let locked = "rows are read and locked, then changed";
        let rows = match statement {
            Statement::Select(select) => self.told_select(select, context)?,
            Statement::Insert(insert) => {
                let extra = vec!["1 request for each row".into()];
                changed("INSERT", &insert.table, Told { how: "ALL", extra, ..Told::default() })
            }
            Statement::Delete(delete) => {
                let (_, mut told) = found(&delete.filter, &delete.table)?;
                told.extra.push(locked.into());
                changed("DELETE", &delete.table, told)
            }
            Statement::Update(update) => {
                let table = &update.table;
                let (filter, mut told) = found(&update.filter, table)?;
                let in_place = update.applied.is_empty()
                    && (told.how, told.rows) == ("const", Some(1))
                    && told.key.as_deref() == Some("PRIMARY")
                    && matches!(interpreted(table, &update.assignments, None, context), Ok(Some(_)))
                    && judged(table, filter.as_ref(), context)?.1 == Pushed::All;
                told.extra.push(if in_place { "changed in place" } else { locked }.into());
                changed("UPDATE", table, told)
            }
            _ => return Err(SqlError::not_supported("EXPLAIN for this type of statement").into()),
        };
        output.rows(&COLUMNS.map(|(name, sql_type)| ResultColumn::computed(name, sql_type)), rows).await
    }
}

/// What is left to the API node once rows are joined, in MySQL's words.
fn gathered(select: &Select, sorts: bool) -> Vec<String> {
    let groups =
        select.group.as_ref().is_some_and(|group| !group.keys.is_empty()) || select.distinct.is_some();
    let told = [(groups, "Using temporary"), (sorts, "Using filesort")];
    told.into_iter().filter(|(is_so, _)| *is_so).map(|(_, what)| what.to_owned()).collect()
}
