//! Values whose declared type says more than their `SqlType`: the members of an ENUM or SET, or the format of a number.
//!
//! The binder finds a column's declaration in its table. A program's variable or result carries its own, in a call that returns
//! the value unchanged.

use twofold_proto::catalog::DeclaredType;

use super::{
    Conversion,
    function::Call,
    named_function::{NamedFunction, key},
    tree::Expr,
};
use crate::{
    error::SqlError,
    types::{NumberFormat, SqlType},
    value::Datum,
};

/// Both functions take a value and the text of its declared type.
pub(super) const DECLARED: &str = "+ declared";
pub(super) const MEMBER_NUMBER: &str = "+ member_number";

impl Expr {
    /// Attaches a declaration to a value of type `of`, if it has members, a format or a spatial type.
    #[doc(hidden)]
    #[must_use]
    pub fn with_declaration(self, of: SqlType, declared: &DeclaredType) -> Expr {
        let format = NumberFormat::of(declared);
        let has_details =
            matches!(declared, DeclaredType::Enum(_) | DeclaredType::Set(_) | DeclaredType::Geometry(_));
        if !has_details && !format.zerofill && format.digits.is_none() {
            return self;
        }
        let declaration = Expr::Constant(Datum::Text(declared.to_string()), SqlType::Text(u32::MAX));
        Expr::stored_call(&key(DECLARED), of, vec![self, declaration])
    }

    /// The value to which [`Expr::with_declaration`] was applied.
    #[doc(hidden)]
    pub fn without_declaration(&self) -> &Expr {
        self.arguments_of(DECLARED).map_or(self, |arguments| &arguments[0])
    }

    /// The format in the declaration of a variable or result.
    #[doc(hidden)]
    pub fn declared_format(&self) -> Option<NumberFormat> {
        Some(NumberFormat::of(&self.declaration()?))
    }

    /// The position of an ENUM variable's value, or the bits of a SET variable's.
    #[doc(hidden)]
    pub fn member_number(&self) -> Option<Expr> {
        let arguments = self.value_and_declaration().filter(|_| self.bound_type().is_text())?;
        Some(NamedFunction::call_of(MEMBER_NUMBER, arguments.to_vec()))
    }

    /// The declared type of a variable or result, if [`Expr::with_declaration`] has attached it.
    #[doc(hidden)]
    pub fn declaration(&self) -> Option<DeclaredType> {
        Some(DeclaredType::named(&self.value_and_declaration()?[1].literal_value()?.text()))
    }

    fn value_and_declaration(&self) -> Option<&[Expr]> {
        let Expr::Convert(collated, Conversion::Declare(_)) = self else { return None };
        let Expr::Collated(value, _) = &**collated else { return None };
        value.unmarked().arguments_of(DECLARED)
    }
}

pub(super) fn member_number(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (value, declaration) = (call.text(0), DeclaredType::named(&call.text(1)));
    let members = declaration.members();
    let index = |name: &str| members.iter().position(|member| member == name);
    Ok(Datum::UInt(if matches!(declaration, DeclaredType::Set(_)) {
        value.split_terminator(',').filter_map(index).fold(0, |bits, index| bits | 1 << index)
    } else {
        index(&value).map_or(0, |index| index as u64 + 1)
    }))
}
