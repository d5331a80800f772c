//! Lets `<=>` use keys and indexes where it selects the same rows as `=`.

use twofold_expr::{
    expression::{Binary, tree::Expr},
    value::Datum,
};

use crate::{
    rewrite::conditions::map_operands,
    tree::{Item, Source},
};

/// Replaces `<=>` by `=` in the conjuncts of a WHERE clause if one side cannot be NULL. The result is then NULL instead of false
/// when the other side is NULL, which rejects the row just the same.
pub(crate) fn with_plain_equalities(filter: Expr, items: &[Item], sources: &[Source]) -> Expr {
    match filter {
        Expr::All(_) | Expr::Collated(..) | Expr::SortKey(..) => {
            map_operands(filter, |part| with_plain_equalities(part, items, sources))
        }
        Expr::Binary(Binary::NullSafeEqual, left, right)
            if is_never_null(&left, items, sources) || is_never_null(&right, items, sources) =>
        {
            Expr::Binary(Binary::Equal, left, right)
        }
        other => other,
    }
}

fn is_never_null(operand: &Expr, items: &[Item], sources: &[Source]) -> bool {
    match operand {
        Expr::Constant(datum, _) => *datum != Datum::Null,
        // An outer join can fill the columns of other items with NULL.
        Expr::Column(id, _) => items.iter().any(|item| {
            let Item::Source(source) = item else { return false };
            let source = &sources[*source];
            let column = source.table().zip(id.checked_sub(source.offset));
            column.and_then(|(table, at)| table.schema.columns.get(at)).is_some_and(|column| !column.nullable)
        }),
        _ => false,
    }
}
