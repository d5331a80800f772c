//! The encoding of programs: the fields of each structure in order, with lists preceded by their length.
//! The client's time can follow.

use twofold_proto::{
    ids::{IndexId, TableId},
    row::collation::Collation,
    search::Search,
    time::ClusterTime,
    wire::{Malformed, Reader, Writer},
};

use super::{
    JoinKind, PROGRAM_BYTES_MAX,
    expr_codec::*,
    tree::{Inner, Join, KeyFilter, Output, Program},
};
use crate::{
    aggregate::AggregateKind,
    bloom::BloomFilter,
    codec::{put_batch, put_bytes, put_length, read_batch, read_bytes, read_text, read_unsigned},
    expression::tree::Expr,
    group::aggregate::{Aggregate, Concat, Grouping},
    key::Fold,
    sort::SortKey,
    types::SqlType,
};

const JOIN_KINDS: [JoinKind; 4] = [JoinKind::Inner, JoinKind::Left, JoinKind::Semi, JoinKind::Anti];

impl Program {
    /// Appends the program. Workers refuse it if it fails [`Program::check`] or exceeds [`PROGRAM_BYTES_MAX`].
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_columns(&self.columns, out);
        put_exprs(&self.filter, out);
        put_list(&self.key_filters, out, |KeyFilter { values, filter }, out| {
            put_exprs(values, out);
            filter.encode(out);
        });
        put_list(&self.joins, out, put_join);
        put_output(&self.output, out);
        out.put_u8(self.strict.into());
    }

    /// Like [`Program::encode`], for a scan that also omits the rows that have expired by `now`. A worker's own time
    /// advances only with each epoch.
    pub fn encode_with_time(&self, now: ClusterTime, out: &mut Vec<u8>) {
        self.encode(out);
        out.put_u64(now.0);
    }

    /// Like [`Program::encode`], for a scan of a search index.
    pub fn encode_with_search(&self, search: &Search, out: &mut Vec<u8>) {
        self.encode_with_time(ClusterTime::default(), out);
        search.encode(out);
    }

    /// Reads and checks a program from an untrusted source.
    ///
    /// # Errors
    /// If the bytes are no program, or it fails [`Program::check`].
    pub fn decode(bytes: &[u8]) -> Result<Program, Malformed> {
        match Program::decode_whole(bytes)? {
            (program, None, None) => Ok(program),
            _ => Err(Malformed("program: unexpected time or search")),
        }
    }

    /// Like [`Program::decode`], but also reads what [`Program::encode_with_time`] and [`Program::encode_with_search`] write.
    pub fn decode_whole(bytes: &[u8]) -> Result<(Program, Option<ClusterTime>, Option<Search>), Malformed> {
        if bytes.len() > PROGRAM_BYTES_MAX {
            return Err(Malformed("program: too long"));
        }
        let reader = &mut Reader::new(bytes, "program");
        let program = Program {
            columns: read_columns(reader)?,
            filter: read_exprs(reader)?,
            key_filters: read_list(reader, |reader| {
                Ok(KeyFilter { values: read_exprs(reader)?, filter: BloomFilter::decode(reader)? })
            })?,
            joins: read_list(reader, read_join)?,
            output: read_output(reader)?,
            strict: read_flag(reader)?,
        };
        let now = if reader.is_empty() { None } else { Some(ClusterTime(reader.u64()?)) };
        let search = if reader.is_empty() { None } else { Some(Search::parse(reader)?) };
        reader.finish()?;
        program.check().map(|()| (program, now, search))
    }
}

fn put_columns(columns: &[(u16, SqlType)], out: &mut Vec<u8>) {
    put_list(columns, out, |&(column, sql_type), out| {
        out.put_u16(column);
        put_type(sql_type, out);
    });
}

fn read_columns(reader: &mut Reader<'_>) -> Result<Vec<(u16, SqlType)>, Malformed> {
    read_list(reader, |reader| Ok((reader.u16()?, read_type(reader)?)))
}

fn put_join(join: &Join, out: &mut Vec<u8>) {
    put_choice(&JOIN_KINDS, join.kind, out);
    put_exprs(&join.keys, out);
    match &join.inner {
        Inner::Rows { rows, keys } => {
            out.put_u8(0);
            put_batch(rows, out);
            put_exprs(keys, out);
        }
        Inner::Table { table, schema_version, index, columns } => {
            out.put_u8(1);
            out.put_u32(table.0);
            out.put_u32(*schema_version);
            put_option(*index, out, |index, out| out.put_u32(index.0));
            put_columns(columns, out);
        }
    }
    put_exprs(&join.on, out);
    put_exprs(&join.filter, out);
}

