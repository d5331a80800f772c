//! A model of how a data node follows and stores the catalog by deltas. See `docs/internals/model.md`.
//!
//! Two management nodes publish versions of a catalog with one definition per version. One of them has lost its store, so equal
//! version numbers can have different contents. Links can be cut, and the data node can lose power at any step of a write.

use stateright::{Model, Property};

const VERSIONS: u8 = 3;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A delta is applied to the last catalog of its own link.
    FollowEachLink,
    /// The first message on a new link is a whole catalog.
    StartWhole,
    /// A record is valid only for the manifest that it follows.
    BindLogToManifest,
    /// The log is emptied only after the new manifest is on disk.
    ManifestBeforeTruncation,
    /// The node reports a version only after the flush.
    FlushBeforeReport,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct Deltas(pub Option<Rule>);

/// For each version so far, the store that made its definition.
type Catalog = Vec<u8>;

/// The definitions that replace those from a position on, in a catalog of a certain version.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Delta {
    from: usize,
    kept: usize,
    added: Catalog,
}

impl Delta {
    fn between(old: &Catalog, new: &Catalog) -> Delta {
        let kept = old.iter().zip(new).take_while(|(old, new)| old == new).count();
        Delta { from: old.len(), kept, added: new[kept..].to_vec() }
    }

    fn applied(&self, old: &Catalog) -> Option<Catalog> {
        (old.len() == self.from).then(|| [&old[..self.kept], &self.added].concat())
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Link {
    /// The version at the management node.
    version: u8,
    sent: Option<Catalog>,
    received: Option<Catalog>,
}

/// The state of the three nodes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    links: [Link; 2],
    has_gap: bool,
    adopted: Catalog,
    manifest: Catalog,
    /// Each record has the manifest that it follows.
    log: Vec<(Catalog, Delta)>,
    is_flushed: bool,
    /// The catalog at the end of the log; `None` if the next write must be a manifest.
    written: Option<Catalog>,
    /// The highest version that the node has reported as stored.
    reported: usize,
}

/// A step of one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A management node applies a change.
    Change(usize),
    /// It sends its catalog, and the data node receives that.
    Publish(usize),
    /// The data node gives up its link.
    Cut(usize),
    /// The data node replaces its manifest.
    WriteManifest,
    /// It empties the log.
    Truncate,
    /// It appends a record.
    Append,
    /// It flushes the log.
    Flush,
    /// It reports its version.
    Report,
    /// It loses an unflushed record, and restarts from its disk.
    LosePower,
}

impl Deltas {
    fn has(&self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn load(&self, state: &State) -> Catalog {
        let mut catalog = state.manifest.clone();
        for (base, delta) in &state.log {
            match delta
                .applied(&catalog)
                .filter(|_| *base == state.manifest || !self.has(Rule::BindLogToManifest))
            {
                Some(next) => catalog = next,
                // An intact record that does not apply makes the directory unreadable.
                None if !self.has(Rule::BindLogToManifest) => return Catalog::new(),
                None => break,
            }
        }
        catalog
    }

    fn publish(&self, state: &mut State, store: usize) {
        let link = &mut state.links[store];
        let new = vec![store as u8; link.version.into()];
        link.received = match link.sent.replace(new.clone()) {
            None => Some(new),
            Some(old) => {
                let is_shared = !self.has(Rule::FollowEachLink) && state.adopted.len() == old.len();
                let base = if is_shared { Some(&state.adopted) } else { link.received.as_ref() };
                base.and_then(|base| Delta::between(&old, &new).applied(base))
            }
        };
        state.has_gap |= link.received.is_none();
        if let Some(newer) = link.received.as_ref().filter(|catalog| catalog.len() > state.adopted.len()) {
            state.adopted = newer.clone();
        }
    }

    fn cut(&self, link: &mut Link) {
        link.received = None;
        link.sent = link.sent.take().filter(|_| !self.has(Rule::StartWhole));
    }
}

impl Model for Deltas {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State { is_flushed: true, ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        for (store, link) in state.links.iter().enumerate() {
            actions.extend((link.version < VERSIONS).then_some(Step::Change(store)));
            actions.extend([Step::Publish(store), Step::Cut(store)]);
        }
        let is_stale = state.log.iter().any(|(base, _)| *base != state.manifest);
        let is_behind = state.written.as_ref().is_some_and(|written| *written != state.adopted);
        let steps = [
            (Step::WriteManifest, state.is_flushed),
            (Step::Truncate, state.is_flushed && (is_stale || !self.has(Rule::ManifestBeforeTruncation))),
            (Step::Append, state.is_flushed && is_behind && !is_stale),
            (Step::Flush, true),
            (Step::Report, state.is_flushed || !self.has(Rule::FlushBeforeReport)),
            (Step::LosePower, true),
        ];
        actions.extend(steps.into_iter().filter(|(_, enabled)| *enabled).map(|(step, _)| step));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Change(store) => next.links[store].version += 1,
            Step::Publish(store) => self.publish(&mut next, store),
            Step::Cut(store) => self.cut(&mut next.links[store]),
            Step::WriteManifest => {
                (next.manifest, next.written) = (state.adopted.clone(), Some(state.adopted.clone()))
            }
            Step::Truncate => next.log.clear(),
            Step::Append => {
                let old = next.written.replace(state.adopted.clone())?;
                next.log.push((state.manifest.clone(), Delta::between(&old, &state.adopted)));
                next.is_flushed = false;
            }
            Step::Flush => next.is_flushed = true,
            Step::Report => next.reported = state.reported.max(state.written.as_ref()?.len()),
            Step::LosePower => {
                next.log.truncate(state.log.len() - usize::from(!state.is_flushed));
                (next.adopted, next.written, next.is_flushed) = (self.load(&next), None, true);
                next.links.iter_mut().for_each(|link| self.cut(link));
            }
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the node has a catalog that was published", |_, state: &State| {
                state.adopted.windows(2).all(|pair| pair[0] == pair[1])
            }),
            Property::always("every delta applies", |_, state: &State| !state.has_gap),
            Property::always("a reported version survives", |_, state: &State| {
                state.adopted.len() >= state.reported
            }),
            Property::sometimes("the log has several records", |_, state: &State| state.log.len() > 1),
        ]
    }
}
