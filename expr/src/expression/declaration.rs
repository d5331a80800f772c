//! Values whose declared type says more than their `SqlType`: the members of an ENUM or SET, or the format of a number.
//!
//! The binder finds a column's declaration in its table. A program's variable or result carries its own, in [`Expr::Declared`].

use twofold_proto::catalog::DeclaredType;

use super::{
    Conversion,
    function::{Argument, Call},
    named_function::NamedFunction,
    tree::Expr,
};
use crate::{
    types::{NumberFormat, SqlType},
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

/// The functions of a value and the members of its type.
pub(super) static ENUM_POSITION: &NamedFunction =
    &NamedFunction::internal(&["enum position"], &[Argument::Any], SqlType::UNSIGNED, |call| {
        Ok(Datum::UInt(member_index(call, &call.text(0)).map_or(0, |index| index as u64 + 1)))
    })
    .repeats();
pub(super) static SET_BITS: &NamedFunction =
    &NamedFunction::internal(&["set bits"], &[Argument::Any], SqlType::UNSIGNED, |call| {
        let value = call.text(0);
        let indexes = value.split_terminator(',').filter_map(|name| member_index(call, name));
        Ok(Datum::UInt(indexes.fold(0, |bits, index| bits | 1 << (index % 64))))
    })
    .repeats();

impl Expr {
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
        let function =
            if matches!(declaration.declared_type, DeclaredType::Set(_)) { SET_BITS } else { ENUM_POSITION };
        let members = declaration.declared_type.members().iter();
        let members = members.map(|member| Expr::Constant(member.as_str().into(), declaration.sql_type));
        Some(function.call([value.clone()].into_iter().chain(members).collect()))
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
