//! The encoding of routines, calls and outcomes.

use sha2::{Digest as _, Sha256};
use twofold_proto::{
    ids::TableId,
    message::Optimistic,
    operation::{LockMode, OperationKind},
    row::collation::Collation,
    wire::{Malformed, Reader, Writer},
};

use super::{
    Assignments, Call, Digest, Ending, Frame, Instruction, Outcome, Procedure, ROUTINE_BYTES_MAX, Routine,
    RowStatement, Settings, Tally,
};
use crate::{
    codec::{put_bytes, put_datum, put_length, read_bytes, read_datum, read_text},
    program::{
        check::require,
        expr_codec::{
            put_choice, put_expr, put_exprs, put_list, put_option, put_type, read_choice, read_expr,
            read_exprs, read_flag, read_list, read_option, read_type,
        },
    },
};

const KINDS: [OperationKind; 4] =
    [OperationKind::Read, OperationKind::Insert, OperationKind::Update, OperationKind::Delete];
const LOCKS: [LockMode; 3] = [LockMode::None, LockMode::Shared, LockMode::Exclusive];

fn read_position(reader: &mut Reader<'_>) -> Result<usize, Malformed> {
    reader.varint().map(|position| position as usize)
}

fn put_assignments(assignments: &Assignments, out: &mut Vec<u8>) {
    put_list(assignments, out, |(target, value), out| {
        put_length(*target, out);
        put_expr(value, out);
    });
}

fn read_assignments(reader: &mut Reader<'_>) -> Result<Assignments, Malformed> {
    read_list(reader, |reader| Ok((read_position(reader)?, read_expr(reader)?)))
}

fn put_tables(tables: &[TableId], out: &mut Vec<u8>) {
    put_list(tables, out, |table, out| out.put_u32(table.0));
}

fn read_tables(reader: &mut Reader<'_>) -> Result<Vec<TableId>, Malformed> {
    read_list(reader, |reader| reader.u32().map(TableId))
}

impl Routine {
    /// Its encoding.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_list(&self.procedures, &mut bytes, |procedure, out| {
            put_list(&procedure.variables, out, |&(sql_type, collation), out| {
                put_type(sql_type, out);
                // Only the character set matters, and version 24 lacks the other variant.
                put_choice(&Collation::ALL, collation.contracting(), out);
            });
            put_list(&procedure.instructions, out, Instruction::encode);
        });
        bytes
    }

    /// The digest of an encoded routine.
    pub fn digest(bytes: &[u8]) -> Digest {
        Sha256::digest(bytes).into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Routine, Malformed> {
        require(bytes.len() <= ROUTINE_BYTES_MAX, "routine: too large")?;
        let mut reader = Reader::new(bytes, "routine");
        let procedures = read_list(&mut reader, |reader| {
            let variables =
                read_list(reader, |reader| Ok((read_type(reader)?, read_choice(&Collation::ALL, reader)?)))?;
            Ok(Procedure { variables, instructions: read_list(reader, Instruction::decode)? })
        })?;
        reader.finish().map(|()| Routine { procedures })
    }
}

