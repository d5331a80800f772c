//! A term as a key of the tree. Most terms are short, and compare without following a pointer.

/// The bytes that fit in the head, beside the length.
const HEAD_BYTES: usize = 15;

/// Compares as its bytes do.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Term {
    /// The first bytes, padded with zeros, and then their number; big-endian.
    head: (u64, u64),
    rest: Option<Box<[u8]>>,
}

impl Term {
    pub fn new(bytes: &[u8]) -> Term {
        let (first, rest) = bytes.split_at(bytes.len().min(HEAD_BYTES));
        let mut head = [0; HEAD_BYTES + 1];
        head[..first.len()].copy_from_slice(first);
        head[HEAD_BYTES] = first.len() as u8;
        let head = u128::from_be_bytes(head);
        Term { head: ((head >> 64) as u64, head as u64), rest: (!rest.is_empty()).then(|| rest.into()) }
    }

    pub fn bytes(&self) -> impl Iterator<Item = u8> {
        let head = (u128::from(self.head.0) << 64 | u128::from(self.head.1)).to_be_bytes();
        head.into_iter().take(head[HEAD_BYTES].into()).chain(self.rest.iter().flatten().copied())
    }

    pub fn len(&self) -> usize {
        usize::from(self.head.1 as u8) + self.heap_bytes()
    }

    pub fn heap_bytes(&self) -> usize {
        self.rest.as_ref().map_or(0, |rest| rest.len())
    }

    pub fn starts_with(&self, prefix: &[u8]) -> bool {
        self.bytes().take(prefix.len()).eq(prefix.iter().copied())
    }
}
