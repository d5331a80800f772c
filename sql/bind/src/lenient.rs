//! Concessions to applications that run without a strict SQL mode, as WordPress and its plugins do.

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Binary, Level, Unary, tree::Expr},
    sql_mode::SqlMode,
    temporal::{ZERO, ZERO_DAY},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::{Index, Table},
    limits::KEY_BYTES_MAX,
};
use twofold_sql_syntax::{ast, type_name::TypeName};

use super::{
    Binder,
    definitions::{
        define::find_column,
        key::{Indexed, Key},
    },
    expressions::names::Names,
};

impl Binder<'_> {
    fn is_strict(&self) -> bool {
        self.session.sql_mode.has(SqlMode::STRICT)
    }

    fn warn(&self, level: Level, warning: SqlError) {
        // Another session may be strict.
        self.volatile.set(true);
        self.warnings.borrow_mut().push((level, warning));
    }

    /// Fails with the error in a strict mode, and otherwise records it as a warning.
    pub(super) fn tolerate(&self, error: SqlError) -> Result<(), SqlError> {
        if self.is_strict() {
            return Err(error);
        }
        self.warn(Level::Warning, error);
        Ok(())
    }

    /// The type of a column. A VARCHAR or VARBINARY that is too long can become a TEXT or BLOB, unless it has a default.
    pub(super) fn lenient_type(
        &self,
        definition: &ast::ColumnDef,
        is_native: bool,
        char_bytes: u8,
    ) -> TypeName {
        let (mut type_name, name) = (definition.type_name.clone(), &definition.name);
        let null = ast::ColumnDefault::Value(ast::Expr::Literal(ast::Literal::Null));
        let is_value = |attribute: &_| matches!(attribute, ast::Attribute::Default(value) if *value != null);
        if !self.is_strict()
            && !definition.attributes.iter().any(is_value)
            && type_name
                .declared(name, is_native, char_bytes)
                .is_err_and(|error| error.code == codes::COLUMN_TOO_LONG)
            && let Some((from, to)) = type_name.make_long()
        {
            let text = format!("Converting column '{name}' from {from} to {to}");
            self.warn(Level::Note, SqlError::new(codes::CONVERTED_TO_TEXT, text));
        }
        type_name
    }

    /// The index of a key. A non-unique one on a single column that is too long can get the longest prefix that fits.
    pub(super) fn lenient_index(&self, mut key: Key, table: &Table) -> Result<Index, SqlError> {
        match (key.index(table), &mut key.parts[..]) {
            (Err(error), [(Indexed::Column(name), part)])
                if error.code == codes::KEY_TOO_LONG && !key.unique =>
            {
                self.tolerate(error)?;
                let unit =
                    find_column(&table.columns, name).map_or(1, |at| table.columns[at].key_bytes(Some(1)));
                part.prefix = Some((KEY_BYTES_MAX / unit) as u32);
                key.index(table)
            }
            (result, _) => result,
        }
    }

    /// The condition `column IS NULL`. It also matches the zero date in a DATE or DATETIME column that is declared NOT NULL.
    pub(super) fn is_null_or_zero_date(
        &self,
        column: &ast::Expr,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let bound = self.expr(column, names)?;
        let is_required = names.clause == "where clause"
            && names.origin(&bound).is_some_and(|(table, at)| !table.schema.columns[at].nullable);
        let is_null = Expr::Unary(Unary::IsNull, Box::new(bound.clone()));
        let zero = match bound.bound_type() {
            of @ SqlType::Date if is_required => Expr::Constant(Datum::Date(ZERO_DAY), of),
            of @ SqlType::DateTime(_) if is_required => Expr::Constant(Datum::DateTime(ZERO), of),
            _ => return Ok(is_null),
        };
        Ok(Expr::any(vec![is_null, Expr::binary(Binary::Equal, bound, zero)]))
    }
}
