//! The type codes of the MySQL protocol.

/// Types of columns and placeholders on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Kind {
    /// Integers of one byte.
    Tiny = 1,
    /// Of two.
    Short = 2,
    /// Of four.
    Long = 3,
    /// Floats of four bytes.
    Float = 4,
    /// Of eight.
    Double = 5,
    /// NULL.
    Null = 6,
    /// Points in time.
    Timestamp = 7,
    /// Integers of eight bytes.
    LongLong = 8,
    /// Of three; four on the wire.
    Int24 = 9,
    /// Days.
    Date = 10,
    /// Spans and times of day.
    Time = 11,
    /// Days with the time of day.
    DateTime = 12,
    /// Years; two bytes on the wire.
    Year = 13,
    /// BIT, as big-endian bytes.
    Bit = 16,
    /// JSON, as text.
    Json = 245,
    /// Decimals, as text.
    NewDecimal = 246,
    /// Long text and binary.
    Blob = 252,
    /// Text and binary.
    VarString = 253,
    /// Text and binary of a fixed length.
    String = 254,
}

impl Kind {
    /// Reads one; the kinds of text and binary are many.
    pub fn from_wire(byte: u8) -> Option<Kind> {
        use Kind::*;
        let all = [
            Tiny, Short, Long, Float, Double, Null, Timestamp, LongLong, Int24, Date, Time, DateTime, Year,
            NewDecimal, VarString, String,
        ];
        match byte {
            0 => Some(NewDecimal),
            15 | 16 | 245 | 247 | 248 | 255 => Some(VarString),
            249..=252 => Some(Blob),
            _ => all.into_iter().find(|kind| *kind as u8 == byte),
        }
    }
}
