//! The column definitions of a query's result: type, origin, keys and nullability.

use twofold_expr::{
    aggregate::AggregateKind,
    collation::Derivation,
    expression::{Binary, Conversion, Function, Unary, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_sql_wire::{
    flag,
    result::{Details, Origin, ResultColumn},
};

use crate::{
    WINDOWS,
    expressions::float_scale::{computed_format, is_float},
    tree::{BoundTable, Item, Made, Output, Rows, Select, Source, What, WindowFunction},
};

impl Select {
    /// The definition of one result column, whose type is known.
    pub(crate) fn describe(&self, output: &Output, sql_type: SqlType) -> ResultColumn {
        let mut column = ResultColumn::computed(&output.name, sql_type);
        // Drivers read TINYINT(1) as a boolean, and MySQL reports that width only for a column itself.
        if sql_type == SqlType::Bool && output.column.is_none() {
            column.sql_type = SqlType::Integer { bytes: 1, unsigned: false };
        }
        // A query that aggregates without GROUP BY has a row even if its table has none.
        let adds_nulls = self.group.as_ref().is_some_and(|group| group.keys.is_empty() || group.rollup);
        column.nullable = match output.column.filter(|_| !adds_nulls) {
            Some(index) => self.is_nullable(&Expr::Column(index, sql_type), false),
            None => self.is_nullable(&output.expr, true),
        };
        if let Derivation::Implicit(collation)
        | Derivation::UserVariable(collation)
        | Derivation::Coercible(Some(collation))
        | Derivation::Explicit(collation) = output.derivation
        {
            column.details.collation = Some(collation);
        }
        column.details.is_geometry = sql_type.is_binary() && self.returns_geometry(output);
        if is_float(sql_type) {
            column.details.format = computed_format(self.float_scale(&output.expr));
        }
        if let Some(format) = output.expr.declared_format() {
            column.details.format = format;
        }
        let Some((source, index)) = output.column.and_then(|column| self.from.source_of(column)) else {
            return column;
        };
        column.alias.clone_from(&source.alias);
        match &source.rows {
            Rows::Table(table) => {
                column.details = Details {
                    flags: Some(flags(table, index)),
                    format: table.columns[index].format,
                    ..column.details
                };
                column.origin = Some(Origin {
                    database: table.name.database.clone(),
                    table: table.name.table.clone(),
                    column: source.name(index).to_owned(),
                    in_key: table.schema.primary_key.contains(&(index as u16)),
                    auto_increment: table.columns[index].auto_increment,
                });
            }
            Rows::Made(Made { what: What::Parts(parts), .. }) if parts.len() == 1 => {
                let select = &parts[0].select;
                let inner = select.describe(&select.output[index], sql_type);
                column.details = inner.details;
                column.origin = Some(Origin {
                    column: source.name(index).to_owned(),
                    ..inner.origin.unwrap_or_default()
                });
                if let (Some(origin), Some(view)) = (&mut column.origin, &source.view) {
                    (origin.database, origin.table) = (view.database.clone(), view.table.clone());
                }
            }
            Rows::Made(_) => {
                column.details.flags = Some(0);
                column.origin = Some(Origin { column: source.name(index).to_owned(), ..Origin::default() });
            }
        }
        column
    }

    /// Whether an expression can be NULL; true where in doubt. `is_output`: it reads rows of groups, if the query has groups.
    fn is_nullable(&self, expr: &Expr, is_output: bool) -> bool {
        let nullable = |expr: &Expr| self.is_nullable(expr, is_output);
        match expr {
            Expr::Constant(datum, _) => *datum == Datum::Null,
            Expr::Column(index, _)
                if let Some(window) = index.checked_sub(WINDOWS).and_then(|at| self.windows.get(at)) =>
            {
                match &window.function {
                    WindowFunction::Aggregate(aggregate) => aggregate.kind != AggregateKind::Count,
                    function => function.argument().is_some(),
                }
            }
            Expr::Column(index, _) => match self.group.as_ref().filter(|_| is_output) {
                Some(group) if *index < group.keys.len() => {
                    group.rollup || self.is_nullable(&group.keys[*index], false)
                }
                Some(group) => {
                    let aggregate = group.aggregates.get(index - group.keys.len());
                    aggregate.is_none_or(|aggregate| aggregate.kind != AggregateKind::Count)
                }
                None => self
                    .from
                    .source_of(*index)
                    .is_none_or(|(source, at)| self.is_outer(source) || holds_null(source, at)),
            },
            Expr::Unary(Unary::IsNull | Unary::IsTrue | Unary::IsFalse, _)
            | Expr::Binary(Binary::NullSafeEqual, ..) => false,
            Expr::Binary(Binary::Divide | Binary::IntegerDivide | Binary::Remainder, ..) => true,
            Expr::Call(Function::Coalesce | Function::IfNull, list) => list.iter().all(nullable),
            Expr::Case(_, cases, Some(otherwise)) => {
                nullable(otherwise) || cases.iter().any(|(_, result)| nullable(result))
            }
            Expr::Unary(..)
            | Expr::Binary(..)
            | Expr::All(_)
            | Expr::Any(_)
            | Expr::In(..)
            | Expr::Between(..)
            | Expr::Like(..)
            | Expr::Convert(
                _,
                Conversion::HexLiteral { .. } | Conversion::Widen(_) | Conversion::Render(_),
            )
            | Expr::Collated(..)
            | Expr::SortKey(..) => {
                let mut any = false;
                expr.each_child(&mut |child| any = any || nullable(child));
                any
            }
            _ => true,
        }
    }

    /// Whether MySQL would merge this query into the enclosing one, if it were a derived table.
    pub fn is_mergeable(&self) -> bool {
        self.group.is_none()
            && self.windows.is_empty()
            && self.distinct.is_none()
            && self.limit.is_none()
            && !self.from.sources.is_empty()
    }

    /// Whether an outer join can fill the source's columns with NULL.
    fn is_outer(&self, source: &Source) -> bool {
        let mut found = false;
        for item in self.from.items.iter().filter(|item| matches!(item, Item::Left { .. })) {
            item.each_source(&mut |index| found |= self.from.sources[index].offset == source.offset);
        }
        found
    }
}

impl Source {
    /// The label of a column, if it does not depend on how the query spells it. That is so for views, and for the derived tables
    /// that MySQL merges into the query.
    pub(super) fn fixed_label(&self, column: usize) -> Option<String> {
        let is_fixed = match &self.rows {
            Rows::Table(_) => false,
            Rows::Made(Made { what: What::Parts(parts), .. }) => {
                matches!(&parts[..], [only] if only.select.is_mergeable())
            }
            Rows::Made(_) => true,
        };
        is_fixed.then(|| self.name(column).to_owned())
    }
}

fn holds_null(source: &Source, column: usize) -> bool {
    match &source.rows {
        Rows::Table(table) => table.schema.columns[column].nullable,
        Rows::Made(Made { what: What::Parts(parts), .. }) => parts.iter().any(|part| {
            // Following compound expressions through nested derived tables could take exponential time.
            let expr = &part.select.output[column].expr;
            let is_nested = part.select.from.sources.iter().any(|source| source.table().is_none());
            is_nested && part.select.output[column].column.is_none() || part.select.is_nullable(expr, true)
        }),
        Rows::Made(_) => true,
    }
}

/// The flags that follow from a column's declaration and indexes.
fn flags(table: &BoundTable, index: usize) -> u16 {
    let (column, declared, number) = (&table.schema.columns[index], table.columns[index], index as u16);
    let has_default = column.nullable
        || column.default.is_some()
        || declared.default_now
        || declared.auto_increment
        || declared.computed.is_some();
    let is_timestamp = matches!(declared.sql_type, SqlType::Timestamp(_));
    let mut flags = flag::when(!has_default, flag::NO_DEFAULT)
        | flag::when(is_timestamp && (declared.default_now || declared.update_now), flag::TIMESTAMP)
        | flag::when(declared.is_set, flag::SET)
        | flag::when(is_timestamp && declared.update_now, flag::ON_UPDATE_NOW);
    for key in table.schema.indexes.iter().filter(|key| key.is_public() && key.columns.contains(&number)) {
        let first =
            if key.is_unique() && key.columns.len() == 1 { flag::UNIQUE_KEY } else { flag::MULTIPLE_KEY };
        flags |= flag::PART_OF_KEY | flag::when(key.columns[0] == number, first);
    }
    flags
}
