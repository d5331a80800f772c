//! Splits the file of a LOAD DATA into lines and fields, by MySQL's rules, as its parts arrive.

use twofold_expr::error::{SqlError, codes};

use crate::file_charset::{FileCharset, Unit};

/// The FIELDS and LINES clauses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Format {
    /// Ends a field. It is not empty.
    pub field_end: Vec<u8>,
    /// May enclose a field.
    pub quote: Option<u8>,
    /// Escapes the next byte.
    pub escape: Option<u8>,
    /// Precedes the fields of a line. Everything before it is skipped.
    pub line_start: Vec<u8>,
    /// Ends a line. It is not empty.
    pub line_end: Vec<u8>,
    /// The number of lines to skip at the start of the file.
    pub skipped_lines: u64,
}

impl Default for Format {
    fn default() -> Format {
        Format {
            field_end: b"\t".into(),
            quote: None,
            escape: Some(b'\\'),
            line_start: Vec::new(),
            line_end: b"\n".into(),
            skipped_lines: 0,
        }
    }
}

/// The fields of one line.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct Line {
    /// At most as many as were asked for; `None` is NULL.
    pub fields: Vec<Option<Vec<u8>>>,
    /// Whether the line has more data after them.
    pub has_excess: bool,
}

/// Reads a file in parts.
#[derive(Debug)]
pub struct Reader {
    format: Format,
    charset: FileCharset,
    width: usize,
    line_bytes_max: usize,
    buffer: Vec<u8>,
    /// Where the next line begins in `buffer`.
    start: usize,
    /// The bytes that were too few for a line. It is read again when they have doubled, which keeps the work linear.
    insufficient: usize,
    is_complete: bool,
}

/// The input ends before it is known where the line does.
struct Incomplete;

impl Reader {
    /// A reader of lines with `width` fields and at most `line_bytes_max` bytes.
    pub fn new(format: Format, width: usize, line_bytes_max: usize) -> Reader {
        Reader {
            format,
            charset: FileCharset::default(),
            width,
            line_bytes_max,
            buffer: Vec::new(),
            start: 0,
            insufficient: 0,
            is_complete: false,
        }
    }

    /// Keeps the bytes of each character together, even if a later one is also the escape or a terminator.
    #[must_use]
    pub fn with_charset(self, charset: FileCharset) -> Reader {
        Reader { charset, ..self }
    }

    /// Appends a part of the file. An empty part marks its end.
    pub fn push(&mut self, part: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.start));
        self.buffer.extend_from_slice(part);
        self.is_complete = part.is_empty();
    }

    /// The next line; `None` if it needs another part, or at the end of the file.
    ///
    /// # Errors
    /// 1118 for a line that is too long.
    pub fn line(&mut self) -> Result<Option<Line>, SqlError> {
        loop {
            let input = &self.buffer[self.start..];
            let is_overdue = self.is_complete || input.len() > self.line_bytes_max;
            if input.is_empty() || input.len() < 2 * self.insufficient && !is_overdue {
                return Ok(None);
            }
            let mut cursor = Cursor {
                format: &self.format,
                charset: self.charset,
                rest: input,
                is_complete: self.is_complete,
            };
            let read = match self.format.skipped_lines {
                0 => cursor.line(self.width),
                _ => cursor.skip_line().map(|_| None),
            };
            let length = if read.is_ok() { input.len() - cursor.rest.len() } else { input.len() };
            if length > self.line_bytes_max {
                let text = format!(
                    "A line of the file is longer than {} bytes; check LINES TERMINATED BY and ENCLOSED BY",
                    self.line_bytes_max
                );
                return Err(SqlError::new(codes::ROW_TOO_LARGE, text));
            }
            let Ok(line) = read else {
                self.insufficient = length;
                return Ok(None);
            };
            (self.start, self.insufficient) = (self.start + length, 0);
            self.format.skipped_lines = self.format.skipped_lines.saturating_sub(1);
            if line.is_some() {
                return Ok(line);
            }
        }
    }
}

struct Cursor<'c> {
    format: &'c Format,
    charset: FileCharset,
    rest: &'c [u8],
    /// Whether `rest` reaches the end of the file.
    is_complete: bool,
}

impl<'c> Cursor<'c> {
    fn at_end(&self) -> Result<bool, Incomplete> {
        if self.rest.is_empty() && !self.is_complete { Err(Incomplete) } else { Ok(self.rest.is_empty()) }
    }

    fn byte(&mut self) -> Result<Option<u8>, Incomplete> {
        self.at_end().map(|_| self.rest.split_off_first().copied())
    }

