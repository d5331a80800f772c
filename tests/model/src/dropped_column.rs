//! A model of dropping a column in place, beside a client that writes a row. See `docs/internals/model.md`.
//!
//! The client, the row's primary and its backup adopt each version of the catalog at any time.

use stateright::{Model, Property};

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The change closes the table.
    Close,
    /// It opens only when all workers have the change.
    OpenWhenKnown,
    /// A worker that has the change refuses requests of earlier versions.
    RefuseOlder,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct DroppedColumn {
    /// The rule to leave out.
    pub without: Option<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
enum Catalog {
    #[default]
    Original,
    Dropped,
    Reopened,
}

impl Catalog {
    fn has_dropped(self) -> bool {
        self > Catalog::Original
    }
}

const CLIENT: usize = 0;
const PRIMARY: usize = 1;
const BACKUP: usize = 2;

/// The state of the cluster. A request and a row are represented by whether they lack the column.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    stored: Catalog,
    adopted: [Catalog; 3],
    request: Option<bool>,
    /// The write set that the backup has yet to apply.
    replicated: Option<bool>,
    has_new_row: bool,
    has_misnumbered: bool,
    has_unreadable_row: bool,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The metadata store drops the column, or reopens the table.
    Change,
    /// A process adopts its latest catalog.
    Adopt(usize),
    /// The client sends a write.
    Send,
    /// The primary runs or refuses it.
    Run,
    /// The backup applies it.
    Apply,
}

impl Model for DroppedColumn {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        actions.extend([CLIENT, PRIMARY, BACKUP].map(Step::Adopt));
        actions.extend([Step::Change, Step::Send, Step::Run, Step::Apply]);
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let (mut next, obeys) = (state.clone(), |rule| self.without != Some(rule));
        let [client, primary, backup] = state.adopted;
        match step {
            Step::Change if state.stored == Catalog::Original => next.stored = Catalog::Dropped,
            Step::Change if primary.min(backup).has_dropped() || !obeys(Rule::OpenWhenKnown) => {
                next.stored = Catalog::Reopened
            }
            Step::Adopt(process) => next.adopted[process] = state.stored,
            Step::Send => next.request = Some(client.has_dropped()),
            Step::Run if state.replicated.is_none() => {
                let is_new = next.request.take()?;
                let is_refused = primary == Catalog::Dropped && obeys(Rule::Close)
                    || is_new != primary.has_dropped() && (is_new || obeys(Rule::RefuseOlder));
                if !is_refused {
                    next.has_misnumbered |= is_new != primary.has_dropped();
                    next.replicated = Some(primary.has_dropped());
                }
            }
            Step::Apply => {
                next.has_new_row = next.replicated.take()?;
                next.has_unreadable_row |= next.has_new_row && !backup.has_dropped();
            }
            Step::Change | Step::Run => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a write changes the column that it means", |_, state: &State| {
                !state.has_misnumbered
            }),
            Property::always("a replica can read its rows", |_, state: &State| !state.has_unreadable_row),
            Property::sometimes("a row loses the column", |_, state: &State| state.has_new_row),
        ]
    }
}
