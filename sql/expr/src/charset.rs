//! The character sets in which a client can send statements and receive results. Inside the server all text is UTF-8.

use std::borrow::Cow;

use twofold_proto::row::collation::{Collation, LATIN1_HIGH};

use super::{
    collation,
    error::{SqlError, codes},
    value::Datum,
};

/// The names of MySQL's character sets, supported or not.
const NAMES: &str = "binary utf8mb4 utf8mb3 utf8 latin1 ascii armscii8 big5 cp1250 cp1251 cp1256 cp1257 cp850 cp852 cp866 \
                     cp932 dec8 eucjpms euckr gb18030 gb2312 gbk geostd8 greek hebrew hp8 keybcs2 koi8r koi8u latin2 latin5 \
                     latin7 macce macroman sjis swe7 tis620 ucs2 ujis utf16 utf16le utf32";

/// A character set of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Charset {
    /// UTF-8.
    #[default]
    Utf8mb4,
    /// UTF-8 limited to the Basic Multilingual Plane.
    Utf8mb3,
    /// Windows-1252.
    Latin1,
    /// Seven-bit ASCII.
    Ascii,
    /// No conversion.
    Binary,
}

use Charset::*;

/// Whether MySQL has a character set of this name.
pub fn exists(name: &[u8]) -> bool {
    NAMES.split(' ').any(|known| known.as_bytes().eq_ignore_ascii_case(name))
}

impl Charset {
    /// The character set of this name.
    ///
    /// # Errors
    /// 1235 if it is not supported, 1115 if MySQL does not have it either.
    pub fn from_name(name: &str) -> Result<Charset, SqlError> {
        match name.to_lowercase().as_str() {
            "utf8mb4" => Ok(Utf8mb4),
            "utf8mb3" | "utf8" => Ok(Utf8mb3),
            "latin1" => Ok(Latin1),
            "ascii" => Ok(Ascii),
            "binary" => Ok(Binary),
            other if exists(other.as_bytes()) => {
                Err(SqlError::not_supported(format_args!("character set {other}")))
            }
            _ => Err(SqlError::new(codes::UNKNOWN_CHARSET, format!("Unknown character set: '{name}'"))),
        }
    }

    /// The character set of the collation with this number; `None` if it is not supported. Zero asks for the default.
    pub fn from_id(id: u16) -> Option<Charset> {
        match id {
            0 | 45 | 46 | 224..=247 | 255.. => Some(Utf8mb4),
            33 | 76 | 83 | 192..=215 | 223 => Some(Utf8mb3),
            5 | 8 | 15 | 31 | 47..=49 | 94 => Some(Latin1),
            11 | 65 => Some(Ascii),
            63 => Some(Binary),
            _ => None,
        }
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Utf8mb4 => "utf8mb4",
            Utf8mb3 => "utf8mb3",
            Latin1 => "latin1",
            Ascii => "ascii",
            Binary => "binary",
        }
    }

    /// The length of its longest character, in bytes.
    pub fn char_bytes(self) -> u32 {
        match self {
            Utf8mb4 => 4,
            Utf8mb3 => 3,
            Latin1 | Ascii | Binary => 1,
        }
    }

    /// Converts a client's bytes to text; `None` if they are not valid in this character set.
    pub fn decode(self, bytes: &[u8]) -> Option<Cow<'_, str>> {
        let character = |&byte: &u8| match byte {
            0x80..=0x9f => LATIN1_HIGH[usize::from(byte - 0x80)],
            _ => char::from(byte),
        };
        match self {
            Latin1 if !bytes.is_ascii() => Some(bytes.iter().map(character).collect()),
            Ascii if !bytes.is_ascii() => None,
            _ => str::from_utf8(bytes).ok().map(Cow::Borrowed),
        }
    }

    /// The bytes that a client sent for this value, if it is text that [`Charset::decode`] has changed.
    pub fn original_bytes(self, value: &Datum) -> Option<Vec<u8>> {
        let (Latin1, Datum::Text(text)) = (self, value) else { return None };
        let bytes = self.encode(text);
        (!text.is_ascii() && self.decode(&bytes)? == **text).then(|| bytes.into_owned())
    }

    /// Converts text to a client's bytes. A character that the set lacks becomes `?`.
    pub fn encode(self, text: &str) -> Cow<'_, [u8]> {
        let byte = |character: char| match (u8::try_from(character), self) {
            (Ok(byte @ ..0x80), _) | (Ok(byte @ 0xa0..), Latin1) => byte,
            (_, Latin1) => {
                LATIN1_HIGH.iter().position(|&high| high == character).map_or(b'?', |at| 0x80 + at as u8)
            }
            _ => b'?',
        };
        match self {
            Latin1 | Ascii if !text.is_ascii() => text.chars().map(byte).collect(),
            Utf8mb3 if !text.is_ascii() => {
                text.replace(|character| character > '\u{ffff}', "?").into_bytes().into()
            }
            _ => text.as_bytes().into(),
        }
    }
}

