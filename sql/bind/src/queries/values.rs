//! VALUES as a query.

use twofold_expr::error::{SqlError, codes};
use twofold_sql_syntax::ast::{self, SetOperation};

use super::{expansion::QUERY_SIZE, select::check_width};
use crate::{
    Binder,
    expressions::{names::Names, subquery::Frame},
    tree::{From, Made, Output, Part, Select},
    value_count,
};

/// The rows of one VALUES. Each is planned as a query.
const ROWS_MAX: usize = 10_000;

impl Binder<'_> {
    /// The UNION ALL of the rows. Its columns are `column_0`, `column_1` and so on.
    pub(super) fn table_of_values(
        &self,
        rows: &[Vec<ast::Expr>],
        around: &Names<'_>,
    ) -> Result<Made, SqlError> {
        if rows.len() > ROWS_MAX {
            return Err(SqlError::not_supported(format_args!(
                "VALUES of more than {ROWS_MAX} rows as a query"
            )));
        }
        self.count_nodes(QUERY_SIZE)?;
        let mut parts = Vec::with_capacity(rows.len());
        for (number, row) in (1..).zip(rows) {
            if row.is_empty() {
                let text = "Each row of a VALUES clause must have at least one column, unless when used as source in an INSERT statement.";
                return Err(SqlError::new(codes::EMPTY_ROW, text));
            }
            if row.len() != rows[0].len() {
                return Err(value_count(number));
            }
            parts.push(Part {
                select: self.row_query(row, around)?,
                all: true,
                operation: SetOperation::Union,
            });
        }
        self.combined(parts)
    }

    fn row_query(&self, row: &[ast::Expr], around: &Names<'_>) -> Result<Select, SqlError> {
        check_width(row.len())?;
        let frame = Frame { parent: Some(around), ..Frame::default() };
        frame.width.set(Some(0));
        let names = Names { frame: Some(&frame), ..Names::none("field list") };
        let output = |(at, value)| {
            let text =
                "A VALUES clause cannot use DEFAULT values, unless used as a source in an INSERT statement.";
            let expr = self
                .or_default(value, &names)?
                .ok_or_else(|| SqlError::new(codes::MISPLACED_DEFAULT, text))?;
            Ok(Output {
                name: format!("column_{at}"),
                derivation: self.recorded(names.derivation(&expr)?),
                expr,
                column: None,
            })
        };
        let output = row.iter().enumerate().map(output).collect::<Result<_, SqlError>>()?;
        Ok(Select {
            given: frame.given.take(),
            applied: frame.applied.take(),
            output,
            ..Select::of(From::default())
        })
    }
}
