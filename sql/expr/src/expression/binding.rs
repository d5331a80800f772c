//! Operations on expressions that the binder needs.

use super::{Context, Conversion, Function, convert::read_date, tree::Expr};
use crate::{types::SqlType, value::Datum};

fn has_zone_offset(value: &Datum) -> bool {
    matches!(value.as_bytes(), Some([.., b'+' | b'-', _, _, b':', _, _]))
        && read_date(value).is_some_and(|read| read.value.has_offset)
}

impl Expr {
    /// The type of an expression whose placeholders are typed.
    pub fn bound_type(&self) -> SqlType {
        self.sql_type(&[])
    }

    /// Applies a conversion, at once if the operand is a literal that converts without a warning.
    pub fn converted(self, conversion: Conversion) -> Expr {
        match &self {
            Expr::Parameter(_) => return self,
            // Its value depends on the session's time zone.
            Expr::Constant(value @ Datum::Text(_), _) if has_zone_offset(value) => {}
            Expr::Constant(value, from) => {
                let context = Context::default();
                context.strict.set(true);
                if let Ok(value) = conversion.apply(value.clone(), &context) {
                    return Expr::Constant(value, conversion.sql_type(*from));
                }
            }
            _ => {}
        }
        Expr::Convert(Box::new(self), conversion)
    }

    /// Whether it is a hexadecimal or bit literal.
    pub fn is_hex_literal(&self) -> bool {
        matches!(self, Expr::Convert(_, Conversion::HexLiteral { .. }))
    }

    /// Whether it is IF or CASE.
    pub fn chooses_branch(&self) -> bool {
        match self {
            Expr::Collated(inner, _) => inner.chooses_branch(),

            _ => matches!(self, Expr::Case(..) | Expr::Call(Function::If, _)),
        }
    }

    /// A binary string as text.
    pub fn decoded(self) -> Expr {
        if self.bound_type().is_binary() { self.converted(Conversion::Decode) } else { self }
    }

    /// The operand as a string.
    pub fn into_string(self) -> Expr {
        match self.bound_type() {
            from if from.is_string() || from == SqlType::Null => self,
            SqlType::Bit(bits) => {
                let digits = Expr::Constant(Datum::Int(2 * i64::from(bits.div_ceil(8))), SqlType::BIGINT);
                let zero = Expr::Constant("0".into(), SqlType::Varchar(1));
                let hex =
                    Expr::Call(Function::LPad, vec![Expr::Call(Function::Hex, vec![self]), digits, zero]);
                Expr::Call(Function::Unhex, vec![hex])
            }
            SqlType::Decimal { scale, .. } if self.chooses_branch() => {
                self.converted(Conversion::RenderUnpadded(scale))
            }
            from => self.converted(Conversion::Render(from)),
        }
    }

    /// The index of the placeholder that this expression is.
    pub fn placeholder(&self) -> Option<usize> {
        match self {
            Expr::Parameter(index) => Some(*index),
            Expr::Convert(inner, Conversion::Declare(_)) => inner.placeholder(),
            _ => None,
        }
    }
}
