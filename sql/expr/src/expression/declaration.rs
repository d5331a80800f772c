//! Values whose declared type says more than their `SqlType`: the members of an ENUM or SET, or the format of a number.
//!
//! The binder finds a column's declaration in its table. A program's variable or result carries its own, in [`Expr::Declared`].

use twofold_proto::catalog::{Column, DeclaredType};

use super::{
    Conversion, Function,
    function::{Argument, Call},
    store::stored_value,
    tree::Expr,
};
use crate::{
    declared::NumberFormat,
    error::SqlError,
    expression::function::{Definition, newer},
    types::SqlType,
    value::Datum,
};

/// The type of a variable or result.
#[derive(Clone, PartialEq, Debug)]
pub struct Declaration {
    /// The type of its values.
    pub sql_type: SqlType,
    /// The type as it was declared.
    pub declared_type: DeclaredType,
}

pub(crate) const ENUM_POSITION: Definition = newer(&[Argument::Any], SqlType::UNSIGNED, |call| {
    Ok(Datum::UInt(member_index(call, &call.text(0)).map_or(0, |index| index as u64 + 1)))
})
.repeats(1);
pub(crate) const SET_BITS: Definition = newer(&[Argument::Any], SqlType::UNSIGNED, |call| {
    let value = call.text(0);
    let indexes = value.split_terminator(',').filter_map(|name| member_index(call, name));
    Ok(Datum::UInt(indexes.fold(0, |bits, index| bits | 1 << (index % 64))))
})
.repeats(1);

pub(crate) const COLUMN_VALUE: Definition =
    newer(&[Argument::Any, Argument::Any], SqlType::Null, column_value);

fn column_value(call: &Call<'_>) -> Result<Datum, SqlError> {
    let declared_type = match DeclaredType::named(&call.text(1)) {
        // The value stays a local time.
        DeclaredType::Timestamp(digits) => DeclaredType::DateTime(digits),
        other => other,
    };
    let sql_type =
        SqlType::of_declared(&declared_type).ok_or_else(|| SqlError::not_supported(&declared_type))?;
    let column = Column { declared_type, ..Column::new("(virtual)", sql_type.column_type()) };
    let lenient = call.context.within(Vec::new())?;
    lenient.ignore.set(true);
    let value = stored_value(&call.values[0], &column, sql_type, 1, &lenient)?;
    Ok(Datum::from_column(value.borrowed(), column.column_type, sql_type))
}

impl Expr {
    /// The value that INSERT IGNORE would give a column, with a TIMESTAMP in local time.
    #[must_use]
    pub fn as_column(self, column: &Column) -> Expr {
        let declared_type =
            Expr::Constant(Datum::Text(column.declared_type.to_string()), SqlType::Text(u32::MAX));
        let value = Expr::Call(Function::ColumnValue, vec![self, declared_type]);
        Expr::Convert(Box::new(value), Conversion::Declare(SqlType::of(column)))
    }

    /// Attaches a declaration to a value of type `of`, if it has members, a format or a spatial type.
    #[must_use]
    pub fn with_declaration(self, of: SqlType, declared: &DeclaredType) -> Expr {
        let format = NumberFormat::of(declared);
        let has_details =
            matches!(declared, DeclaredType::Enum(_) | DeclaredType::Set(_) | DeclaredType::Geometry(_));
        if !has_details && !format.zerofill && format.digits.is_none() {
            return self;
        }
        Expr::Declared(
            Box::new(self),
            Box::new(Declaration { sql_type: of, declared_type: declared.clone() }),
        )
    }

    /// The value to which [`Expr::with_declaration`] was applied.
    pub fn without_declaration(&self) -> &Expr {
        if let Expr::Declared(value, _) = self { value } else { self }
    }

    /// The format in the declaration of a variable or result.
    pub fn declared_format(&self) -> Option<NumberFormat> {
        Some(NumberFormat::of(self.declaration()?))
    }

    /// The position of an ENUM variable's value, or the bits of a SET variable's.
    pub fn member_number(&self) -> Option<Expr> {
        let (value, declaration) = self.value_and_declaration().filter(|_| self.bound_type().is_text())?;
        let function = if matches!(declaration.declared_type, DeclaredType::Set(_)) {
            Function::SetBits
        } else {
            Function::EnumPosition
        };
        let members = declaration.declared_type.members().iter();
        let members = members.map(|member| Expr::Constant(member.as_str().into(), declaration.sql_type));
        Some(Expr::Call(function, [value.clone()].into_iter().chain(members).collect()))
    }

    /// The declared type of a variable or result, if [`Expr::with_declaration`] has attached it.
    pub fn declaration(&self) -> Option<&DeclaredType> {
        Some(&self.value_and_declaration()?.1.declared_type)
    }

    fn value_and_declaration(&self) -> Option<(&Expr, &Declaration)> {
        let Expr::Convert(collated, Conversion::Declare(_)) = self else { return None };
        let Expr::Collated(value, _) = &**collated else { return None };
        if let Expr::Declared(value, declaration) = &**value { Some((value, declaration)) } else { None }
    }
}

fn member_index(call: &Call<'_>, name: &str) -> Option<usize> {
    call.values[1..].iter().position(|member| member.as_bytes() == Some(name.as_bytes()))
}
