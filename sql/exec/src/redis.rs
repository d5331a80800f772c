//! Decodes Redis keys into rows. It holds one reply of head rows, and one reply of pages for each level of a tree.

use twofold_cluster_client::request::Results;
use twofold_expr::{
    budget::Kept,
    error::{SqlError, codes},
    value::Datum,
};
use twofold_proto::{
    catalog::schema::Schema,
    error::Error,
    limits::VALUE_BYTES_MAX,
    operation::{Columns, Operation, OperationKind, result::ResultRef},
    row::value::ValueRef,
    wire::Reader,
};
use twofold_redis::{
    layout::put_page_key,
    tree::{buffer::with_buffer, page},
    value::{
        KeyType,
        head::{CHUNK_BYTES, KeyHead, split_hashed, split_scored},
    },
};
use twofold_sql_bind::{
    redis::{Decoding, Field, WITH_EXPIRY},
    row_expiry,
};
use twofold_sql_plan::operators::{Node, Plan, Scan};

use super::first_unlocked::key_of;
use super::{Env, Flow, Opened, Output, Sink, isolation::ReadMode, read::needs_fewer_rows};

/// The `kind` and `value` columns of a head row, and the `data` column of a page row.
const HEAD_COLUMNS: &[u16] = &[1, 2];
const PAGE_COLUMNS: &[u16] = &[3];
/// Rows of the first request. Later requests are sized to return about [`REPLY_BYTES`].
const FIRST_ROWS: usize = 8;
const ROWS_MAX: usize = 512;
const REPLY_BYTES: usize = 512 << 10;
/// A higher tree is damaged. This bounds the recursion.
const HEIGHT_MAX: u8 = 32;

pub(super) fn open<'e>(plan: &'e Plan, keys: Opened<'e>, decoding: &'e Decoding) -> Opened<'e> {
    if decoding.fields.is_empty() && !decoding.relation.has_elements() {
        return keys;
    }
    if decoding.relation == WITH_EXPIRY {
        return with_expiry(plan, keys, decoding);
    }
    Opened::new(async move |env, sink| {
        let scan = scan_below(plan);
        let mut decoder = Decoder {
            decoding,
            heads: Fetcher { scan, table: &scan.table.schema, columns: HEAD_COLUMNS, rows: FIRST_ROWS },
            pages: Fetcher { scan, table: &decoding.pages, columns: PAGE_COLUMNS, rows: FIRST_ROWS },
            output: Output::new(plan.columns.len()),
            sink,
        };
        keys.each(env, async |env, batch| decoder.keys(batch.values(), env).await).await
    })
}

/// Appends its expiry time to each row. That takes another read, because a scan does not return it.
fn with_expiry<'e>(plan: &'e Plan, rows: Opened<'e>, decoding: &'e Decoding) -> Opened<'e> {
    Opened::new(async move |env, sink| {
        let scan = scan_below(plan);
        let key_columns = &scan.table.schema.primary_key;
        let mut fetcher =
            Fetcher { scan, table: &scan.table.schema, columns: &key_columns[..1], rows: FIRST_ROWS };
        let mut output = Output::new(plan.columns.len());
        rows.each(env, async |env, mut batch| {
            let mut keys = Vec::with_capacity(batch.len());
            for at in 0..batch.len() {
                let row = &*batch.row_mut(at);
                let key: Vec<Datum> = decoding
                    .key
                    .iter()
                    .map(|part| part.evaluate(row, &env.context))
                    .collect::<Result<_, _>>()?;
                let place =
                    |column: &u16| key_columns.iter().position(|own| own == column).unwrap_or_default();
                keys.push(key_of(&scan.table, |column| &key[place(column)])?);
            }
            let mut at = 0;
            while at < keys.len() {
                let (results, _memory) = fetcher.some(keys[at..].iter().cloned(), env).await?;
                for result in results.iter() {
                    let (expiry, values) = parse(result?)?;
                    let row = batch.row_mut(at).iter_mut().map(std::mem::take);
                    // Without a snapshot, the row can have expired since the scan.
                    if !values.is_empty() && output.push(row.chain([row_expiry::to_value(expiry)])) {
                        output.flush(env, sink).await?;
                    }
                    at += 1;
                }
            }
            output.flush(env, sink).await
        })
        .await
    })
}

fn scan_below(plan: &Plan) -> &Scan {
    if let Node::Scan(scan) = &plan.node { scan } else { scan_below(plan.inputs()[0]) }
}

/// Reads rows of one table by key, with the snapshot or the locks of the scan that found the Redis keys.
struct Fetcher<'e> {
    scan: &'e Scan,
    table: &'e Schema,
    columns: &'e [u16],
    /// The size of the next request.
    rows: usize,
}

