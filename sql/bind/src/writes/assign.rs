//! Converts the values of a bound statement for their destination: a table's columns, a UNION, or the comparison with a subquery.

use twofold_expr::{
    collation::Derivation,
    expression::{Function, tree::Expr},
    types::SqlType,
};
use twofold_proto::row::collation::Repertoire;
use twofold_sql_syntax::ast::SetOperation;

use crate::{
    Binder,
    expressions::{
        coerce::{copied_column, enum_position, takes_bytes},
        comparison::{Construct, Counterpart},
        float_scale::{rounded_to, scale_of_parts, with_decimals},
        names::Names,
        subquery::Frame,
    },
    rewrite::local_time::localized,
    tree::{BoundTable, Conflict, From, Given, Made, NewRows, Select, Statement, What},
};

fn convert(expr: &mut Expr, conversion: impl FnOnce(Expr) -> Expr) {
    *expr = conversion(std::mem::replace(expr, Expr::NULL));
}

impl Select {
    /// Applies the rules of [`Binder::assigned`] that need the query's names, which its select list no longer has.
    pub(crate) fn prepare_copy(&mut self, index: usize, to: SqlType) {
        let output = &mut self.output[index];
        let source = output.column.and_then(|column| self.from.source_of(column));
        let origin = source.and_then(|(source, column)| source.origin(column));
        let is_latin1 = matches!(output.derivation, Derivation::Implicit(of) | Derivation::UserVariable(of) | Derivation::Coercible(Some(of)) if of.repertoire() == Repertoire::Latin1);
        convert(&mut output.expr, |expr| match is_latin1 && takes_bytes(expr.bound_type(), to) {
            true => Expr::Call(Function::Latin1Bytes, vec![expr]),
            false => copied_column(origin, expr, to),
        });
    }

    /// Converts an item of the select list for use with a value of type `other`.
    pub(crate) fn convert_output(
        &mut self,
        index: usize,
        other: SqlType,
        conversion: impl FnOnce(Expr, &Names<'_>) -> Expr,
    ) {
        let output = &mut self.output[index];
        // In a grouped query the expression no longer names the column, so the ENUM is resolved here.
        let column =
            output.column.filter(|_| other.is_number()).and_then(|column| self.from.source_of(column));
        let column = column.and_then(|(source, column)| source.origin(column));
        convert(&mut output.expr, |expr| {
            conversion(enum_position(&expr, column).unwrap_or(expr), &Names::none("field list"))
        });
    }
}

impl Binder<'_> {
    /// Converts the values that an INSERT or UPDATE stores.
    pub(crate) fn with_stored_values(&self, mut statement: Statement) -> Statement {
        match &mut statement {
            Statement::Update(update) => {
                self.convert_assignments(&update.table, &mut update.assignments, false)
            }
            Statement::Insert(insert) => {
                let types = insert.columns.iter().map(|column| insert.table.sql_type(*column));
                let types: Vec<SqlType> =
                    types.chain(insert.sets_expiry.then_some(SqlType::BIGINT)).collect();
                let frame = Frame { given: std::mem::take(&mut insert.given).into(), ..Frame::default() };
                self.convert_new_rows(&insert.table, &mut insert.source, &types, &frame);
                insert.given = frame.given.take();
                insert.more.bind(types, self.session.charsets.connection.charset, self.local_now());
                insert.more.normalizes_json = self.session.normalizes_json();
                self.volatile.set(self.volatile.get() || insert.more.reads_clock());
                if let Conflict::Update(assignments) = &mut insert.conflict {
                    self.convert_assignments(&insert.table, assignments, true);
                    // These run as they are bound. The planner does the same for all other expressions.
                    let subqueries = insert.given.iter_mut().filter_map(|given| match given {
                        Given::Subquery(subquery) => Some(subquery.select.outer_values_mut()),
                        Given::Outer(_) => None,
                    });
                    for value in assignments
                        .iter_mut()
                        .filter_map(|(_, value)| value.as_mut())
                        .chain(subqueries.flatten())
                    {
                        convert(value, |expr| insert.table.as_seen(&expr, self.session.time_zone()));
                    }
                }
            }
            _ => {}
        }
        statement
    }

