//! EXPLAIN, as MySQL's table or as a tree, and EXPLAIN ANALYZE.

use std::fmt::Write;

use twofold_expr::{error::SqlError, expression::tree::Expr, types::SqlType, value::Datum};
use twofold_sql_bind::tree::{Explanation, NewRows, Statement};
use twofold_sql_plan::{
    band_join::Band,
    operators::{ColumnId, JoinKind, JoinMethod, Node, Plan, Scan},
    statement::Query,
};
use twofold_sql_wire::result::ResultColumn;

use super::{
    Demand, Env, Flow, ResultWriter,
    apply::{answer_kind, demand_of},
    open,
    shortcuts::{
        pushed_write::{Address, PlainWrite},
        range_write::{Method, RangeWrite},
    },
    statement::write_row,
    trace::{Report, Trace},
};

const TEXT: SqlType = SqlType::Varchar(1024);
/// The characters of an expression that a tree shows.
const EXPRESSION_CHARS_MAX: usize = 200;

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

/// `request` is the EXPLAIN statement, and `statement` the one that it explains.
pub(super) async fn explain<'e>(
    request: &Statement,
    statement: &'e Statement,
    query: &'e Query,
    env: &mut Env<'e>,
    writer: &mut dyn ResultWriter,
) -> Flow {
    let demand = Demand {
        visible: matches!(statement, Statement::Select(_) | Statement::Insert(_)),
        ..Demand::default()
    };
    let is_analyzed = !env.is_dry();
    if is_analyzed && !matches!(statement, Statement::Select(_)) {
        return Err(SqlError::not_supported("EXPLAIN ANALYZE of a statement that changes rows").into());
    }
    let root = open(&query.root, env, demand).await?;
    if is_analyzed {
        root.each(env, async |_, _| Ok(())).await?;
    } else {
        open_the_rest(&query.root, env).await?;
    }
    let action = match statement {
        Statement::Select(_) => None,
        Statement::Insert(insert) => Some(("INSERT", "1 request for each row", Some(&insert.table))),
        Statement::Delete(_) | Statement::Update(_) | Statement::Modify(_) => {
            let is_delete = query.targets.iter().all(|target| target.assignments.is_none());
            let plain = PlainWrite::of(statement, env);
            let direct = plain.as_ref().map(|write| write.direct(0, env));
            let is_direct =
                direct.transpose()?.flatten().is_some_and(|write| !matches!(write.address, Address::Keys(_)));
            let ranged = plain
                .and_then(|write| RangeWrite::of(write, Method::OneRequest, &query.root, (0, true), env));
            let how = match ranged {
                _ if is_direct => "changed in place",
                Some(write) if !write.needs_order() => "rows are changed at data nodes where possible",
                _ => "rows are read and locked, then changed",
            };
            Some((if is_delete { "DELETE" } else { "UPDATE" }, how, None))
        }
        _ => None,
    };
    let trace = env.trace.take().unwrap_or_default();
    let explainer = Explainer {
        query,
        trace: &trace,
        partitions: env.backend.cluster().partitions,
        parameters: env.context.parameters,
    };
    let (columns, rows) = if let Statement::Explain(_, Explanation::Tree | Explanation::Analyzed) = request {
        let mut text = action.map(|(kind, how, _)| format!("-> {kind}: {how}\n")).unwrap_or_default();
        explainer.tree(&query.root, usize::from(action.is_some()), &mut text);
        for subquery in &query.subqueries {
            _ = writeln!(text, "-> Subquery !{}, run once", subquery.slot);
            explainer.tree(&subquery.plan, 1, &mut text);
        }
        if is_analyzed {
            _ = writeln!(text, "Round trips: {}", env.backend.round_trips() - trace.round_trips);
        }
        if trace.spilled_bytes > 0 {
            _ = writeln!(text, "Spilled {} bytes to disk", trace.spilled_bytes);
        }
        (vec![ResultColumn::computed("EXPLAIN", SqlType::Text(u32::MAX))], vec![vec![Datum::Text(text)]])
    } else {
        let mut table = Table { explainer, rows: Vec::new(), pending: Vec::new(), blocks: 1, action: None };
        match action {
            Some((kind, how, Some(target))) => {
                table.add_row((1, kind), Some(&target.alias), "ALL", vec![how.to_owned()]);
            }
            _ => table.action = action.map(|(kind, how, _)| (kind, how)),
        }
        if !matches!(statement, Statement::Insert(insert) if matches!(insert.source, NewRows::Rows(_))) {
            table.add(&query.root, (1, "SIMPLE"), None);
        }
        for subquery in &query.subqueries {
            table.add_block(&subquery.plan, "SUBQUERY");
        }
        match matches!(request, Statement::Explain(_, Explanation::Json)) {
            true => (
                vec![ResultColumn::computed("EXPLAIN", SqlType::Text(u32::MAX))],
                vec![vec![super::explain_json::document(&table.rows)]],
            ),
            false => {
                (COLUMNS.map(|(name, sql_type)| ResultColumn::computed(name, sql_type)).into(), table.rows)
            }
        }
    };
    writer.begin(&columns);
    for row in rows {
        write_row(writer, &columns, &row).await?;
    }
    Ok(())
}