impl Instruction {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Instruction::Exit => out.put_u8(0),
            Instruction::Jump(target) => {
                out.put_u8(1);
                put_length(*target, out);
            }
            Instruction::Unless(condition, target) => {
                out.put_u8(2);
                put_expr(condition, out);
                put_length(*target, out);
            }
            Instruction::Switch(choice, targets) => {
                out.put_u8(3);
                put_expr(choice, out);
                put_list(targets, out, |target, out| put_length(*target, out));
            }
            Instruction::Assign(assignments) => {
                out.put_u8(4);
                put_assignments(assignments, out);
            }
            Instruction::Call { procedure, arguments, outputs } => {
                out.put_u8(5);
                put_length(*procedure, out);
                put_assignments(arguments, out);
                put_assignments(outputs, out);
            }
            Instruction::Row(statement) => {
                out.put_u8(6);
                put_choice(&KINDS, statement.kind, out);
                put_choice(&LOCKS, statement.lock, out);
                out.put_u32(statement.table.0);
                out.put_u32(statement.schema_version);
                put_exprs(&statement.key, out);
                put_list(&statement.columns, out, |column, out| out.put_u16(*column));
                put_exprs(&statement.filter, out);
                put_assignments(&statement.assignments, out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Instruction, Malformed> {
        Ok(match reader.u8()? {
            0 => Instruction::Exit,
            1 => Instruction::Jump(read_position(reader)?),
            2 => Instruction::Unless(read_expr(reader)?, read_position(reader)?),
            3 => Instruction::Switch(read_expr(reader)?, read_list(reader, read_position)?),
            4 => Instruction::Assign(read_assignments(reader)?),
            5 => Instruction::Call {
                procedure: read_position(reader)?,
                arguments: read_assignments(reader)?,
                outputs: read_assignments(reader)?,
            },
            6 => Instruction::Row(Box::new(RowStatement {
                kind: read_choice(&KINDS, reader)?,
                lock: read_choice(&LOCKS, reader)?,
                table: TableId(reader.u32()?),
                schema_version: reader.u32()?,
                key: read_exprs(reader)?,
                columns: read_list(reader, |reader| reader.u16())?,
                filter: read_exprs(reader)?,
                assignments: read_assignments(reader)?,
            })),
            _ => return Err(Malformed("routine: unknown instruction")),
        })
    }
}

impl Frame {
    fn encode(&self, out: &mut Vec<u8>) {
        put_length(self.procedure, out);
        put_length(self.position, out);
        put_list(&self.values, out, put_datum);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Frame, Malformed> {
        let (procedure, position) = (read_position(reader)?, read_position(reader)?);
        Ok(Frame { procedure, position, values: read_list(reader, read_datum)? })
    }
}

impl Call {
    /// Its encoding.
    pub fn to_bytes(&self) -> Vec<u8> {
        let (mut out, settings) = (self.digest.to_vec(), self.settings);
        put_bytes(&self.routine, &mut out);
        self.frame.encode(&mut out);
        out.put_u64(settings.now as u64);
        out.put_u64(settings.zone_offset as u64);
        out.put(&[settings.is_time_fixed, settings.counts_found_rows, settings.reads_snapshot].map(u8::from));
        put_option(settings.snapshot, &mut out, |snapshot, out| snapshot.encode(out));
        put_tables(&self.held, &mut out);
        out
    }

    /// Reads one.
    pub fn decode(bytes: &[u8]) -> Result<Call, Malformed> {
        require(bytes.len() <= 2 * ROUTINE_BYTES_MAX, "routine call: too large")?;
        let reader = &mut Reader::new(bytes, "routine call");
        let call = Call {
            digest: reader.array()?,
            routine: read_bytes(reader)?.to_vec(),
            frame: Frame::decode(reader)?,
            settings: Settings {
                now: reader.u64()? as i64,
                zone_offset: reader.u64()? as i64,
                is_time_fixed: read_flag(reader)?,
                counts_found_rows: read_flag(reader)?,
                reads_snapshot: read_flag(reader)?,
                snapshot: read_option(reader, |reader| {
                    Ok(Optimistic::split(&reader.array::<{ Optimistic::BYTES }>()?)?.0)
                })?,
            },
            held: read_tables(reader)?,
        };
        require(reader.is_empty(), "routine call: trailing bytes").map(|()| call)
    }
}

impl Outcome {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match &self.ending {
            Ending::Exit => out.put_u8(0),
            Ending::NoRow => out.put_u8(1),
            Ending::LockTimeout(text) => {
                out.put_u8(2);
                put_bytes(text.as_bytes(), out);
            }
            Ending::UnknownRoutine => out.put_u8(3),
        }
        put_list(&self.frames, out, Frame::encode);
        put_tables(&self.held, out);
        let Tally { selects, inserts, updates, deletes, calls, rows_updated, rows_deleted, bytes_written } =
            self.tally;
        for count in [selects, inserts, updates, deletes, calls, rows_updated, rows_deleted, bytes_written] {
            out.put_varint(count);
        }
        put_option(self.row_count, out, |count, out| out.put_u8(count.into()));
    }

    /// Reads one.
    pub fn decode(bytes: &[u8]) -> Result<Outcome, Malformed> {
        let reader = &mut Reader::new(bytes, "routine outcome");
        let outcome = Outcome {
            ending: match reader.u8()? {
                0 => Ending::Exit,
                1 => Ending::NoRow,
                2 => Ending::LockTimeout(read_text(reader)?.to_owned()),
                3 => Ending::UnknownRoutine,
                _ => return Err(Malformed("routine outcome: unknown ending")),
            },
            frames: read_list(reader, Frame::decode)?,
            held: read_tables(reader)?,
            tally: Tally {
                selects: reader.varint()?,
                inserts: reader.varint()?,
                updates: reader.varint()?,
                deletes: reader.varint()?,
                calls: reader.varint()?,
                rows_updated: reader.varint()?,
                rows_deleted: reader.varint()?,
                bytes_written: reader.varint()?,
            },
            row_count: read_option(reader, read_flag)?,
        };
        require(reader.is_empty(), "routine outcome: trailing bytes").map(|()| outcome)
    }
}
