//! The character sets in which LOAD DATA reads files. They include many that no connection or column can have.

mod tables;

use encoding_rs::{DecoderResult, Encoding};
use twofold_expr::{charset::Charset, collation, error::SqlError};
use twofold_proto::row::collation::Collation;

/// The character set of a file.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct FileCharset(Kind);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Native(Charset),
    Legacy(&'static Legacy),
}

/// A character set as MySQL defines it, by its differences from a WHATWG encoding.
#[derive(Debug)]
struct Legacy {
    name: &'static str,
    encoding: &'static Encoding,
    layout: Layout,
    /// The first that covers a code applies.
    patches: &'static [Patch],
}

impl PartialEq for Legacy {
    fn eq(&self, other: &Legacy) -> bool {
        self.name == other.name
    }
}

/// How bytes form characters. A byte below 0x80 at the start of a character is always ASCII.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Layout {
    Single,
    ShiftJis,
    EucJp,
    EucKr,
    Gb2312,
    Gbk,
    Gb18030,
    Big5,
}

/// The meaning of a range of codes. A code is the bytes of a character as a big-endian number.
#[derive(Debug)]
enum Patch {
    /// These codes have no characters.
    Unassigned(u32, u32),
    /// These codes have consecutive characters.
    Run(u32, u32, char),
    /// The codes from this one on have these characters.
    Listed(u32, &'static str),
    /// The ten EUC rows of 94 codes from this one on have consecutive characters.
    UserDefined(u32, char),
}

/// The bytes at the start of a text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unit {
    /// So many have the form of a character.
    Character(usize),
    /// So many are replaced together, because they do not.
    Malformed(usize),
    /// The text ends within a character.
    Cut,
}

/// The first defect of a decoded text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flaw {
    /// The bytes at this position are no character.
    Invalid(usize),
    /// The last character is incomplete.
    Cut,
}

impl Default for FileCharset {
    fn default() -> FileCharset {
        FileCharset(Kind::Native(Charset::default()))
    }
}

impl FileCharset {
    /// The character set of this name.
    ///
    /// # Errors
    /// 1235 if it is not supported, 1115 if MySQL does not have it either.
    pub fn from_name(name: &str) -> Result<FileCharset, SqlError> {
        match tables::ALL.iter().find(|legacy| legacy.name.eq_ignore_ascii_case(name)) {
            Some(legacy) => Ok(FileCharset(Kind::Legacy(legacy))),
            None => Charset::from_name(name).map(|charset| FileCharset(Kind::Native(charset))),
        }
    }

    /// The character set of a database with this collation.
    pub fn of_database(collation: Collation) -> FileCharset {
        FileCharset::from_name(collation::charset(collation).name).unwrap_or_default()
    }

    /// The same as a connection's character set, if it can be one.
    pub fn native(self) -> Option<Charset> {
        match self.0 {
            Kind::Native(charset) => Some(charset),
            Kind::Legacy(legacy) => Charset::from_name(legacy.name).ok(),
        }
    }

    /// Measures the first character of `bytes`, if its later bytes can be mistaken for ASCII or for another character.
    pub(crate) fn measure(self, bytes: &[u8]) -> Unit {
        match self.0 {
            Kind::Native(_) => Unit::Character(1),
            Kind::Legacy(legacy) => legacy.layout.measure(bytes),
        }
    }

    /// Converts bytes to text. Invalid UTF-8 ends the text, and in other character sets `?` replaces what is invalid.
    pub fn decode(self, bytes: &[u8]) -> (String, Option<Flaw>) {
        match self.0 {
            Kind::Legacy(legacy) => legacy.decode(bytes),
            Kind::Native(Charset::Latin1) => (Charset::Latin1.decode(bytes).unwrap_or_default().into(), None),
            Kind::Native(charset) => {
                let mut text = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
                if charset == Charset::Utf8mb3 {
                    text = text.split(|character| character > '\u{ffff}').next().unwrap_or_default();
                }
                (text.to_owned(), (text.len() < bytes.len()).then_some(Flaw::Invalid(text.len())))
            }
        }
    }
}

