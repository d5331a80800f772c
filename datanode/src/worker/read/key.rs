//! Reads of one committed row.

use twofold_proto::{
    catalog::schema::Schema,
    error::Error,
    link::links::LinkId,
    message::Kind,
    operation::{
        LockMode, OperationKind, OperationRef,
        evaluate::{CurrentRow, evaluate},
        metadata_lock::Binding,
    },
    time::ClusterTime,
    wire::{Malformed, Reader, Writer},
};
use twofold_redis::operation::is_command;
use twofold_storage::{
    evaluate::{append_columns, append_whole_row},
    fragment::row_tag,
    lock::LockKey,
    place::Place,
};

use super::observers::Observer;
use crate::worker::Worker;

impl Worker {
    pub(in crate::worker) fn on_read(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "ReadReq");
        let request = reader.u32()?;
        let mut operation = OperationRef::parse(&mut reader)?;
        let binding = Binding::take(&mut operation);
        reader.finish()?;
        if operation.kind != OperationKind::Read || operation.lock != LockMode::None {
            return Err(Malformed("ReadReq"));
        }
        if let Err(error) = self.read(client, request, (&operation, binding), body) {
            self.cx.refuse_operation(client, request, &error);
        }
        Ok(())
    }

    pub(in crate::worker) fn read(
        &mut self,
        client: LinkId,
        request: u32,
        (operation, binding): (&OperationRef<'_>, Option<Binding>),
        body: &[u8],
    ) -> Result<(), Error> {
        let partition = operation.hash.partition(self.cx.config.partitions);
        match self.can_read_as_backup(operation, partition) {
            true => self.cx.nearby_reads += 1,
            false => self.cx.check_serving(partition)?,
        }
        self.check_load(client)?;
        let schema = self.cx.schema(operation.table, operation.schema_version)?;
        self.participant.metadata().check_independent(
            self.cx.tables.changes(),
            &schema,
            operation,
            binding,
        )?;
        let tag = row_tag(&schema, &operation.hash, operation.key);
        let key = LockKey { table: operation.table, partition, tag, key: operation.key };
        if let Some((lock, _)) = self.participant.undecided(&self.cx, &self.write_sets, &key) {
            if self.cx.direct.is_active() {
                return Ok(());
            }
            let ticket = self.observers.observe(
                &mut self.cx,
                Observer { client, kind: Kind::ReadReq, snapshot: None, body: body.to_vec(), left: 1 },
            );
            self.participant.observe_lock(lock, ticket);
            return Ok(());
        }
        self.answer_read(
            client,
            (request, body),
            operation,
            Place { table: operation.table, partition, tag },
            &schema,
        );
        Ok(())
    }

    /// Answers a read that need not wait for a transaction, or has it wait for its cold rows.
    #[inline]
    pub(in crate::worker) fn answer_read(
        &mut self,
        client: LinkId,
        (request, body): (u32, &[u8]),
        operation: &OperationRef<'_>,
        place: Place,
        schema: &Schema,
    ) {
        if self.cold.is_cold(&mut self.cx, place, operation.key) {
            self.cx.store.require(place, operation.key);
        } else {
            self.answer_from_memory(client, request, operation, place, schema);
        }
        if let Err(error) = self.cold.finish_read(&mut self.cx, client, (Kind::ReadReq, None, body), |_| true)
        {
            self.cx.refuse_operation(client, request, &error);
        }
    }

    #[inline]
    fn answer_from_memory(
        &mut self,
        client: LinkId,
        request: u32,
        operation: &OperationRef<'_>,
        Place { table, partition, tag }: Place,
        schema: &Schema,
    ) {
        self.cx.counters.reads += 1;
        self.cx.sampler.note(self.cx.now, table, partition, operation.key);
        self.cx.store.forget_dependency();
        if is_command(operation) {
            return self.answer_command(client, request, operation, Place { table, partition, tag });
        }
        let row = self.cx.store.read(table, partition, tag, operation.key);
        if let Some(epoch) = self.cx.store.dependency() {
            self.cx.direct.send_dependency(&mut self.cx.links, client, request, epoch);
        }
        let current = row.map(|row| CurrentRow::stored(schema, self.cx.store.or_fetched(row)));
        let (time, scratch) = (self.cx.time, &mut self.cx.scratch);
        self.cx.direct.answer(&mut self.cx.links, client, Kind::OperationConf, |out| {
            out.put_u32(request);
            append_read(schema, operation, current.as_ref(), time, scratch, out);
        });
    }
}

/// Appends the result of a read of a stored row.
#[inline]
pub(super) fn append_read(
    schema: &Schema,
    operation: &OperationRef<'_>,
    current: Option<&CurrentRow<'_>>,
    time: ClusterTime,
    scratch: &mut Vec<u8>,
    out: &mut Vec<u8>,
) {
    if !current
        .is_some_and(|row| append_whole_row(operation, row, out) || append_columns(operation, row, out))
    {
        // A refusal is in the result.
        let _ = evaluate(schema, operation, current, time, scratch, out);
    }
}
