//! Literals.

use twofold_expr::{
    charset::{Charset, Encoding},
    error::{SqlError, codes},
    expression::{Conversion, string::unhex, tree::Expr},
    temporal, temporal_input,
    types::SqlType,
    value::Datum,
};
use twofold_sql_syntax::{
    ast::{Literal, TemporalType},
    number::checked_number,
};

use super::local::with_coercible_collation;
use crate::{Binder, constant};

impl Binder<'_> {
    pub(crate) fn value(&self, value: &Literal) -> Result<Expr, SqlError> {
        use Literal::*;
        Ok(match value {
            Number(text) => constant(&checked_number(text).ok_or_else(|| {
                SqlError::new(
                    codes::ILLEGAL_NUMBER,
                    format!("Illegal number '{text:.100}' found during parsing: too large"),
                )
            })?),
            Text(text) | National(text) => constant(&Datum::Text(text.clone())),
            Hex(digits) | Bits(digits) => match unhex(digits) {
                Some(bytes) => Expr::Convert(
                    Box::new(constant(&Datum::Binary(bytes))),
                    Conversion::HexLiteral { unsigned: matches!(value, Hex(_)) },
                ),
                None => {
                    return Err(SqlError::new(
                        codes::SYNTAX,
                        format!("You have an error in your SQL syntax: X'{digits}'"),
                    ));
                }
            },
            Boolean(value) => Expr::Constant((*value).into(), SqlType::Bool),
            Null => Expr::NULL,
        })
    }

    pub(super) fn prefixed(&self, prefix: &str, value: &Literal) -> Result<Expr, SqlError> {
        let bound = match self.value(value)? {
            Expr::Convert(bytes, Conversion::HexLiteral { .. }) => *bytes,
            other => other,
        };
        let prefix = prefix.to_lowercase();
        let literal = match (prefix.as_str(), bound) {
            ("_utf8mb4" | "_utf8" | "_utf8mb3", bound @ Expr::Constant(Datum::Text(_), _)) => Ok(bound),
            ("_utf8mb4" | "_utf8" | "_utf8mb3", Expr::Constant(Datum::Binary(bytes), _)) => {
                let text = String::from_utf8(bytes);
                let invalid = |_| SqlError::new(codes::NOT_UTF8, "Invalid utf8mb4 character string");
                Ok(constant(&Datum::Text(text.map_err(invalid)?)))
            }
            (name @ ("_latin1" | "_ascii"), Expr::Constant(datum, _)) => {
                let (charset, bytes) = (Charset::from_name(&name[1..])?, datum.into_bytes());
                let invalid =
                    || SqlError::new(codes::NOT_UTF8, format!("Invalid {} character string", charset.name()));
                Ok(constant(&Datum::Text(charset.decode(&bytes).ok_or_else(invalid)?.into_owned())))
            }
            ("_binary", Expr::Constant(datum, _)) => return Ok(constant(&Datum::Binary(datum.into_bytes()))),
            (other, _) => {
                Err(SqlError::not_supported(format_args!("character set {}", other.trim_start_matches('_'))))
            }
        }?;
        let own = Encoding::from(Charset::from_name(&prefix[1..])?).collation;
        if own == self.session.collation().as_named() {
            return Ok(literal);
        }
        Ok(with_coercible_collation(
            literal,
            self.session.collation_in(self.session.database.as_deref(), own),
        ))
    }

    /// Binds `DATE '…'`, `TIME '…'` or `TIMESTAMP '…'`, which has as many fractional digits as were written.
    pub(super) fn temporal_literal(&self, of: TemporalType, text: &str) -> Result<Expr, SqlError> {
        let digits = text.rsplit_once('.').map_or(0, |(_, fraction)| fraction.trim().len().min(6) as u8);
        let date = temporal_input::date_from_text(text.as_bytes())
            .filter(|read| read.complete)
            .map(|read| read.value);
        let at = date.and_then(|date| date.local(self.session.time_zone()));
        let (value, sql_type) = match of {
            TemporalType::Date => (at.map(|at| Datum::Date(temporal::split(at).0)), SqlType::Date),
            TemporalType::Time => (temporal::parse_span(text).map(Datum::Time), SqlType::Time(digits)),
            TemporalType::Timestamp => {
                (at.map(Datum::DateTime), SqlType::DateTime(date.map_or(0, |date| date.precision)))
            }
        };
        let invalid =
            || SqlError::new(codes::WRONG_LITERAL, format!("Incorrect {} value: '{text}'", of.keyword()));
        Ok(Expr::Constant(value.ok_or_else(invalid)?, sql_type))
    }
}
