//! Turns a long IN list that is tested for many rows into a set.

use std::{cell::RefCell, collections::BTreeMap, sync::Arc};

use twofold_proto::collation::Collator;

use super::{Context, set::Set, tree::Expr};
use crate::value::Datum;

/// A shorter list is searched item by item.
pub(super) const LENGTH_MIN: usize = 64;
/// The tests of a list that cost about as much as building its set.
const USES_MIN: u8 = 32;

/// The long lists that a context has met, by their addresses.
#[derive(Debug, Default)]
pub(super) struct LongLists(RefCell<BTreeMap<usize, Known>>);

#[derive(Debug)]
struct Known {
    /// Keeps the address from being reused.
    list: Arc<Vec<Expr>>,
    uses: u8,
    set: Option<(Collator, Set)>,
}

impl LongLists {
    /// Whether the list contains the value, where `Some(None)` is NULL; `None` if its items must be tried.
    #[inline(never)]
    pub fn look_up(
        &self,
        value: &Datum,
        list: &Arc<Vec<Expr>>,
        context: &Context<'_>,
    ) -> Option<Option<bool>> {
        let (address, collator) = (Arc::as_ptr(list).addr(), context.collator.get());
        let mut all = self.0.borrow_mut();
        if !all.contains_key(&address) {
            all.retain(|_, known| Arc::strong_count(&known.list) > 1);
        }
        let known = all.entry(address).or_insert_with(|| Known { list: list.clone(), uses: 0, set: None });
        known.uses = known.uses.saturating_add(1);
        if known.uses == USES_MIN {
            known.set = set_of(list, collator, context).map(|set| (collator, set));
        }
        known.set.as_ref().filter(|(own, _)| *own == collator)?.1.contains(value)
    }
}

/// Whether an item has one value for a whole context, and contains no list.
fn is_fixed(item: &Expr) -> bool {
    match item {
        Expr::Constant(..) | Expr::Parameter(_) => true,
        Expr::Unary(_, inner) | Expr::Cast(inner, _) | Expr::Convert(inner, _) => is_fixed(inner),
        Expr::Binary(_, left, right) => is_fixed(left) && is_fixed(right),
        _ => false,
    }
}

fn set_of(list: &[Expr], collator: Collator, context: &Context<'_>) -> Option<Set> {
    list.iter().all(is_fixed).then_some(())?;
    let mut set = Set::with_collator(context.keep(), collator);
    for item in list {
        set.insert(item.evaluate(&[], context).ok()?);
        set.charge_if_spare().then_some(())?;
    }
    Some(set)
}
