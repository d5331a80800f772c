//! Splits UTF-8 text into records, with line numbers and strict quoting.

use std::io::BufRead;

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use twofold_proto::limits::VALUE_BYTES_MAX;

use super::formula::Marks;

/// Bytes of one record. The largest value fits in hexadecimal.
const RECORD_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX + (16 << 20);
/// Fields of one record, which is the most that a spreadsheet has.
const FIELDS_MAX: usize = 16_384;

#[derive(Debug)]
pub struct Field {
    pub text: String,
    pub is_quoted: bool,
}

#[derive(Debug)]
pub struct Record {
    /// The lines on which it starts and ends, from 1.
    pub line: u64,
    pub last_line: u64,
    pub fields: Vec<Field>,
    /// Whether an export has [marked](super::formula) it as having escaped formulas.
    pub is_marked: bool,
}

pub struct Records<R> {
    input: R,
    parser: Reader,
    /// Whether spaces after a delimiter are ignored.
    pub is_padded: bool,
    lines: LineCounter,
    marks: Marks,
    buffer: Vec<u8>,
}

/// Counts LF, CRLF and CR.
struct LineCounter {
    line: u64,
    /// The latest byte.
    last: Option<u8>,
}

impl LineCounter {
    fn pass(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.line += u64::from(byte == b'\r' || byte == b'\n' && self.last != Some(b'\r'));
            self.last = Some(byte);
        }
    }
}

impl<R: BufRead> Records<R> {
    pub fn new(input: R, delimiter: u8) -> Records<R> {
        let (parser, lines) =
            (ReaderBuilder::new().delimiter(delimiter).build(), LineCounter { line: 1, last: None });
        Records { input, parser, is_padded: false, lines, marks: Marks::default(), buffer: vec![0; 16 << 10] }
    }

    /// The next record. Lines without any character are skipped.
    pub fn read(&mut self) -> Result<Option<Record>, String> {
        if self.skip(b"\r\n")?.is_none() {
            return Ok(None);
        }
        let (line, mut fields, mut room) = (self.lines.line, Vec::new(), RECORD_BYTES_MAX);
        while fields.len() < FIELDS_MAX {
            let first = self.skip(if self.is_padded && !fields.is_empty() { b" " } else { b"" })?;
            let start = self.lines.line;
            let (field, last_line) =
                self.field(first == Some(b'"'), room).map_err(|cause| format!("line {start}: {cause}"))?;
            room -= field.text.len();
            fields.push(field);
            if let Some(last_line) = last_line {
                let is_marked = self.marks.pass(&fields, self.lines.last);
                return Ok(Some(Record { line, last_line, fields, is_marked }));
            }
        }
        Err(format!("line {line}: more than {FIELDS_MAX} fields"))
    }

    /// Passes over these bytes, and returns the one that follows.
    fn skip(&mut self, skipped: &[u8]) -> Result<Option<u8>, String> {
        loop {
            match self.input.fill_buf().map_err(|error| error.to_string())?.first().copied() {
                Some(byte) if skipped.contains(&byte) => self.lines.pass(&[byte]),
                other => return Ok(other),
            }
            self.input.consume(1);
        }
    }

    /// The next field, and its last line if it ends the record.
    fn field(&mut self, is_quoted: bool, room: usize) -> Result<(Field, Option<u64>), String> {
        // The parser accepts any quoting, so the quotes and the last byte of the input are checked here.
        let (mut text, mut quotes, mut last) = (Vec::new(), 0, None);
        let last_line = loop {
            let input = self.input.fill_buf().map_err(|error| error.to_string())?;
            let (result, read, written) = self.parser.read_field(input, &mut self.buffer);
            let has_ended = matches!(result, ReadFieldResult::Field { .. } | ReadFieldResult::End);
            let (own, separator) = input[..read].split_at(read.saturating_sub(has_ended.into()));
            quotes += own.iter().filter(|byte| **byte == b'"').count();
            last = own.last().copied().or(last);
            self.lines.pass(own);
            let line = self.lines.line;
            self.lines.pass(separator);
            self.input.consume(read);
            text.extend_from_slice(&self.buffer[..written]);
            if text.len() > room {
                return Err(format!(
                    "the row is longer than {} MiB; a quote may not be closed",
                    RECORD_BYTES_MAX >> 20
                ));
            }
            if has_ended {
                break (result != ReadFieldResult::Field { record_end: false }).then_some(line);
            }
        };
        if is_quoted
            && (last != Some(b'"') || quotes != 2 + 2 * text.iter().filter(|byte| **byte == b'"').count())
        {
            return Err(
                "a quote is not closed, or text follows it; write a quote inside a field as \"\"".into()
            );
        }
        let invalid =
            |_| "invalid bytes for the file's encoding; specify it, for example with --encoding windows-1252";
        Ok((Field { text: String::from_utf8(text).map_err(invalid)?, is_quoted }, last_line))
    }
}
