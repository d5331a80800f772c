//! Adaptive sending: a busy driver looks for more input before it writes, so that more messages share a frame.
//!
//! The driver never waits. It holds its frames only while each look finds input, and a lone caller causes no look at all.

use std::{mem, time::Duration};

use twofold_proto::time::Time;

/// A turn with fewer inputs does not indicate concurrent callers.
const BUSY_INPUTS: u32 = 4;
/// A turn that has read more has large frames already, and holding them would leave their receivers idle.
const SMALL_TURN_BYTES: u64 = 4 << 10;
/// No further look begins after this time.
const HOLD_MAX: Duration = Duration::from_micros(100);
/// The most busy turns that are sent at once after a look has found nothing.
const PAUSE_MAX: u32 = 64;

#[derive(Default, Debug)]
pub(crate) struct AdaptiveSending {
    /// Inputs since the turn began, or since its last look.
    inputs: u32,
    /// When the turn would have ended, and whether a look has found input since.
    held: Option<(Time, bool)>,
    /// The length of the last pause, in busy turns, and how much of it is left.
    pause: u32,
    pause_left: u32,
}

impl AdaptiveSending {
    #[inline]
    pub fn note_input(&mut self) {
        self.inputs = self.inputs.saturating_add(1);
    }

    /// The last input needs no turn.
    #[inline]
    pub fn forget_input(&mut self) {
        self.inputs = self.inputs.saturating_sub(1);
    }

    /// Whether a turn that has read so many bytes has had one small input. Ending it early then changes no later decision.
    #[inline]
    pub fn is_lone(&self, read_bytes: u64) -> bool {
        self.inputs <= 1 && self.held.is_none() && read_bytes <= SMALL_TURN_BYTES
    }

    /// Called when a turn that has read so many bytes could end. Returns whether to look for input instead, and then to ask again.
    pub fn holds(&mut self, now: Time, read_bytes: u64) -> bool {
        let inputs = mem::take(&mut self.inputs);
        match self.held.take() {
            _ if read_bytes > SMALL_TURN_BYTES => {}
            None if inputs < BUSY_INPUTS => {}
            None if self.pause_left > 0 => self.pause_left -= 1,
            None => self.held = Some((now, false)),
            Some((since, _)) if inputs > 0 => {
                self.pause = 0;
                self.held = (now.since(since) < HOLD_MAX).then_some((since, true));
            }
            Some((_, true)) => {}
            Some((_, false)) => {
                self.pause = (2 * self.pause + 1).min(PAUSE_MAX);
                self.pause_left = self.pause;
            }
        }
        self.held.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(sending: &mut AdaptiveSending, inputs: u32, micros: u64) -> bool {
        (0..inputs).for_each(|_| sending.note_input());
        sending.holds(Time(0) + Duration::from_micros(micros), 100)
    }

    #[test]
    fn a_lone_caller_is_never_held() {
        let mut sending = AdaptiveSending::default();
        assert!((0..1000).all(|turn| !holds(&mut sending, 1 + turn % (BUSY_INPUTS - 1), 0)));
    }

    #[test]
    fn frames_are_held_while_input_arrives_but_not_past_the_limit() {
        let mut sending = AdaptiveSending::default();
        let mut turn = |looks: [(u32, u64); 3]| looks.map(|(inputs, at)| holds(&mut sending, inputs, at));
        assert_eq!(turn([(BUSY_INPUTS, 0), (1, 10), (0, 20)]), [true, true, false]);
        assert_eq!(turn([(BUSY_INPUTS, 50), (1, 149), (1, 150)]), [true, true, false]);
    }

    #[test]
    fn a_large_batch_is_not_held() {
        let mut sending = AdaptiveSending { inputs: 50, ..AdaptiveSending::default() };
        assert!(!sending.holds(Time(0), SMALL_TURN_BYTES + 1));
    }

    #[test]
    fn looks_that_find_nothing_become_rare() {
        let mut sending = AdaptiveSending::default();
        let looks = (0..1000).filter(|_| holds(&mut sending, 50, 0) && !holds(&mut sending, 0, 0)).count();
        assert!((1000 / PAUSE_MAX as usize..30).contains(&looks), "{looks} looks");
    }
}
