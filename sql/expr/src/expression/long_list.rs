//! Turns a long IN list that is tested for many rows into a set, and indexes a long OR by the equalities that its branches begin with.

use std::{
    cell::{RefCell, RefMut},
    collections::BTreeMap,
    sync::Arc,
};

use twofold_proto::row::collation::Collation;

use super::{
    Binary, Context,
    set::{Domain, Set, Sorted},
    tree::Expr,
};
use crate::{budget::Kept, value::Datum};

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
    set: Option<(Collation, Set)>,
    branches: Option<Branches>,
}

/// The branches of an OR by the constants that they compare some columns with, as in `(a, b) IN ((1, 2), …)`.
#[derive(Debug)]
struct Branches {
    /// The collation of the context.
    collation: Collation,
    columns: Vec<KeyColumn>,
    positions: BTreeMap<Vec<Sorted>, Vec<usize>>,
    /// The branches without such a key, which are always tried.
    others: Vec<usize>,
    _memory: Kept,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct KeyColumn {
    index: usize,
    collation: Collation,
    /// That of its constants.
    domain: Domain,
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
        let (mut known, collation) = (self.used(list), context.collation());
        if known.uses == USES_MIN {
            known.set = set_of(list, collation, context).map(|set| (collation, set));
        }
        known.set.as_ref().filter(|(own, _)| *own == collation)?.1.contains(value)
    }

    /// The positions of the branches of an OR that are not known to be false for a row; `None` if all must be tried.
    pub fn candidates(
        &self,
        list: &Arc<Vec<Expr>>,
        row: &[Datum],
        context: &Context<'_>,
    ) -> Option<Vec<usize>> {
        let mut known = self.used(list);
        if known.uses == USES_MIN {
            known.branches = Branches::of(list, context);
        }
        let branches = known.branches.as_ref().filter(|own| own.collation == context.collation())?;
        let part = |&KeyColumn { index, collation, domain }: &KeyColumn| {
            (Domain::of(&row[index], collation)? == domain).then(|| Sorted(row[index].folded_by(collation)))
        };
        let key: Vec<Sorted> = branches.columns.iter().map(part).collect::<Option<_>>()?;
        let mut all =
            [branches.positions.get(&key).map_or(&[][..], Vec::as_slice), &branches.others].concat();
        all.sort_unstable();
        Some(all)
    }

    /// Counts a test of a list.
    fn used(&self, list: &Arc<Vec<Expr>>) -> RefMut<'_, Known> {
        RefMut::map(self.0.borrow_mut(), |all| {
            let address = Arc::as_ptr(list).addr();
            if !all.contains_key(&address) {
                all.retain(|_, known| Arc::strong_count(&known.list) > 1);
            }
            let new = || Known { list: list.clone(), uses: 0, set: None, branches: None };
            let known = all.entry(address).or_insert_with(new);
            known.uses = known.uses.saturating_add(1);
            known
        })
    }
}

impl Branches {
    fn of(list: &[Expr], context: &Context<'_>) -> Option<Branches> {
        // Only the first conditions count, because a branch that is skipped must not have evaluated anything else.
        let leading = |branch: &Expr| -> Vec<(KeyColumn, Datum)> {
            branch.conjuncts().iter().map_while(|part| equality(part, context)).collect()
        };
        let keys: Vec<_> = list.iter().map(leading).collect();
        let first = keys.iter().find(|key| !key.is_empty())?;
        let mut columns: Vec<KeyColumn> = first.iter().map(|(column, _)| *column).collect();
        let shared = |key: &[(KeyColumn, Datum)], columns: &[KeyColumn]| {
            key.iter().zip(columns).take_while(|((own, _), column)| own == *column).count()
        };
        for key in &keys {
            if let count @ 1.. = shared(key, &columns) {
                columns.truncate(count);
            }
        }
        let (mut positions, mut others, mut memory) =
            (BTreeMap::<_, Vec<usize>>::new(), Vec::new(), context.keep());
        for (at, key) in keys.into_iter().enumerate() {
            if shared(&key, &columns) == 0 {
                others.push(at);
                continue;
            }
            let key: Vec<Sorted> =
                key.into_iter().take(columns.len()).map(|(_, value)| Sorted(value)).collect();
            let bytes = key.iter().map(|part| part.0.bytes()).sum::<usize>() + 4 * size_of::<Vec<usize>>();
            memory.more_to_spare(bytes).then_some(())?;
            positions.entry(key).or_default().push(at);
        }
        Some(Branches { collation: context.collation(), columns, positions, others, _memory: memory })
    }
}

/// The column and the folded constant of `column = constant`, unless the constant is NULL.
fn equality(condition: &Expr, context: &Context<'_>) -> Option<(KeyColumn, Datum)> {
    let (condition, collation) = match condition {
        Expr::Collated(inner, collation) => (&**inner, *collation),
        other => (other, context.collation()),
    };
    let Expr::Binary(Binary::Equal, left, right) = condition else { return None };
    let ((&Expr::Column(index, _), constant) | (constant, &Expr::Column(index, _))) = (&**left, &**right)
    else {
        return None;
    };
    let value = is_fixed(constant).then(|| constant.evaluate(&[], context))?.ok()?;
    Some((KeyColumn { index, collation, domain: Domain::of(&value, collation)? }, value.folded_by(collation)))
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

fn set_of(list: &[Expr], collation: Collation, context: &Context<'_>) -> Option<Set> {
    list.iter().all(is_fixed).then_some(())?;
    let mut set = Set::with_collation(context.keep(), collation);
    for item in list {
        set.insert(item.evaluate(&[], context).ok()?);
        set.charge_if_spare().then_some(())?;
    }
    Some(set)
}
