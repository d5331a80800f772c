//! WATCH and EXEC on one key, while it is written and its primary alternates between two workers.

use stateright::{Model, Property};

const WRITES: u8 = 3;
const VIEWS: usize = 2;
/// Other connections stop watching once a worker has issued this many tokens.
const TOKENS: u8 = 2;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The token of an existing key is its version.
    UseVersion,
    /// A pending write discards the token of an absent key.
    DiscardAtWrite,
    /// So does one that creates the key and deletes it again.
    DiscardAtDeletion,
    /// A token that is issued during a pending write is not remembered.
    ForgetWhilePending,
    /// A worker discards its tokens when the view changes.
    DiscardAtView,
    /// Different workers never issue the same token.
    UniqueTokens,
    /// EXEC commits only if it has held the key's lock since it compared the tokens.
    HoldLock,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct Watch(pub Option<Rule>);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Token {
    Version(u8),
    /// A worker and its counter, which stand for a random number.
    Absent(usize, u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Client {
    #[default]
    Starting,
    Watching(Token),
    /// The tokens were equal in this view.
    Compared(usize),
    Committed,
    Failed,
}

/// The state of the workers and the watching client.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    version: Option<u8>,
    /// Whether the key exists after the pending write, if there is one.
    pending: Option<bool>,
    writes: u8,
    view: usize,
    remembered: [Option<Token>; 2],
    issued: [u8; 2],
    client: Client,
    /// Whether a write has committed since WATCH.
    is_modified: bool,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Commands modify the key, which then exists or not.
    Write(bool),
    /// Their write commits.
    Commit,
    /// It aborts.
    Abort,
    /// The other worker becomes the primary.
    FailOver,
    /// Another connection watches the key.
    OtherWatch,
    /// The client watches, compares or commits.
    Client,
}

impl Watch {
    fn obeys(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn token(self, state: &mut State) -> Token {
        if let Some(version) = state.version {
            return Token::Version(if self.obeys(Rule::UseVersion) { version } else { 0 });
        }
        let primary = state.view % 2;
        state.issued[primary] += 1;
        let new =
            Token::Absent(if self.obeys(Rule::UniqueTokens) { primary } else { 0 }, state.issued[primary]);
        if state.pending.is_some() && self.obeys(Rule::ForgetWhilePending) {
            new
        } else {
            *state.remembered[primary].get_or_insert(new)
        }
    }
}

impl Model for Watch {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        if !matches!(state.client, Client::Committed | Client::Failed) {
            actions.extend([true, false].map(Step::Write));
            actions.extend([Step::Commit, Step::Abort, Step::FailOver, Step::OtherWatch, Step::Client]);
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let (mut next, primary) = (state.clone(), state.view % 2);
        let is_locked = state.pending.is_some() || state.client == Client::Compared(state.view);
        match (step, state.client) {
            (Step::Write(exists), _) if !is_locked && state.writes < WRITES => {
                (next.pending, next.writes) = (Some(exists), state.writes + 1);
                let creates_and_deletes = !exists && state.version.is_none();
                if exists && self.obeys(Rule::DiscardAtWrite)
                    || creates_and_deletes && self.obeys(Rule::DiscardAtDeletion)
                {
                    next.remembered[primary] = None;
                }
            }
            (Step::Commit, client) => {
                next.version = next.pending.take()?.then_some(state.writes);
                next.is_modified = client != Client::Starting;
            }
            (Step::Abort, _) => next.pending = None,
            (Step::FailOver, _) if state.view < VIEWS => {
                next.view += 1;
                if self.obeys(Rule::DiscardAtView) {
                    next.remembered = [None; 2];
                }
            }
            (Step::OtherWatch, _) if state.issued[primary] < TOKENS => _ = self.token(&mut next),
            (Step::Client, Client::Starting) => next.client = Client::Watching(self.token(&mut next)),
            (Step::Client, Client::Watching(token)) if !is_locked => {
                next.client = if self.token(&mut next) == token {
                    Client::Compared(state.view)
                } else {
                    Client::Failed
                };
            }
            (Step::Client, Client::Compared(view)) => {
                next.client = if view == state.view || !self.obeys(Rule::HoldLock) {
                    Client::Committed
                } else {
                    Client::Failed
                };
            }
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("EXEC fails after a modification", |_, state: &State| {
                state.client != Client::Committed || !state.is_modified
            }),
            Property::always("EXEC fails only after a write or a failover", |_, state: &State| {
                state.client != Client::Failed || state.writes > 0 || state.view > 0
            }),
            Property::sometimes("EXEC commits for an existing key", |_, state: &State| {
                state.client == Client::Committed && state.version.is_some()
            }),
        ]
    }
}
