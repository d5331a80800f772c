//! User variables that a statement assigns with `:=`. The others are constants to it.

use std::{cell::RefCell, collections::BTreeMap};

use twofold_proto::row::collation::Collation;

use super::{Function, function::Call, tree::Expr};
use crate::{
    error::{SqlError, codes},
    value::Datum,
};

/// The most user variables of a connection.
pub const VARIABLES_MAX: usize = 1024;
/// The most bytes of their names and values.
pub const BYTES_MAX: usize = 2 << 20;

/// The content of a user variable.
#[derive(Clone, PartialEq, Debug)]
pub struct UserValue {
    /// Its value.
    pub value: Datum,
    /// The collation that the value had when it was assigned. Only text uses it.
    pub collation: Collation,
}

/// The values that a running statement has assigned, by name in lower case.
pub type Assigned = RefCell<BTreeMap<String, UserValue>>;

/// Checks that a variable fits beside the others.
///
/// # Errors
/// 1038 if all together would be too many or too large.
pub fn check_size(
    variables: &BTreeMap<String, UserValue>,
    name: &str,
    value: &Datum,
) -> Result<(), SqlError> {
    let others = variables.iter().filter(|(other, _)| *other != name);
    let (count, bytes) = others.fold((1, name.len() + value.bytes()), |(count, bytes), (name, other)| {
        (count + 1, bytes + name.len() + other.value.bytes())
    });
    if count > VARIABLES_MAX || bytes > BYTES_MAX {
        let text = format!(
            "Out of memory for @{name}: a connection is limited to {VARIABLES_MAX} variables and {BYTES_MAX} bytes in total"
        );
        return Err(SqlError::new(codes::OUT_OF_SORT_MEMORY, text));
    }
    Ok(())
}

impl Expr {
    /// Whether it contains `:=`.
    pub fn assigns(&self) -> bool {
        let mut assigns = matches!(self, Expr::Call(Function::Assign, _));
        self.each_child(&mut |child| assigns = assigns || child.assigns());
        assigns
    }
}

/// The arguments are the variable's name and its value before the statement.
pub(super) fn read(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(assigned(call)?.borrow().get(&*call.text(0)).map_or(&call.values[1], |own| &own.value).clone())
}

/// The arguments are the variable's name, its new value, and the position of its collation in [`Collation::ALL`].
pub(super) fn assign(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (mut variables, name, value) = (assigned(call)?.borrow_mut(), call.text(0), &call.values[1]);
    check_size(&variables, &name, value)?;
    let collation = Collation::ALL.get(call.bits(2)? as usize).copied().unwrap_or(Collation::Binary);
    variables.insert(name.into_owned(), UserValue { value: value.clone(), collation });
    Ok(value.clone())
}

fn assigned<'c>(call: &Call<'c>) -> Result<&'c Assigned, SqlError> {
    call.context.variables.ok_or_else(|| SqlError::not_supported(":= in this place"))
}