/// Opens the nodes that are opened only while their parents run.
async fn open_the_rest<'e>(root: &'e Plan, env: &mut Env<'e>) -> Flow {
    let mut pending = vec![(root, Demand::default())];
    while let Some((plan, demand)) = pending.pop() {
        if env.trace.as_ref().is_some_and(|trace| trace.get(plan).is_none()) {
            open(plan, env, demand).await?;
        }
        let demand = if let Node::Apply(apply) = &plan.node {
            demand_of(answer_kind(&apply.kind))
        } else {
            Demand::default()
        };
        pending.extend(plan.inputs().into_iter().map(|input| (input, demand.clone())));
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct Explainer<'x> {
    query: &'x Query,
    trace: &'x Trace,
    partitions: u16,
    parameters: &'x [Datum],
}

impl Explainer<'_> {
    fn report(&self, plan: &Plan) -> Report {
        self.trace.get(plan).cloned().unwrap_or_default()
    }

    fn name(&self, id: ColumnId) -> Option<String> {
        let named = |scan: &Scan| {
            Some(format!("{}.{}", scan.table.alias, scan.table.schema.columns[scan.column(id)?].name))
        };
        self.query.scans().into_iter().find_map(named)
    }

    /// Expressions of a row with these columns.
    fn show<'a>(&self, exprs: impl IntoIterator<Item = &'a Expr>, columns: &[ColumnId]) -> String {
        let named = |at: usize, sql_type| {
            let name = self.name(columns[at]).unwrap_or_else(|| format!("#{}", columns[at]));
            // Bytes are shown without quotes.
            Expr::Constant(Datum::Binary(name.into_bytes()), sql_type)
        };
        let all: Vec<String> = exprs.into_iter().map(|expr| expr.with_columns(&named).to_string()).collect();
        let text = all.join(", ");
        match text.char_indices().nth(EXPRESSION_CHARS_MAX) {
            Some((end, _)) => format!("{}...", &text[..end]),
            None => text,
        }
    }

    fn title(&self, plan: &Plan, report: &Report) -> String {
        let kind_name = |kind: &JoinKind| match kind {
            JoinKind::Inner => "Inner",
            JoinKind::Left => "Left",
            JoinKind::Semi => "Semi",
            JoinKind::Anti => "Anti",
            JoinKind::Mark(_) => "Mark",
            JoinKind::Scalar { .. } => "Scalar",
            JoinKind::Quantified { .. } => "Quantified",
        };
        match &plan.node {
            Node::Single | Node::Block(_) => "One row".into(),
            Node::Scan(scan) => {
                let access = report.access.clone().unwrap_or_default();
                let how = match access.kind {
                    "ALL" | "" => "Table scan",
                    "const" | "eq_ref" => "Key lookup",
                    "ref" => "Index lookup",
                    _ => "Index scan",
                };
                let ids: Vec<ColumnId> = (scan.first..scan.key_column()).collect();
                let key = access.key.map(|key| format!(" using {key}")).unwrap_or_default();
                let filter =
                    scan.filter.as_ref().map(|filter| format!(": {}", self.show(filter.conjuncts(), &ids)));
                format!("{how} on {}{key}{}", scan.table.alias, filter.unwrap_or_default())
            }
            Node::System { .. } => "System table".into(),
            Node::Json { document, .. } => format!("JSON table: {}", self.show([document], &[])),
            Node::Redis { decoding, .. } => format!("Decode Redis {}", decoding.relation.name),
            Node::Spooled { slot } => format!("Rows of subquery !{slot}"),
            Node::Previous { .. } => "Rows of the previous iteration".into(),
            Node::Filter { input, conditions } => {
                format!("Filter: {}", self.show(conditions, &input.columns))
            }
            Node::Project { input, exprs } => {
                format!("Compute: {}", self.show(exprs.iter().map(|(_, expr)| expr), &input.columns))
            }
            Node::Repeat { input, count, .. } => format!("Repeat: {}", self.show([count], &input.columns)),
            Node::Limit { bounds, .. } => {
                format!("Limit: {}", self.show(bounds.offset.iter().chain(&bounds.limit), &[]))
            }
            Node::Union { .. } => "Append".into(),
            Node::Sort(sort) => format!(
                "Sort: {}",
                self.show(sort.order.iter().map(|order| &order.expr), &sort.input.columns)
            ),
            Node::Distinct { input, keys } => {
                format!("Distinct: {}", self.show(keys.iter().map(|(key, _)| key), &input.columns))
            }
            Node::Aggregate(aggregation) if aggregation.grouping.keys.is_empty() => "Aggregate".into(),
            Node::Aggregate(aggregation) => {
                format!(
                    "Group by: {}",
                    self.show(
                        aggregation.grouping.keys.iter().map(|(key, _)| key),
                        &aggregation.input.columns
                    )
                )
            }
            Node::Window { .. } => "Window".into(),
            Node::Join(join) => {
                let is_held = |column| {
                    (column < join.inputs[0].columns.len()) == (join.method != JoinMethod::HashRight)
                };
                let has_band = || Band::of(&join.on, is_held, self.parameters).is_some();
                let method = match join.method {
                    _ if report.is_remote => "join",
                    _ if join.keys.is_empty() && has_band() => "range join",
                    _ if join.keys.is_empty() => "nested loop join",
                    JoinMethod::Lookup => "lookup join",
                    JoinMethod::HashLeft => "hash join (hashes the first input)",
                    JoinMethod::HashRight => "hash join (hashes the second input)",
                };
                let side = |key: &twofold_sql_plan::operators::JoinKey, side: usize| {
                    self.show([&key.sides[side]], &join.inputs[side].columns)
                };
                let mut conditions: Vec<String> =
                    join.keys.iter().map(|key| format!("{} = {}", side(key, 0), side(key, 1))).collect();
                let columns = [&join.inputs[0].columns[..], &join.inputs[1].columns].concat();
                conditions.extend((!join.on.is_empty()).then(|| self.show(&join.on, &columns)));
                format!("{} {method}: {}", kind_name(&join.kind), conditions.join(", "))
            }
            Node::Apply(apply) => format!("{} subquery, run for each row", kind_name(&apply.kind)),
            Node::Recursive(_) => "Recursion".into(),
        }
    }

    fn tree(&self, plan: &Plan, depth: usize, text: &mut String) {
        let report = self.report(plan);
        _ = write!(text, "{:indent$}-> {}", "", self.title(plan, &report), indent = 4 * depth);
        let extra = report.access.iter().flat_map(|access| &access.extra).chain(&report.notes).cloned();
        let is_pushed = report.is_remote && report.access.is_none();
        let notes: Vec<String> = extra.chain(is_pushed.then(|| "at data nodes".to_owned())).collect();
        if !notes.is_empty() {
            _ = write!(text, " [{}]", notes.join("; "));
        }
        if let Some(rows) = plan.rows {
            _ = write!(text, " (rows={rows:.0})");
        }
        if report.loops > 0 {
            let Report { time, rows, loops, .. } = report;
            _ = write!(text, " (actual time={:.3} rows={rows} loops={loops})", time.as_secs_f64() * 1000.0);
        }
        if report.examined > 0 {
            _ = write!(text, " (examined={})", report.examined);
        }
        text.push('\n');
        plan.inputs().into_iter().for_each(|input| self.tree(input, depth + 1, text));
    }
}

