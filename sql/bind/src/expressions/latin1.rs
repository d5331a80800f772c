//! Strings of a latin1 connection or column that are used as bytes.
//!
//! Statements and parameters are converted to UTF-8 on arrival. Where one of their strings is stored in or combined with a binary
//! string, it has to be the client's bytes again: drivers send binary values as plain strings.

use twofold_expr::{
    budget::Kept,
    charset::Charset,
    collation::Derivation,
    error::SqlError,
    expression::{Context, Function, tree::Expr},
    value::Datum,
};
use twofold_proto::row::collation::Repertoire;

use super::names::Names;
use crate::{Binder, constant};

impl Binder<'_> {
    /// An operand whose bytes matter.
    pub(super) fn client_bytes(&self, expr: Expr) -> Expr {
        let charset = self.session.charsets.connection.charset;
        if charset != Charset::Latin1 || !expr.bound_type().is_text() || !is_from_client(&expr) {
            return expr;
        }
        let value = expr.evaluate(&[], &Context::new(self.values, Kept::default()));
        let Some(bytes) = value.ok().and_then(|value| charset.original_bytes(&value)) else { return expr };
        self.volatile.set(true);
        constant(&Datum::Binary(bytes))
    }

    /// Like [`Binder::client_bytes`], and also converts the text of a latin1 column, which is stored in UTF-8.
    pub(super) fn own_bytes(&self, expr: Expr, names: &Names<'_>) -> Expr {
        match names.derivation(&expr) {
            Ok(
                Derivation::Implicit(collation)
                | Derivation::UserVariable(collation)
                | Derivation::Coercible(Some(collation)),
            ) if collation.repertoire() == Repertoire::Latin1 => {
                Expr::Call(Function::Latin1Bytes, vec![expr])
            }
            _ => self.client_bytes(expr),
        }
    }

    /// Whether the collation of a text is one of latin1.
    pub(crate) fn is_latin1(&self, text: &Expr, names: &Names<'_>) -> bool {
        names
            .derivation(text)
            .is_ok_and(|derivation| self.collation(derivation).repertoire() == Repertoire::Latin1)
    }

    /// Strings that are combined or compared, in their common character set.
    pub(super) fn same_charset(&self, operands: Vec<Expr>, names: &Names<'_>) -> Result<Vec<Expr>, SqlError> {
        let operands = names.same_charset(operands)?;
        Ok(match operands.iter().any(|operand| operand.bound_type().is_binary()) {
            true => operands.into_iter().map(|operand| self.own_bytes(operand, names)).collect(),
            false => operands,
        })
    }
}

/// Whether an expression is made of literals and placeholders alone.
pub(super) fn is_from_client(expr: &Expr) -> bool {
    let mut all = !matches!(expr, Expr::Column(..) | Expr::Given(..) | Expr::Among(..));
    expr.each_child(&mut |child| all = all && is_from_client(child));
    all
}