    /// Consumes a character of several bytes if one comes next.
    fn wide_character(&mut self) -> Result<Option<&'c [u8]>, Incomplete> {
        if self.rest.first().is_none_or(u8::is_ascii) {
            return Ok(None);
        }
        match self.charset.measure(self.rest) {
            Unit::Character(length @ 2..) => Ok(self.rest.split_off(..length)),
            Unit::Cut if !self.is_complete => Err(Incomplete),
            _ => Ok(None),
        }
    }

    /// Consumes `wanted` if it comes next.
    fn take(&mut self, wanted: &[u8]) -> Result<bool, Incomplete> {
        match self.rest.strip_prefix(wanted) {
            Some(rest) => {
                self.rest = rest;
                Ok(true)
            }
            None if !self.is_complete && wanted.starts_with(self.rest) => Err(Incomplete),
            None => Ok(false),
        }
    }

    /// Returns `None` if the input that it has consumed holds no line.
    fn line(&mut self, width: usize) -> Result<Option<Line>, Incomplete> {
        if !self.take(&self.format.line_start)? {
            self.byte()?;
            return Ok(None);
        }
        let mut line = Line::default();
        while line.fields.len() < width && !self.at_end()? {
            let (field, ends_line) = self.field()?;
            line.fields.push(field);
            if ends_line {
                return Ok(Some(line));
            }
        }
        line.has_excess = self.skip_line()?;
        Ok((!line.fields.is_empty()).then_some(line))
    }

    /// Skips to the next line, without regard to quotes. Returns whether there was data before it.
    fn skip_line(&mut self) -> Result<bool, Incomplete> {
        let mut has_data = false;
        while !self.take(&self.format.line_end)? && !self.at_end()? {
            has_data = true;
            if self.wide_character()?.is_none() && self.byte()? == self.format.escape {
                self.byte()?;
            }
        }
        Ok(has_data)
    }

    /// Consumes the end of a field if it comes next, and returns whether it is also the end of the line.
    fn terminator(&mut self) -> Result<Option<bool>, Incomplete> {
        Ok(match self.at_end()? || self.take(&self.format.line_end)? {
            true => Some(true),
            false => self.take(&self.format.field_end)?.then_some(false),
        })
    }

    /// Reads a field, and returns whether it is the last of its line.
    fn field(&mut self) -> Result<(Option<Vec<u8>>, bool), Incomplete> {
        let Format { quote, escape, .. } = *self.format;
        let is_quoted = self.take(quote.as_slice())? && quote.is_some();
        let (mut value, mut has_null_escape) = (Vec::new(), false);
        let ends_line = loop {
            if !is_quoted && let Some(ends_line) = self.terminator()? {
                break ends_line;
            }
            if let Some(character) = self.wide_character()? {
                value.extend_from_slice(character);
                continue;
            }
            let Some(byte) = self.byte()? else {
                // The quote was not closed, so it is data.
                value.splice(..0, quote);
                break true;
            };
            if Some(byte) == escape && escape != quote {
                // SELECT INTO OUTFILE escapes both bytes of a character whose second is the escape. In any other, that has no effect.
                if self.rest.get(1) != Some(&byte)
                    && let Some(character) = self.wide_character()?
                {
                    value.extend_from_slice(character);
                    continue;
                }
                let escaped = self.byte()?;
                has_null_escape |= escaped == Some(b'N');
                value.push(escaped.map_or(byte, unescaped));
                continue;
            }
            let may_be_doubled = Some(byte) == quote && (is_quoted || escape == quote);
            if may_be_doubled
                && !self.take(&[byte])?
                && is_quoted
                && let Some(ends_line) = self.terminator()?
            {
                break ends_line;
            }
            value.push(byte);
        };
        let is_null =
            has_null_escape && value.len() == 1 || quote.is_some() && !is_quoted && value == b"NULL";
        Ok(((!is_null).then_some(value), ends_line))
    }
}

fn unescaped(byte: u8) -> u8 {
    match byte {
        b'0' => 0,
        b'b' => 8,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'Z' => 26,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(
        format: &Format,
        file: &[u8],
        part_bytes: usize,
        line_bytes_max: usize,
    ) -> Result<Vec<Line>, SqlError> {
        let charset = FileCharset::from_name("gb18030")?;
        let (mut reader, mut lines) =
            (Reader::new(format.clone(), 2, line_bytes_max).with_charset(charset), Vec::new());
        for part in file.chunks(part_bytes).chain([&[][..]]) {
            reader.push(part);
            while let Some(line) = reader.line()? {
                lines.push(line);
            }
        }
        Ok(lines)
    }

    #[test]
    fn a_line_is_bounded() {
        let number = |file: &[u8]| {
            read(&Format::default(), file, 3, 8).map(|lines| lines.len()).map_err(|error| error.number())
        };
        assert_eq!((number(b"1234567\n1234567\n"), number(b"1\n123456789012\n")), (Ok(2), Err(1118)));
    }

    proptest! {
        #[test]
        fn the_parts_of_a_file_do_not_matter(
            file in "[a0,;\"\\\\N\r\n>é表]{0,40}",
            part_bytes in 1..5usize,
            escape in prop::sample::select(vec![None, Some(b'"'), Some(b'\\')]),
            line_start in ">{0,2}",
            skipped_lines in 0..2u64,
        ) {
            let (field_end, line_end) = (b",;".into(), b"\r\n".into());
            let format = Format { field_end, quote: Some(b'"'), escape, line_start: line_start.into(), line_end, skipped_lines };
            prop_assert_eq!(read(&format, file.as_bytes(), part_bytes, 99), read(&format, file.as_bytes(), 99, 99));
        }
    }
}
