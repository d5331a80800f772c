//! The answer to one step of a scan.

use twofold_proto::wire::{Malformed, Reader, Writer};

use crate::{
    batch::Batch,
    codec::{put_batch, put_bytes, put_length, put_unsigned, read_batch, read_text, read_unsigned},
    error::{Code, SqlError, codes},
    expression::{Level, WARNINGS_MAX, Warnings},
};

const ROWS: u8 = 0;
const ERROR: u8 = 1;
const LEVELS: [Level; 3] = [Level::Note, Level::Warning, Level::Error];

/// The result of one step.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Reply {
    /// Rows or partial groups, as [`super::tree::Output`] specifies.
    pub rows: Batch,
    /// The warnings of the step's expressions.
    pub warnings: Warnings,
    /// The number of rows of the scanned table that the step read.
    pub examined: u64,
}

impl Reply {
    /// Appends the reply.
    pub fn encode(&self, out: &mut Vec<u8>) {
        Reply::encode_head(self.examined, &self.warnings, out);
        put_batch(&self.rows, out);
    }

    /// Appends everything that precedes the rows.
    pub(super) fn encode_head(examined: u64, warnings: &Warnings, out: &mut Vec<u8>) {
        out.put_u8(ROWS);
        put_unsigned(examined, out);
        put_length(warnings.count.min(u32::MAX as usize), out);
        put_length(warnings.kept.len(), out);
        for (level, warning) in &warnings.kept {
            out.put_u8(*level as u8);
            put_error(warning, out);
        }
    }

    /// Appends the reply of a step that failed.
    pub(crate) fn encode_error(error: &SqlError, out: &mut Vec<u8>) {
        out.put_u8(ERROR);
        put_error(error, out);
    }

    /// Reads a reply.
    ///
    /// # Errors
    /// The error of the step, or 1815 if the bytes are no reply.
    pub fn decode(bytes: &[u8]) -> Result<Reply, SqlError> {
        let mut reader = Reader::new(bytes, "scan reply");
        let reply = read(&mut reader).and_then(|reply| reader.finish().map(|()| reply));
        reply.map_err(|malformed| SqlError::new(codes::INTERNAL, format!("Internal error: {malformed}")))?
    }
}

fn read(reader: &mut Reader<'_>) -> Result<Result<Reply, SqlError>, Malformed> {
    match reader.u8()? {
        ROWS => {}
        ERROR => return read_error(reader).map(Err),
        _ => return Err(Malformed("scan reply: unknown tag")),
    }
    let examined = read_unsigned(reader)?;
    let (count, kept) = (reader.varint()? as usize, reader.varint()? as usize);
    if kept > WARNINGS_MAX.min(count) {
        return Err(Malformed("scan reply: too many warnings"));
    }
    let mut warning = || {
        let level = LEVELS.get(usize::from(reader.u8()?)).ok_or(Malformed("scan reply: warning level"))?;
        Ok((*level, read_error(reader)?))
    };
    let kept = (0..kept).map(|_| warning()).collect::<Result<_, Malformed>>()?;
    Ok(Ok(Reply { rows: read_batch(reader)?, warnings: Warnings { kept, count }, examined }))
}

fn put_error(error: &SqlError, out: &mut Vec<u8>) {
    out.put_u16(error.number());
    put_bytes(error.text.as_bytes(), out);
}

fn read_error(reader: &mut Reader<'_>) -> Result<SqlError, Malformed> {
    let number = reader.u16()?;
    // A newer worker may use a number that this build lacks.
    let code = codes::ALL.iter().copied().find(|code| code.number == number);
    Ok(SqlError::new(code.unwrap_or(Code { number, ..codes::UNKNOWN_ERROR }), read_text(reader)?))
}
