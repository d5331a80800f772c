//! A model of one row at three active-active sites, with the real [`Stamp`]. See `docs/internals/model.md`.
//!
//! Each site's clock advances on its own. A write commits at once, so tombstones need no grace period here.

use stateright::{Model, Property};
use twofold_proto::{catalog::replication::Stamp, time::ClusterTime};

const SITES: usize = 3;
const WRITES: usize = 2;
const LAST_TIME: u64 = 2;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A write's stamp exceeds the one that it replaces, whatever the clock shows.
    ExceedPrevious,
    /// A remote write replaces only a smaller stamp.
    CompareStamps,
    /// A tombstone stays until every incoming link has passed its time.
    AwaitLinks,
    /// A tombstone stays until the site's own clock has passed its time.
    AwaitOwnClock,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct ActiveActive(pub Option<Rule>);

/// A stamp, and whether the row exists.
type Version = (u64, bool);

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Site {
    clock: u64,
    row: Version,
    /// Its own writes.
    log: Vec<Version>,
    /// For each other site: how many of its writes are applied here, and its clock when none was left.
    links: [(usize, u64); SITES],
}

/// The state of all sites.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State([Site; SITES]);

/// Something that a site can do next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Its clock advances.
    Tick,
    /// It writes the row, or deletes it.
    Write(bool),
    /// It applies the next write or checkpoint of this site.
    Apply(usize),
    /// It removes its tombstone.
    Purge,
}

fn others(site: usize) -> impl Iterator<Item = usize> {
    (0..SITES).filter(move |other| *other != site)
}

impl State {
    fn writes(&self) -> impl Iterator<Item = Version> {
        self.0.iter().flat_map(|site| site.log.iter().copied())
    }

    fn is_delivered(&self) -> bool {
        (0..SITES).all(|at| others(at).all(|other| self.0[at].links[other].0 == self.0[other].log.len()))
    }
}

impl Model for ActiveActive {
    type State = State;
    type Action = (usize, Step);

    fn init_states(&self) -> Vec<State> {
        let site = Site { clock: 1, links: [(0, 1); SITES], ..Site::default() };
        vec![State(std::array::from_fn(|_| site.clone()))]
    }

    fn actions(&self, _: &State, actions: &mut Vec<(usize, Step)>) {
        for site in 0..SITES {
            let local = [Step::Tick, Step::Write(true), Step::Write(false), Step::Purge];
            actions.extend(others(site).map(Step::Apply).chain(local).map(|step| (site, step)));
        }
    }

    fn next_state(&self, state: &State, (at, step): (usize, Step)) -> Option<State> {
        let (mut next, ignores) = (state.clone(), |rule| self.0 == Some(rule));
        let site = &mut next.0[at];
        let time = Stamp(site.row.0).time().0;
        let is_obsolete = (time < site.clock || ignores(Rule::AwaitOwnClock))
            && (others(at).all(|other| time < site.links[other].1) || ignores(Rule::AwaitLinks));
        match step {
            Step::Tick if site.clock < LAST_TIME => site.clock += 1,
            Step::Write(exists) if state.writes().count() < WRITES => {
                let previous = if ignores(Rule::ExceedPrevious) { Stamp::NONE } else { Stamp(site.row.0) };
                site.row = (previous.next(ClusterTime(site.clock), at as u8 + 1).0, exists);
                site.log.push(site.row);
            }
            Step::Apply(other) => match state.0[other].log.get(site.links[other].0) {
                Some(&write) => {
                    site.links[other].0 += 1;
                    if write.0 > site.row.0 || ignores(Rule::CompareStamps) {
                        site.row = write;
                    }
                }
                None => site.links[other].1 = state.0[other].clock,
            },
            Step::Purge if !site.row.1 && is_obsolete => site.row = Version::default(),
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("sites that have all writes agree on the greatest", |_, state: &State| {
                let visible = |(stamp, exists): Version| exists.then_some(stamp);
                let winner = state.writes().max().and_then(visible);
                !state.is_delivered() || state.0.iter().all(|site| visible(site.row) == winner)
            }),
            Property::sometimes("all tombstones are purged", |_, state: &State| {
                state.writes().count() == WRITES
                    && state.is_delivered()
                    && state.0.iter().all(|site| site.row.0 == 0)
            }),
        ]
    }
}