fn read_join(reader: &mut Reader<'_>) -> Result<Join, Malformed> {
    let (kind, keys) = (read_choice(&JOIN_KINDS, reader)?, read_exprs(reader)?);
    let inner = match reader.u8()? {
        0 => Inner::Rows { rows: read_batch(reader)?, keys: read_exprs(reader)? },
        1 => Inner::Table {
            table: TableId(reader.u32()?),
            schema_version: reader.u32()?,
            index: read_option(reader, |reader| reader.u32().map(IndexId))?,
            columns: read_columns(reader)?,
        },
        _ => return Err(Malformed("program: unknown join")),
    };
    Ok(Join { kind, keys, inner, on: read_exprs(reader)?, filter: read_exprs(reader)? })
}

fn put_output(output: &Output, out: &mut Vec<u8>) {
    match output {
        Output::Rows(values) => {
            out.put_u8(0);
            put_exprs(values, out);
        }
        Output::Top { values, order, count } => {
            out.put_u8(1);
            put_exprs(values, out);
            put_list(order, out, |key, out| {
                put_length(key.column, out);
                out.put_u8(key.descending.into());
            });
            out.put_varint(*count);
        }
        Output::Groups(Grouping { keys, aggregates }) => {
            out.put_u8(2);
            put_list(keys, out, put_key);
            put_list(aggregates, out, put_aggregate);
        }
    }
}

fn read_output(reader: &mut Reader<'_>) -> Result<Output, Malformed> {
    Ok(match reader.u8()? {
        0 => Output::Rows(read_exprs(reader)?),
        1 => Output::Top {
            values: read_exprs(reader)?,
            order: read_list(reader, |reader| {
                Ok(SortKey { column: reader.varint()? as usize, descending: read_flag(reader)? })
            })?,
            count: reader.varint()?,
        },
        2 => Output::Groups(Grouping {
            keys: read_list(reader, read_key)?,
            aggregates: read_list(reader, read_aggregate)?,
        }),
        _ => return Err(Malformed("program: unknown output")),
    })
}

fn put_key((key, fold): &(Expr, Fold), out: &mut Vec<u8>) {
    put_marked(key, if let Fold::Text(collation) = fold { *collation } else { Collation::Binary }, out);
    match fold {
        Fold::None => out.put_u8(0),
        Fold::Json => out.put_u8(1),
        Fold::Text(collation) => {
            out.put_u8(2);
            put_collation(*collation, out);
        }
    }
}

fn read_key(reader: &mut Reader<'_>) -> Result<(Expr, Fold), Malformed> {
    let mut key = read_expr(reader)?;
    let fold = match reader.u8()? {
        0 => Fold::None,
        1 => Fold::Json,
        2 => Fold::Text(read_collation(Some(&mut key), reader)?),
        _ => return Err(Malformed("program: unknown folding")),
    };
    Ok((key, fold))
}

fn put_aggregate(aggregate: &Aggregate, out: &mut Vec<u8>) {
    put_bytes(aggregate.kind.name().as_bytes(), out);
    put_option(aggregate.argument.as_ref(), out, |argument, out| {
        put_marked(argument, aggregate.collation, out)
    });
    out.put_u8(aggregate.distinct.into());
    put_collation(aggregate.collation, out);
    put_option(aggregate.concat.as_deref(), out, |concat, out| {
        put_list(&concat.order, out, |(key, descending), out| {
            put_expr(key, out);
            out.put_u8((*descending).into());
        });
        put_bytes(&concat.separator, out);
        put_length(concat.max_bytes, out);
        put_exprs(&concat.parts, out);
    });
}

fn read_aggregate(reader: &mut Reader<'_>) -> Result<Aggregate, Malformed> {
    let concat = |reader: &mut Reader<'_>| {
        Ok(Box::new(Concat {
            order: read_list(reader, |reader| Ok((read_expr(reader)?, read_flag(reader)?)))?,
            separator: read_bytes(reader)?.to_vec(),
            max_bytes: read_unsigned(reader)? as usize,
            parts: read_exprs(reader)?,
        }))
    };
    let kind = AggregateKind::from_name(read_text(reader)?).ok_or(Malformed("program: unknown aggregate"))?;
    let (mut argument, distinct) = (read_option(reader, read_expr)?, read_flag(reader)?);
    let collation = read_collation(argument.as_mut(), reader)?;
    Ok(Aggregate { kind, argument, distinct, collation, concat: read_option(reader, concat)? })
}
