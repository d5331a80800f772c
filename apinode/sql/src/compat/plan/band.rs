//! See `plan::band_join`.

use twofold_expr::compat::{expression::Expr, released::all_current};

use crate::{expression::set::Class, plan::band_join, value::Datum};

pub struct Band<'c> {
    pub column: usize,
    pub class: Class,
    pub bounds: [Option<&'c Expr>; 2],
}

impl<'c> Band<'c> {
    pub fn of(
        conditions: impl IntoIterator<Item = &'c Expr>,
        is_own: impl Fn(usize) -> bool,
        parameters: &[Datum],
    ) -> Option<Band<'c>> {
        let conditions: Vec<&Expr> = conditions.into_iter().collect();
        let current = all_current(conditions.iter().copied());
        let band_join::Band { column, class, bounds } = band_join::Band::of(&current, is_own, parameters)?;
        let own = |bound| {
            conditions.iter().zip(&current).find_map(|(own, current)| own.counterpart(current, bound))
        };
        Some(Band { column, class, bounds: bounds.map(|bound| own(bound?)) })
    }

    pub fn is_closed(&self) -> bool {
        self.bounds.iter().all(Option::is_some)
    }
}
