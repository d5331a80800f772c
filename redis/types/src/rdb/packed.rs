//! The compact encodings in which one string holds a sequence of entries.

use std::borrow::Cow;

use super::{Error, Format};

const END: u8 = 0xFF;
const DAMAGED: Error = Error::Damaged("invalid packed collection");

#[derive(Clone, Copy)]
pub enum Packing {
    /// Before Redis 7.
    Ziplist,
    Listpack,
    Intset,
}

/// A cursor over the entries. Integers are returned as decimal text.
pub struct Packed<'a> {
    packing: Packing,
    rest: &'a [u8],
    /// The bytes per entry of an intset.
    width: usize,
    /// The number of unread entries, if the header has a count.
    unread: Option<usize>,
}

impl<'a> Packed<'a> {
    pub fn new(packing: Packing, bytes: &'a [u8]) -> Result<Packed<'a>, Error> {
        let mut packed = Packed { packing, rest: bytes, width: 0, unread: None };
        packed.header().ok_or(DAMAGED)?;
        Ok(packed)
    }

    fn header(&mut self) -> Option<()> {
        let (total, first) = (self.rest.len(), u32::from_le_bytes(self.array()?) as usize);
        match self.packing {
            Packing::Intset => {
                (self.width, self.unread) = (first, Some(u32::from_le_bytes(self.array()?) as usize));
                return matches!(first, 2 | 4 | 8).then_some(());
            }
            // The offset of the last entry.
            Packing::Ziplist => _ = self.take(4)?,
            Packing::Listpack => {}
        }
        let count = u16::from_le_bytes(self.array()?);
        self.unread = (count != u16::MAX).then_some(count.into());
        (first == total && *self.rest.split_off_last()? == END).then_some(())
    }

    pub fn is_finished(&self) -> bool {
        self.rest.is_empty() && self.unread.is_none_or(|count| count == 0)
    }

    pub fn entry(&mut self) -> Result<Cow<'a, [u8]>, Error> {
        if let Some(count) = &mut self.unread {
            *count = count.checked_sub(1).ok_or(DAMAGED)?;
        }
        let entry = match self.packing {
            Packing::Ziplist => self.ziplist_entry(),
            Packing::Listpack => self.listpack_entry(),
            Packing::Intset => self.integer(self.width),
        };
        entry.ok_or(DAMAGED)
    }

    fn ziplist_entry(&mut self) -> Option<Cow<'a, [u8]>> {
        // The length of the previous entry takes one byte or five.
        if self.byte()? == 0xFE {
            self.take(4)?;
        }
        let length = match self.byte()? {
            first @ 0x00..0x40 => first.into(),
            first @ 0x40..0x80 => u16::from_be_bytes([first & 0x3F, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?) as usize,
            0xFE => return self.integer(1),
            0xC0 => return self.integer(2),
            0xF0 => return self.integer(3),
            0xD0 => return self.integer(4),
            0xE0 => return self.integer(8),
            first @ 0xF1..=0xFD => return Some(decimal((first - 0xF1).into())),
            _ => return None,
        };
        self.take(length).map(Cow::from)
    }

    fn listpack_entry(&mut self) -> Option<Cow<'a, [u8]>> {
        let before = self.rest.len();
        let entry = match self.byte()? {
            first @ 0x00..0x80 => decimal(first.into()),
            first @ 0x80..0xC0 => self.take((first & 0x3F).into())?.into(),
            first @ 0xC0..0xE0 => decimal(((i16::from_be_bytes([first, self.byte()?]) << 3) >> 3).into()),
            first @ 0xE0..0xF0 => {
                let length = u16::from_be_bytes([first & 0x0F, self.byte()?]);
                self.take(length.into())?.into()
            }
            0xF0 => {
                let length = u32::from_le_bytes(self.array()?);
                self.take(length as usize)?.into()
            }
            0xF1 => self.integer(2)?,
            0xF2 => self.integer(3)?,
            0xF3 => self.integer(4)?,
            0xF4 => self.integer(8)?,
            _ => return None,
        };
        // The entry's length follows in groups of 7 bits. See `Format::pads_trailers` for a leading zero group.
        let groups = (before - self.rest.len()).ilog2() as usize / 7 + 1;
        self.take(groups + usize::from(self.rest.first() == Some(&0)))?;
        Some(entry)
    }

    /// A signed little-endian integer of 1 to 8 bytes.
    fn integer(&mut self, width: usize) -> Option<Cow<'a, [u8]>> {
        let mut bytes = [0; 8];
        bytes[8 - width..].copy_from_slice(self.take(width)?);
        Some(decimal(i64::from_le_bytes(bytes) >> (64 - 8 * width)))
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..length)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }
}

fn decimal(integer: i64) -> Cow<'static, [u8]> {
    integer.to_string().into_bytes().into()
}

/// The entries of a listpack that is being written.
pub struct ListpackWriter {
    format: Format,
    /// Whether the format has decided the size of a trailer.
    pub depends_on_format: bool,
    bytes: Vec<u8>,
    count: usize,
}

impl ListpackWriter {
    pub fn new(format: Format) -> ListpackWriter {
        ListpackWriter { format, depends_on_format: false, bytes: Vec::new(), count: 0 }
    }

    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    pub fn integer(&mut self, integer: i64) {
        match integer {
            0..0x80 => self.entry(&[integer as u8], &[]),
            _ => self.entry(&[0xF4], &integer.to_le_bytes()),
        }
    }

    pub fn string(&mut self, string: &[u8]) {
        match string.len() {
            length @ ..0x40 => self.entry(&[0x80 | length as u8], string),
            length => self.entry(&[&[0xF0][..], &(length as u32).to_le_bytes()].concat(), string),
        }
    }

    fn entry(&mut self, header: &[u8], content: &[u8]) {
        let length = header.len() + content.len();
        self.bytes.extend(header.iter().chain(content));
        let is_boundary = [14, 21, 28].iter().any(|bits| length + 1 == 1 << bits);
        self.depends_on_format |= is_boundary;
        let groups =
            length.ilog2() as usize / 7 + 1 + usize::from(is_boundary && self.format.pads_trailers());
        let group = |at: usize| (length >> (7 * at)) as u8 & 0x7F | if at + 1 < groups { 0x80 } else { 0 };
        self.bytes.extend((0..groups).rev().map(group));
        self.count += 1;
    }

    /// The listpack with these entries and then those of `rest`.
    pub fn followed_by(&self, rest: &ListpackWriter) -> Vec<u8> {
        let total = (size_of::<u32>() + size_of::<u16>() + self.size() + rest.size() + 1) as u32;
        let count = u16::try_from(self.count + rest.count).unwrap_or(u16::MAX);
        [&total.to_le_bytes()[..], &count.to_le_bytes(), &self.bytes, &rest.bytes, &[END]].concat()
    }
}