impl Fetcher<'_> {
    /// Reads a non-empty prefix of the keys. Also returns the reservation of the reply's memory.
    async fn some(
        &mut self,
        keys: impl Iterator<Item = Vec<u8>>,
        env: &mut Env<'_>,
    ) -> Result<(Results, Kept), SqlError> {
        let is_consistent = env.is_consistent() && !env.locks_rows(self.scan);
        let snapshot = if is_consistent { Some(env.snapshot().await?) } else { None };
        let mode = ReadMode { snapshot, ..env.latest(self.scan) };
        let mut reads = Vec::new();
        for key in keys.take(self.rows) {
            let mut read = Operation::new(OperationKind::Read, self.table, key).map_err(Error::from)?;
            (read.before, read.version) = (Columns::List(self.columns.to_vec()), true);
            reads.push(read);
        }
        loop {
            env.pause().await?;
            let in_transaction = env.in_transaction();
            match self.read(reads.clone(), &mode, env).await {
                Err(error) if reads.len() > 1 && needs_fewer_rows(&error, in_transaction, env) => {
                    reads.truncate(reads.len().div_ceil(4));
                }
                Err(error) => return Err(error),
                Ok(results) => {
                    self.rows = (reads.len() * REPLY_BYTES / (results.bytes() + 1)).clamp(1, ROWS_MAX);
                    let mut memory = env.context.keep();
                    memory.more(results.bytes())?;
                    return Ok((results, memory));
                }
            }
        }
    }

    async fn read(
        &self,
        mut reads: Vec<Operation>,
        mode: &ReadMode,
        env: &mut Env<'_>,
    ) -> Result<Results, SqlError> {
        let results = match &mode.snapshot {
            Some(snapshot) => env.read_snapshot(&**snapshot, self.table, reads).await?,
            None => env.look_up(self.table, &mut reads, mode, |_| true).await?,
        };
        let failure = results.iter().find_map(Result::err).map(SqlError::from);
        failure.map_or(Ok(results), Err)
    }
}

/// The expiry time and the values in the result of a read. A missing row has no values.
fn parse(result: &[u8]) -> Result<(u64, Vec<ValueRef<'_>>), Error> {
    let result = ResultRef::parse(&mut Reader::new(result, "row"))?;
    Ok((result.head.expiry.0, result.before.iter().flat_map(|row| row.values()).collect::<Result<_, _>>()?))
}

/// SQL can write anything to the tables, so no stored byte is trusted.
fn damaged(key: &[u8]) -> SqlError {
    let key = key[..key.len().min(64)].escape_ascii();
    SqlError::new(
        codes::INTERNAL,
        format!("the rows of Redis key '{key}' are damaged; delete or replace the key"),
    )
}

/// The key that is being decoded.
struct Key<'k> {
    name: &'k [u8],
    head: KeyHead<'k>,
    expiry: u64,
    /// The rows that it has produced.
    rows: u64,
}

impl Key<'_> {
    fn page_key(&self, number: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_page_key(self.name, self.head.generation, number, &mut bytes);
        bytes
    }
}

#[derive(Default)]
struct Element<'p> {
    member: &'p [u8],
    score: f64,
    value: Datum,
}

struct Decoder<'e, 's> {
    decoding: &'e Decoding,
    heads: Fetcher<'e>,
    pages: Fetcher<'e>,
    output: Output,
    sink: &'s mut dyn Sink<'e>,
}

