//! The ROWS and RANGE clauses of windows.

use twofold_expr::{
    error::{Code, SqlError, codes},
    expression::{Binary, Conversion, convert::exact_number, tree::Expr, typing},
    types::SqlType,
    value::Datum,
};
use twofold_sql_syntax::ast::{Bound, Expr as Ast};

use super::{
    names::Names,
    window::{Definition, whole_number},
};
use crate::{Binder, constant, syntax_error, tree::Order};

/// The rows of a partition that a function reads for the current row. Both bounds are inclusive.
#[derive(Clone, PartialEq, Debug)]
pub struct WindowFrame {
    /// The first row.
    pub start: FrameBound,
    /// The last row.
    pub end: FrameBound,
}

/// One end of a [`WindowFrame`].
#[derive(Clone, PartialEq, Debug)]
pub enum FrameBound {
    /// The end of the partition on that side.
    Unbounded,
    /// The row at this distance from the current one; negative for PRECEDING.
    Rows(i64),
    /// The outermost peer of the current row.
    Peers,
    /// The outermost row whose only sort key is within a value. For a current row whose key is NULL, its outermost peer.
    Range {
        /// Evaluated for the current row. NULL if it is beyond the range of dates.
        value: Expr,
        /// Whether the value precedes the current row's key in the window's order.
        preceding: bool,
        /// Whether the value advances with the key. Adding months does not: it maps several days to a month's last one.
        monotonic: bool,
    },
}

impl WindowFrame {
    pub(crate) fn each_expr_mut(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        for bound in [&mut self.start, &mut self.end] {
            if let FrameBound::Range { value, .. } = bound {
                visit(value);
            }
        }
    }
}

impl Definition<'_> {
    fn error(&self, code: Code, problem: &str) -> SqlError {
        SqlError::new(code, format!("Window '{}': {problem}", self.name))
    }

    fn illegal_bound(&self) -> SqlError {
        self.error(codes::FRAME_ILLEGAL, "frame start or end is negative, NULL or of non-integral type")
    }
}

impl Binder<'_> {
    /// The frame of a window whose sort keys are `order`.
    pub(crate) fn window_frame(
        &self,
        window: &Definition<'_>,
        order: &[Order],
        names: &Names<'_>,
    ) -> Result<WindowFrame, SqlError> {
        use Bound::*;
        let Some(frame) = window.frame else {
            return Ok(WindowFrame { start: FrameBound::Unbounded, end: FrameBound::Peers });
        };
        let (start, end) = (&frame.start, &frame.end);
        match (start, end) {
            (Following(None), _) => {
                return Err(window.error(codes::FRAME_START, "frame start cannot be UNBOUNDED FOLLOWING."));
            }
            (_, Preceding(None)) => {
                return Err(window.error(codes::FRAME_END, "frame end cannot be UNBOUNDED PRECEDING."));
            }
            (Following(_), CurrentRow | Preceding(_)) | (CurrentRow, Preceding(_)) => {
                return Err(window.illegal_bound());
            }
            _ => {}
        }
        let counts_rows = frame.counts_rows;
        let bind = |bound: &Bound| match bound {
            Preceding(None) | Following(None) => Ok(FrameBound::Unbounded),
            CurrentRow => Ok(if counts_rows { FrameBound::Rows(0) } else { FrameBound::Peers }),
            Preceding(Some(offset)) if counts_rows => Ok(FrameBound::Rows(-self.frame_rows(window, offset)?)),
            Following(Some(offset)) if counts_rows => Ok(FrameBound::Rows(self.frame_rows(window, offset)?)),
            Preceding(Some(offset)) => self.frame_range(window, order, offset, true, names),
            Following(Some(offset)) => self.frame_range(window, order, offset, false, names),
        };
        Ok(WindowFrame { start: bind(start)?, end: bind(end)? })
    }

    fn frame_offset(&self, offset: &Ast) -> Result<Datum, SqlError> {
        self.literal_number(offset)?.ok_or_else(|| syntax_error("Expected: a number as the bound of a frame"))
    }

    fn frame_rows(&self, window: &Definition<'_>, offset: &Ast) -> Result<i64, SqlError> {
        if matches!(offset, Ast::Interval(_)) {
            return Err(
                window.error(codes::FRAME_ROWS_INTERVAL, "INTERVAL can only be used with RANGE frames.")
            );
        }
        let rows = whole_number(&self.frame_offset(offset)?).ok_or_else(|| window.illegal_bound())?;
        Ok(rows.min(i64::MAX as u64) as i64)
    }

    fn frame_range(
        &self,
        window: &Definition<'_>,
        order: &[Order],
        offset: &Ast,
        preceding: bool,
        names: &Names<'_>,
    ) -> Result<FrameBound, SqlError> {
        let (key, of) = match order {
            [key] if key.expr.bound_type().is_number() || key.expr.bound_type().is_date_or_time() => {
                (key, key.expr.bound_type())
            }
            _ => {
                let problem = "a RANGE frame with an offset requires exactly one ORDER BY expression, of numeric or temporal type";
                return Err(window.error(codes::FRAME_ORDER_TYPE, problem));
            }
        };
        let subtracts = preceding != key.descending;
        let is_valid = |offset: &Datum| !offset.is_null() && offset.to_f64() >= 0.0;
        match (offset, of.is_number()) {
            (Ast::Interval(_), true) => Err(window
                .error(codes::FRAME_NUMERIC, "INTERVAL is not allowed with a numeric ORDER BY expression.")),
            (Ast::Interval(span), false) => {
                let count = self.expr(&span.count, names)?;
                if !names.is_constant(&count) {
                    return Err(window.error(codes::FRAME_NOT_CONSTANT, "a frame bound is not constant."));
                }
                let known = self.literal_number(&span.count)?.or_else(|| self.known_value(&count));
                if known.is_some_and(|count| !is_valid(&count)) {
                    return Err(window.illegal_bound());
                }

                let monotonic = of == SqlType::Date || !matches!(&*span.unit, "month" | "quarter" | "year");
                let value = self.later(&window.order[0].expr, span, subtracts, names)?;
                Ok(FrameBound::Range { value, preceding, monotonic })
            }
            (_, false) => Err(window.error(
                codes::FRAME_TEMPORAL,
                "only INTERVAL is allowed with a temporal ORDER BY expression.",
            )),
            (_, true) => {
                let offset = self.frame_offset(offset)?;
                let offset = if offset.is_string() { exact_number(&offset) } else { Some(offset) };
                let offset = offset.filter(is_valid).ok_or_else(|| window.illegal_bound())?;
                self.copied(&key.expr)?;
                // The bound may be outside the range of an integer key.
                let key = match of.is_integer() {
                    true => key.expr.clone().converted(Conversion::Widen(typing::decimal_type(20, 0))),
                    false => key.expr.clone(),
                };
                let operator = if subtracts { Binary::Subtract } else { Binary::Add };
                Ok(FrameBound::Range {
                    value: Expr::binary(operator, key, constant(&offset)),
                    preceding,
                    monotonic: true,
                })
            }
        }
    }
}