/// A character set of a connection with one of its collations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Encoding {
    /// The character set.
    pub charset: Charset,
    /// The name of the collation.
    pub name: &'static str,
    /// The number of the collation in the protocol.
    pub id: u16,
    /// How literals compare with each other.
    pub collation: Collation,
}

impl Default for Encoding {
    fn default() -> Encoding {
        Encoding::from(Utf8mb4)
    }
}

/// With the character set's default collation.
impl From<Charset> for Encoding {
    fn from(charset: Charset) -> Encoding {
        let (name, id, collation) = match charset {
            Utf8mb4 => ("utf8mb4_0900_ai_ci", 255, Collation::AiCi),
            Utf8mb3 => ("utf8mb3_general_ci", 33, Collation::Mb3GeneralCi),
            Latin1 => ("latin1_swedish_ci", 8, Collation::Latin1SwedishCi),
            Ascii => ("ascii_general_ci", 11, Collation::AsciiGeneralCi),
            Binary => ("binary", 63, Collation::Binary),
        };
        Encoding { charset, name, id, collation }
    }
}

impl Encoding {
    /// That of a collation.
    pub fn of(collation: Collation) -> Encoding {
        Encoding::find(|name, _| name == collation::name(collation)).unwrap_or_default()
    }

    fn find(wanted: impl Fn(&str, u16) -> bool) -> Option<Encoding> {
        let collation::Named { name, id, .. } =
            *collation::all().find(|known| wanted(known.name, known.id))?;
        Some(Encoding { charset: Charset::from_id(id)?, name, id, collation: collation::by_name(name).ok()? })
    }

    /// The collation of this name.
    ///
    /// # Errors
    /// 1235 if it is not supported.
    pub fn from_name(name: &str) -> Result<Encoding, SqlError> {
        match Encoding::find(|known, _| known.eq_ignore_ascii_case(name)) {
            Some(encoding) => Ok(encoding),
            None => collation::by_name(name).map(Encoding::of),
        }
    }

    /// The collation that a client names when it logs in.
    ///
    /// # Errors
    /// 1115 if the character set is not supported, and 1273 if only the collation is not.
    pub fn from_id(id: u16) -> Result<Encoding, SqlError> {
        Encoding::find(|_, known| known == id).ok_or_else(|| match Charset::from_id(id).map(Encoding::from) {
            Some(default) => {
                let text = format!("Unsupported collation (number {id}): connect with another, such as {}", default.name);
                SqlError::new(codes::UNKNOWN_COLLATION, text)
            }
            None => {
                let text = format!(
                    "Unsupported character set (collation {id}): connect with utf8mb4, utf8mb3, latin1, ascii or binary"
                );
                SqlError::new(codes::UNKNOWN_CHARSET, text)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_latin1_byte_survives_a_round_trip() {
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(Latin1.encode(&Latin1.decode(&bytes).unwrap()), bytes);
        assert_eq!(Latin1.decode(b"\x80\x9f\xe9").unwrap(), "€Ÿé");
    }

    #[test]
    fn missing_characters_become_question_marks() {
        assert_eq!(*Latin1.encode("aé€ő😀\u{80}"), *b"a\xe9\x80???");
        assert_eq!(*Ascii.encode("aé😀"), *b"a??");
        assert_eq!(Utf8mb3.encode("aé€😀"), "aé€?".as_bytes());
    }

    #[test]
    fn defaults_are_found_by_name_and_number() {
        for default in [Utf8mb4, Utf8mb3, Latin1, Ascii, Binary].map(Encoding::from) {
            assert_eq!(Encoding::from_id(default.id), Ok(default));
            assert_eq!(Encoding::from_name(default.name), Ok(default));
        }
    }
}
