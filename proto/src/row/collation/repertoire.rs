//! The characters that a text column can hold. Whatever its character set, a column stores UTF-8.

/// Bytes 0x80 to 0x9F of MySQL's latin1, which is Windows-1252. Every other byte is its own code point.
pub const LATIN1_HIGH: [char; 32] = [
    '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}', '\u{90}',
    '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
];

/// The characters of a character set. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Repertoire {
    /// Seven-bit ASCII.
    Ascii,
    /// Windows-1252.
    Latin1,
    /// The Basic Multilingual Plane.
    Mb3,
    /// All of Unicode.
    Unicode,
}

impl Repertoire {
    /// The bytes of its longest character in MySQL's encoding of the character set.
    pub const fn char_bytes(self) -> u8 {
        match self {
            Repertoire::Ascii | Repertoire::Latin1 => 1,
            Repertoire::Mb3 => 3,
            Repertoire::Unicode => 4,
        }
    }

    /// Whether it has this character.
    pub fn contains(self, char: char) -> bool {
        match self {
            Repertoire::Ascii => char.is_ascii(),
            Repertoire::Latin1 => {
                matches!(char, ..'\u{80}' | '\u{a0}'..='\u{ff}') || LATIN1_HIGH.contains(&char)
            }
            Repertoire::Mb3 => char <= '\u{ffff}',
            Repertoire::Unicode => true,
        }
    }

    /// The byte offset of the first character of a UTF-8 text that it lacks.
    #[inline]
    pub(crate) fn first_missing(self, text: &[u8]) -> Option<usize> {
        match self {
            Repertoire::Unicode => None,
            Repertoire::Mb3 => text.iter().position(|&byte| byte >= 0xf0),
            Repertoire::Ascii | Repertoire::Latin1 if text.is_ascii() => None,
            Repertoire::Ascii | Repertoire::Latin1 => {
                String::from_utf8_lossy(text).find(|char| !self.contains(char))
            }
        }
    }
}