impl<'e> Decoder<'e, '_> {
    fn wants_value(&self) -> bool {
        self.decoding.fields.iter().any(|(_, field)| *field == Field::Value)
    }

    /// Reads the head rows again, because a scan does not return expiry times.
    async fn keys(&mut self, keys: &[Datum], env: &mut Env<'e>) -> Flow {
        let mut names = keys.iter().map(|key| key.as_bytes().unwrap_or_default());
        while names.len() > 0 {
            let (results, _memory) = self.heads.some(names.clone().map(<[u8]>::to_vec), env).await?;
            for (result, name) in results.iter().zip(&mut names) {
                let (expiry, values) = parse(result?)?;
                // Without a snapshot, the key can have expired since the scan.
                let [ValueRef::UInt(kind), ValueRef::Binary(value)] = &values[..] else { continue };
                let head = KeyHead::parse(*kind as u8, value).map_err(|_| damaged(name))?;
                self.key(&mut Key { name, head, expiry, rows: 0 }, env).await?;
            }
        }
        self.output.flush(env, self.sink).await
    }

    async fn key(&mut self, key: &mut Key<'_>, env: &mut Env<'e>) -> Flow {
        if self.decoding.relation.has_elements() {
            self.subtree(key, key.head.root, HEIGHT_MAX, env).await?;
            return if key.rows == key.head.len { Ok(()) } else { Err(damaged(key.name).into()) };
        }
        let value = if self.wants_value() { self.string(key, env).await? } else { Datum::Null };
        self.emit(key, Element { value, ..Element::default() }, env).await
    }

    async fn string(&mut self, key: &Key<'_>, env: &mut Env<'e>) -> Result<Datum, SqlError> {
        let len = key.head.len as usize;
        if !key.head.is_indexed {
            return Ok(Datum::Binary(key.head.root.to_vec()));
        }
        if len > VALUE_BYTES_MAX {
            let text = format!(
                "A Redis string of {len} bytes was larger than max_allowed_packet ({VALUE_BYTES_MAX}) - returned as NULL"
            );
            env.context.warn(codes::PACKET_TOO_LARGE, text)?;
            return Ok(Datum::Null);
        }
        let mut memory = env.context.keep();
        memory.allow_for(len);
        memory.more(len)?;
        let (mut bytes, mut numbers) = (vec![0; len], 0..key.head.len.div_ceil(CHUNK_BYTES));
        while !numbers.is_empty() {
            let (results, _memory) =
                self.pages.some(numbers.clone().map(|number| key.page_key(number)), env).await?;
            for (result, number) in results.iter().zip(&mut numbers) {
                if let [ValueRef::Binary(chunk)] = &parse(result?)?.1[..] {
                    let place = bytes[(number * CHUNK_BYTES) as usize..].get_mut(..chunk.len());
                    place.ok_or_else(|| damaged(key.name))?.copy_from_slice(chunk);
                }
            }
        }
        Ok(Datum::Binary(bytes))
    }

    /// Emits the elements under a page, in order. The page must be lower than `ceiling`.
    async fn subtree<'p>(
        &mut self,
        key: &mut Key<'_>,
        page: &'p [u8],
        ceiling: u8,
        env: &mut Env<'e>,
    ) -> Flow {
        let height = page::height(page).ok().filter(|height| *height < ceiling && key.rows <= key.head.len);
        let height = height.ok_or_else(|| damaged(key.name))?;
        if height == 0 {
            for entry in page::entries(page) {
                let element = entry
                    .ok()
                    .and_then(|entry| self.element(&key.head, entry))
                    .ok_or_else(|| damaged(key.name))?;
                self.emit(key, element, env).await?;
            }
            return Ok(());
        }
        let child = |entry: page::Entry<'p>| Ok((entry.child()?.page, entry.buffer()));
        let children: Result<Vec<_>, _> = page::entries(page).map(|entry| entry.and_then(child)).collect();
        let mut rest = &children.map_err(|_| damaged(key.name))?[..];
        while !rest.is_empty() {
            let (results, _memory) =
                self.pages.some(rest.iter().map(|&(number, _)| key.page_key(number)), env).await?;
            for (result, (_, buffer)) in results.iter().zip(rest) {
                let (_, values) = parse(result?)?;
                let [ValueRef::Binary(child)] = &values[..] else { return Err(damaged(key.name).into()) };
                let child = with_buffer(child, buffer).map_err(|_| damaged(key.name))?;
                Box::pin(self.subtree(key, &child, height, env)).await?;
            }
            rest = &rest[results.len()..];
        }
        Ok(())
    }

    fn element<'p>(&self, head: &KeyHead<'_>, entry: page::Entry<'p>) -> Option<Element<'p>> {
        let (score, member) = match head.kind {
            KeyType::SortedSet => split_scored(entry.key).ok().filter(|(score, _)| !score.is_nan())?,
            KeyType::Hash | KeyType::Set if head.is_indexed => (0.0, split_hashed(entry.key).ok()?.1),
            _ => (0.0, entry.key),
        };
        let value = if self.wants_value() { Datum::Binary(entry.value.to_vec()) } else { Datum::Null };
        Some(Element { member, score, value })
    }

    async fn emit(&mut self, key: &mut Key<'_>, mut element: Element<'_>, env: &mut Env<'e>) -> Flow {
        let fields = self.decoding.fields.iter().map(|(_, field)| match field {
            Field::Type => key.head.kind.name().into(),
            Field::Length => Datum::Int(key.head.len as i64),
            Field::Position => Datum::Int(key.rows as i64),
            Field::Member => Datum::Binary(element.member.to_vec()),
            Field::Value => std::mem::take(&mut element.value),
            // SQL has no infinity.
            Field::Score => Datum::Double(element.score.clamp(f64::MIN, f64::MAX)),
            Field::Expiry => row_expiry::to_value(key.expiry),
        });
        let is_full = self.output.push([Datum::Binary(key.name.to_vec())].into_iter().chain(fields));
        key.rows += 1;
        if is_full { self.output.flush(env, self.sink).await } else { Ok(()) }
    }
}
