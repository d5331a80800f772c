//! A partition's place in its group, and the encoding of that place as a [`Slot`].
//!
//! ```text
//! rank   bits 0 to 11: position; 12 to 14: former size, or 0; 15: has a home
//! ```

use super::Slot;
use crate::ids::GroupId;

const POSITIONS: u16 = 1 << 12;
const HAS_HOME: u16 = 1 << 15;

/// A partition's place in a group. The places of one group differ only in their positions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    /// The group.
    pub group: GroupId,
    /// Its number within the group.
    pub position: u16,
    /// The number of nodes for which the workers were chosen, if the group now has another. Rows cannot move between the workers
    /// of a running node.
    pub former_size: Option<u16>,
    /// Whether the group's first node is the preferred primary of all its partitions.
    pub has_home: bool,
}

impl Place {
    /// The first place of a new group.
    pub fn first(group: GroupId) -> Place {
        Place { group, position: 0, former_size: None, has_home: false }
    }

    /// The place with the same position and workers after the group has changed its size.
    #[must_use]
    pub fn resized(self, nodes_before: u16, nodes: u16) -> Place {
        Place { former_size: self.former_size.or(Some(nodes_before)).filter(|size| *size != nodes), ..self }
    }

    /// Its worker at a node with so many, in a group of so many nodes.
    pub(crate) fn worker(self, nodes: usize, workers: usize) -> usize {
        usize::from(self.position) / self.former_size.map_or(nodes, usize::from) % workers
    }

    /// Which of so many nodes is its preferred primary.
    pub(crate) fn first_node(self, nodes: usize) -> usize {
        /// 2¹⁶ divided by the golden ratio. Its multiples are spread evenly even among the positions of one worker.
        const SCATTER: u16 = 40_503;
        if self.has_home {
            0
        } else if self.former_size.is_some_and(|size| usize::from(size) != nodes) {
            (usize::from(self.position.wrapping_mul(SCATTER)) * nodes) >> u16::BITS
        } else {
            usize::from(self.position) % nodes
        }
    }

    /// Encodes it.
    pub fn slot(self) -> Slot {
        let rank =
            self.position + self.former_size.unwrap_or(0) * POSITIONS + u16::from(self.has_home) * HAS_HOME;
        Slot { group: self.group, rank }
    }
}

impl Slot {
    /// Decodes it.
    pub fn place(self) -> Place {
        Place {
            group: self.group,
            position: self.rank % POSITIONS,
            former_size: Some(self.rank % HAS_HOME / POSITIONS).filter(|size| *size != 0),
            has_home: self.rank >= HAS_HOME,
        }
    }

    /// The slot that is so many positions further on.
    pub(super) fn advanced(self, positions: u16) -> Slot {
        Slot { rank: self.rank + positions, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_that_of_stored_views() {
        let group = GroupId(3);
        let place = Place { group, position: 0xeff, former_size: Some(2), has_home: true };
        assert_eq!(place.slot(), Slot { group, rank: 0xaeff });
        for slot in (0..=u16::MAX).map(|rank| Slot { group, rank }) {
            assert_eq!(slot.place().slot(), slot);
        }
    }
}
