//! Decides whether an ALTER TABLE that a MySQL server has run gives the same rows here.

use twofold_expr::{
    collation,
    declared::{Computed, Declared},
    temporal,
    types::SqlType,
};
use twofold_proto::catalog::Column;

use super::alter_method::keeps_meaning;
use crate::{AlterMethod, TableAlteration};

impl TableAlteration {
    /// Whether each value is kept or is a plain default, so that it depends on no conversion, row order or chance.
    /// `is_strict` is whether the statement would have failed at a value that does not fit.
    pub fn has_certain_values(&self, is_strict: bool) -> bool {
        // A rebuild computes stored values again, and the two servers rebuild for different changes.
        let keeps_stored = self.only_adds_keys
            && !self.adds_constraints()
            && matches!(self.choose_method(), Ok(AlterMethod::InPlace(_)));
        self.new.columns.iter().zip(&self.origins).all(|(new, origin)| match (Declared::of(new), origin) {
            (Declared { computed: Some(Computed::Stored), is_hidden: false, .. }, _) => keeps_stored,
            (Declared { is_hidden: true, .. } | Declared { computed: Some(Computed::Virtual), .. }, _) => {
                true
            }
            (_, Some(old)) => is_kept(self.old.column(*old), new, is_strict),
            (declared, None) => has_plain_default(new, declared),
        })
    }
}

fn is_kept(old: &Column, new: &Column, is_strict: bool) -> bool {
    let (from, to) = (Declared::of(old), Declared::of(new));
    let is_same_charset = collation::charset(old.collation) == collation::charset(new.collation);
    // Even a strict server replaces NULL in a TIMESTAMP.
    let loses_nulls = old.nullable && !new.nullable;
    if loses_nulls && (!is_strict || matches!(to.sql_type, SqlType::Timestamp(_)))
        || !is_same_charset && !is_strict
    {
        return false;
    }
    let fits_or_fails = match (from.sql_type, to.sql_type) {
        (SqlType::Bool | SqlType::Integer { .. }, SqlType::Integer { .. }) => {
            from.auto_increment || !to.auto_increment
        }
        (SqlType::Integer { .. }, SqlType::Decimal { .. }) => true,
        (SqlType::Decimal { scale: before, .. }, SqlType::Decimal { scale, .. }) => before <= scale,
        (SqlType::Char(length) | SqlType::Varchar(length), SqlType::Text(bytes)) => length <= bytes / 4,
        _ => false,
    };
    keeps_meaning(old, new) || is_strict && fits_or_fails
}

fn has_plain_default(column: &Column, declared: Declared) -> bool {
    let is_zero = column
        .default
        .as_ref()
        .and_then(|value| value.as_integer())
        .is_none_or(|at| at == temporal::ZERO.into());
    let is_exact = match declared.sql_type {
        // A literal depends on the rules of the time zone, and MariaDB truncates the fractions that MySQL rounds.
        SqlType::Timestamp(_) | SqlType::DateTime(..6) | SqlType::Time(..6) => is_zero,
        _ => true,
    };
    is_exact && !declared.auto_increment && declared.computed.is_none()
}
