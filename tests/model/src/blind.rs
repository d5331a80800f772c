//! The main model with a blind transaction, whose operations arrive with the first Prepare.

use stateright::Property;

use crate::{
    Action, Model,
    config::{Member, Party},
    properties,
    state::{Coordinator, Frame, Message, Record, Role, State},
};

/// The model of one configuration. A `PrepareReq` carries the operations if its frame has the `reply` flag.
#[derive(Clone, Debug)]
pub struct Blind {
    /// The configuration.
    pub model: Model,
    /// Whether a participant refuses operations that were sent in an earlier view than its own.
    pub checks_view: bool,
}

impl Blind {
    /// Sends the operations and Prepare. The coordinator's own participant may meet a conflict.
    fn begin(&self, state: &mut State, has_conflict: bool) {
        let (from, view) = (self.model.coordinator, state.view_number(self.model.coordinator));
        state.coordinator = Coordinator::Preparing(0);
        let primaries = [0, 1].map(|partition| self.model.primary(state.view(from), partition));
        let frames = primaries.map(|to| Frame {
            from,
            to,
            view,
            message: Message::PrepareReq,
            reply: true,
            confirms: false,
        });
        frames.into_iter().filter(|frame| frame.to != from).for_each(|frame| state.push(frame));
        for frame in frames.into_iter().filter(|frame| frame.to == from) {
            self.execute(state, frame, has_conflict);
        }
    }

    fn execute(&self, state: &mut State, frame: Frame, has_conflict: bool) {
        let (model, Frame { from, to, view, .. }) = (&self.model, frame);
        let runs = !has_conflict
            && state.at(to).role == Role::Primary
            && !state.is_fenced(model, to)
            && (view == state.view_number(to) || !self.checks_view);
        if !runs {
            let partition = model.partition(to).expect("it was a primary");
            state.refused[usize::from(partition)] = true;
            return model.send(state, to, from, Message::PrepareRef(partition));
        }
        if matches!(state.at(to).record, Record::None | Record::Forgotten(_)) {
            state.at_mut(to).record = Record::Operations;
        }
        model.handle(state, frame);
    }

    fn carries_operations(state: &State, from: Party, to: Party) -> bool {
        let next = state.links.iter().find(|frame| (frame.from, frame.to) == (from, to));
        next.is_some_and(|frame| frame.message == Message::PrepareReq && frame.reply)
    }
}

impl stateright::Model for Blind {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::first(&self.model);
        state.workers.iter_mut().for_each(|worker| worker.record = Record::None);
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.model.all_actions(state, actions);
        let with_conflict = |action: &Action| match *action {
            Action::Prepare { .. } => Some(Action::Prepare { refuse: true }),
            Action::Deliver { from, to, .. } if Blind::carries_operations(state, from, to) => {
                Some(Action::Deliver { from, to, refuse: true })
            }
            _ => None,
        };
        actions.extend(actions.iter().filter_map(with_conflict).collect::<Vec<_>>());
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Prepare { refuse } => self.begin(&mut state, refuse),
            Action::Deliver { from, to, refuse } if Blind::carries_operations(last, from, to) => {
                let frame = state.pop(from, to)?;
                self.model.adopt(&mut state, to, frame.view);
                if self.model.member(state.view(to), from) != Member::Out {
                    self.execute(&mut state, frame, refuse);
                }
            }
            action => self.model.take(&mut state, action),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Blind>> {
        vec![
            Property::always("the properties of the main model hold", |blind: &Blind, state: &State| {
                properties::violated(&blind.model, state).is_none()
            }),
            Property::sometimes("a commit is reported", |_, state: &State| state.client.knows == Some(true)),
            Property::sometimes(
                "one participant refuses after the other has prepared",
                |_, state: &State| state.refused.contains(&true) && state.promised.contains(&true),
            ),
        ]
    }
}