    fn convert_new_rows(&self, table: &BoundTable, rows: &mut NewRows, types: &[SqlType], frame: &Frame<'_>) {
        let from = From::of_table(table.clone());
        let names = Names { frame: Some(frame), ..Names::of(&from, "field list") };
        for (index, &to) in types.iter().enumerate() {
            match rows {
                NewRows::Select(select) => {
                    select.prepare_copy(index, to);
                    let item = &select.output[index].expr;
                    let scale = (to.is_long() && to != SqlType::Json && matches!(item, Expr::Column(..)))
                        .then(|| select.float_scale(item))
                        .flatten();
                    select.convert_output(index, to, |expr, names| match scale {
                        Some(scale) => with_decimals(expr, scale),
                        None => self.assigned(expr, to, names),
                    })
                }
                NewRows::Rows(rows) => {
                    for value in rows.iter_mut().filter_map(|row| row.get_mut(index)?.as_mut()) {
                        convert(value, |expr| {
                            localized(self.assigned(expr, to, &names), self.session.time_zone())
                        });
                    }
                }
            }
        }
    }

    fn convert_assignments(
        &self,
        table: &BoundTable,
        assignments: &mut [(usize, Option<Expr>)],
        new_row: bool,
    ) {
        let from = From::of_table(table.clone());
        let names = Names { new_row, ..Names::of(&from, "field list") };
        for (column, value) in assignments {
            if let Some(value) = value {
                convert(value, |expr| self.assigned(expr, table.sql_type(*column), &names));
            }
        }
    }

    /// Converts what each part of a UNION selects to the types of the result.
    pub(crate) fn with_common_types(&self, mut union: Made) -> Made {
        let What::Parts(parts) = &mut union.what else { return union };
        // Values that show the same digits are duplicates.
        let merges_rows = parts.iter().any(|part| !part.all || part.operation != SetOperation::Union);
        for (at, _) in
            union.columns.iter().enumerate().filter(|(_, (_, of))| merges_rows && *of == SqlType::Double)
        {
            let Some(scale) = scale_of_parts(parts, at) else { continue };
            for value in parts.iter_mut().map(|part| &mut part.select.output[at].expr) {
                convert(value, |value| rounded_to(value, scale));
            }
        }
        for part in parts {
            for (output, (_, to)) in part.select.output.iter_mut().zip(&union.columns) {
                convert(&mut output.expr, |expr| self.widened(expr, *to));
            }
        }
        union
    }

    /// Converts an operand of IN, ANY or ALL and the values of its subquery, so that they compare as a pair of operands would.
    pub(crate) fn match_subquery(&self, of: &mut Expr, select: &mut Select, names: &Names<'_>) {
        if let Some(scale) = names.float_scale_with(of, select) {
            convert(of, |of| rounded_to(of, scale));
            return convert(&mut select.output[0].expr, |item| rounded_to(item, scale));
        }
        let (outer, item) = (names.counterpart(of), &select.output[0]);
        let inner = Counterpart {
            sql_type: item.expr.bound_type(),
            is_column: item.column.is_some(),
            is_constant: false,
        };
        convert(of, |of| self.adapted(of, inner, Construct::In, names));
        let adapted = of.bound_type();
        select.convert_output(0, adapted, |item, names| {
            let item = self.adapted(item, outer, Construct::In, names);
            self.comparable(item, adapted, names)
        });
        let other =
            if inner.sql_type == SqlType::Json { SqlType::Json } else { select.output[0].expr.bound_type() };
        convert(of, |of| self.comparable(of, other, names));
    }
}