/// MySQL's table: one row for each scan.
struct Table<'x> {
    explainer: Explainer<'x>,
    rows: Vec<Vec<Datum>>,
    /// The work above the next scan, which its row lists, innermost last.
    pending: Vec<String>,
    /// The number of the last query block.
    blocks: i64,
    /// The `select_type` and the note of the tables that the statement changes.
    action: Option<(&'static str, &'static str)>,
}

impl Table<'_> {
    fn add_row(
        &mut self,
        (id, kind): (i64, &str),
        table: Option<&str>,
        access: &str,
        mut extra: Vec<String>,
    ) -> &mut Vec<Datum> {
        for note in self.pending.drain(..).rev().filter(|note| note.starts_with("Using")) {
            if !extra.contains(&note) {
                extra.push(note);
            }
        }
        let mut row = vec![Datum::Null; COLUMNS.len()];
        (row[0], row[1], row[2]) = (Datum::Int(id), kind.into(), table.map_or(Datum::Null, Datum::from));
        (row[4], row[11]) = (access.into(), Datum::Text(extra.join("; ")));
        self.rows.push_mut(row)
    }

    fn add_block(&mut self, plan: &Plan, kind: &'static str) {
        self.blocks += 1;
        self.add(plan, (self.blocks, kind), None);
    }

    /// `compared` names the columns that a join looks up in this input.
    fn add(&mut self, plan: &Plan, block: (i64, &'static str), compared: Option<&str>) {
        let report = self.explainer.report(plan);
        self.pending.extend(report.notes.iter().rev().cloned());
        match &plan.node {
            Node::Single if self.rows.is_empty() => {
                self.add_row(block, None, "", vec!["No tables used".into()]);
            }
            Node::System { .. } => _ = self.add_row(block, None, "ALL", vec!["system table".into()]),
            Node::Json { .. } => {
                _ = self.add_row(block, None, "ALL", vec!["Table function: json_table".into()])
            }
            Node::Scan(scan) => self.add_scan(plan, scan, block, compared),
            Node::Join(join) => {
                let names = |side: usize| {
                    let name = |id: Option<ColumnId>| {
                        id.and_then(|id| self.explainer.name(id)).unwrap_or_else(|| "func".into())
                    };
                    join.keys.iter().map(|key| name(key.ids[side])).collect::<Vec<_>>().join(",")
                };
                let (left, right) = (names(0), names(1));
                let hashes_right = join.method == JoinMethod::HashRight && !report.is_remote;
                self.add(&join.inputs[0], block, if hashes_right { Some(&right) } else { compared });
                self.pending.extend(
                    (join.method != JoinMethod::Lookup && !report.is_remote)
                        .then(|| "Using join buffer (hash join)".into()),
                );
                self.add(&join.inputs[1], block, Some(&left));
            }
            Node::Apply(apply) => {
                self.add(&apply.input, block, compared);
                self.add_block(&apply.subquery, "DEPENDENT SUBQUERY");
            }
            Node::Union { inputs } => {
                self.add(&inputs[0].0, block, compared);
                inputs[1..].iter().for_each(|(input, _)| self.add_block(input, "UNION"));
            }
            _ => plan.inputs().into_iter().for_each(|input| self.add(input, block, compared)),
        }
    }

    fn add_scan(
        &mut self,
        plan: &Plan,
        scan: &Scan,
        (id, kind): (i64, &'static str),
        compared: Option<&str>,
    ) {
        let mut access = self.explainer.report(plan).access.unwrap_or_default();
        let action = self.action.filter(|_| scan.returns_key());
        access.extra.extend(action.map(|(_, how)| how.to_owned()));
        let all = self.explainer.partitions;
        let row = self.add_row(
            (id, action.map_or(kind, |(kind, _)| kind)),
            Some(&scan.table.alias),
            access.kind,
            access.extra,
        );
        let text = |text: Option<String>| text.map_or(Datum::Null, Datum::Text);
        let with =
            if matches!(access.kind, "ref" | "eq_ref") { compared } else { access.rows.map(|_| "const") };
        let rows = access.rows.map(|rows| rows as i64).or(plan.rows.map(|rows| rows.round() as i64));
        row[3] = text(access.partitions.map(|partitions| format!("{partitions} of {all}")));
        (row[5], row[6], row[8]) =
            (text(access.key.clone()), text(access.key), text(with.map(str::to_owned)));
        row[7] = text(access.key_bytes.map(|bytes| bytes.to_string()));
        row[9] = rows.map_or(Datum::Null, Datum::Int);
    }
}
