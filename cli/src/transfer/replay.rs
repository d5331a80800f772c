//! Keeps records that were read ahead, in bounded memory. The input can be a pipe, so it cannot be read twice.

use std::io::{self, BufRead, BufReader, BufWriter, Lines, Seek, Write};

use tempfile::{SpooledTempFile, spooled_tempfile};

use super::records::{Field, Record};

/// More than this goes to a temporary file.
const MEMORY_BYTES: usize = 8 << 20;

fn failed(error: impl Into<io::Error>) -> String {
    format!("cannot keep the rows that were read ahead in a temporary file: {}", error.into())
}

pub struct Recorder(BufWriter<SpooledTempFile>);

impl Default for Recorder {
    fn default() -> Recorder {
        Recorder(BufWriter::new(spooled_tempfile(MEMORY_BYTES)))
    }
}

impl Recorder {
    pub fn push(&mut self, record: &Record) -> Result<(), String> {
        let fields: Vec<_> = record.fields.iter().map(|field| (&field.text, field.is_quoted)).collect();
        serde_json::to_writer(&mut self.0, &(record.line, record.last_line, fields, record.is_marked))
            .map_err(failed)?;
        self.0.write_all(b"\n").map_err(failed)
    }

    pub fn finish(self) -> Result<Replay, String> {
        let mut file = self.0.into_inner().map_err(failed)?;
        file.rewind().map_err(failed)?;
        Ok(Replay(BufReader::new(file).lines()))
    }
}

pub struct Replay(Lines<BufReader<SpooledTempFile>>);

impl Replay {
    pub fn read(&mut self) -> Result<Option<Record>, String> {
        let Some(text) = self.0.next().transpose().map_err(failed)? else { return Ok(None) };
        let (line, last_line, fields, is_marked): (_, _, Vec<_>, _) =
            serde_json::from_str(&text).map_err(failed)?;
        let fields = fields.into_iter().map(|(text, is_quoted)| Field { text, is_quoted }).collect();
        Ok(Some(Record { line, last_line, fields, is_marked }))
    }
}