impl Layout {
    fn measure(self, bytes: &[u8]) -> Unit {
        use Layout::*;
        match (self, bytes) {
            (_, []) => Unit::Cut,
            (Single, _) | (_, [..=0x7f, ..]) | (ShiftJis, [0xa1..=0xdf, ..]) => Unit::Character(1),
            (ShiftJis, [0x81..=0x9f | 0xe0..=0xfc, 0x40..=0x7e | 0x80..=0xfc, ..])
            | (EucJp, [0xa1..=0xfe, 0xa1..=0xfe, ..] | [0x8e, 0xa1..=0xdf, ..])
            | (EucKr, [0x81..=0xfe, 0x41..=0x5a | 0x61..=0x7a | 0x81..=0xfe, ..])
            | (Gb2312, [0xa1..=0xf7, 0xa1..=0xfe, ..])
            | (Gbk | Gb18030, [0x81..=0xfe, 0x40..=0x7e | 0x80..=0xfe, ..])
            | (Big5, [0xa1..=0xf9, 0x40..=0x7e | 0xa1..=0xfe, ..]) => Unit::Character(2),
            (EucJp, [0x8f, 0xa1..=0xfe, 0xa1..=0xfe, ..]) => Unit::Character(3),
            (Gb18030, [0x81..=0xfe, b'0'..=b'9', 0x81..=0xfe, b'0'..=b'9', ..]) => Unit::Character(4),
            (EucJp, [0x80..=0x8d | 0x90..=0xa0 | 0xff, ..]) | (Gb18030, [0x80 | 0xff, ..]) => {
                Unit::Malformed(1)
            }
            (_, [_]) | (EucJp, [0x8f, _]) | (Gb18030, [_, b'0'..=b'9'] | [_, b'0'..=b'9', _]) => Unit::Cut,
            (EucKr | Gb2312 | Gbk | Big5, _) => Unit::Malformed(2),
            _ => Unit::Malformed(1),
        }
    }
}

impl Patch {
    /// The character of a code, if this covers it.
    fn apply(&self, code: u32) -> Option<Option<char>> {
        let after = |first: char, distance: u32| char::from_u32(u32::from(first) + distance);
        match *self {
            Patch::Unassigned(first, last) => (first..=last).contains(&code).then_some(None),
            Patch::Run(first, last, to) => (first..=last).contains(&code).then(|| after(to, code - first)),
            Patch::Listed(first, list) => {
                let distance = code.checked_sub(first).filter(|distance| *distance < 0x100)?;
                list.chars().nth(distance as usize).map(Some)
            }
            Patch::UserDefined(first, to) => {
                let distance = code.checked_sub(first).filter(|distance| distance >> 8 < 10)?;
                Some(after(to, (distance >> 8) * 94 + (distance & 0xff)))
            }
        }
    }
}

impl Legacy {
    fn decode(&self, bytes: &[u8]) -> (String, Option<Flaw>) {
        let (mut text, mut flaw, mut at) = (String::with_capacity(bytes.len()), None, 0);
        while at < bytes.len() {
            let (character, length) = match self.layout.measure(&bytes[at..]) {
                Unit::Character(length) => (self.character(&bytes[at..at + length]), length),
                Unit::Malformed(length) => (None, length),
                Unit::Cut => return (text, flaw.or(Some(Flaw::Cut))),
            };
            flaw = flaw.or(character.is_none().then_some(Flaw::Invalid(at)));
            text.push(character.unwrap_or('?'));
            at += length;
        }
        (text, flaw)
    }

    fn character(&self, bytes: &[u8]) -> Option<char> {
        if let [byte @ ..0x80] = bytes {
            return Some(char::from(*byte));
        }
        let code = bytes.iter().fold(0, |code, byte| code << 8 | u32::from(*byte));
        if let Some(patched) = self.patches.iter().find_map(|patch| patch.apply(code)) {
            return patched;
        }
        let (mut decoder, mut units) = (self.encoding.new_decoder_without_bom_handling(), [0; 8]);
        let (result, _, written) = decoder.decode_to_utf16_without_replacement(bytes, &mut units, true);
        let character = char::decode_utf16(units[..written].iter().copied()).next()?.ok()?;
        // WHATWG fills the gaps of these with the private characters of GB 18030.
        let is_filler = matches!(self.layout, Layout::Gb2312 | Layout::Gbk)
            && ('\u{e000}'..='\u{f8ff}').contains(&character);
        (result == DecoderResult::InputEmpty && !is_filler).then_some(character)
    }
}
