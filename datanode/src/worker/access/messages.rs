//! The messages that a restricted client may send, and the replies to those that are refused.

use twofold_proto::{
    access::is_coordinated_by,
    error::Error,
    ids::{Epoch, TransactionId},
    link::links::LinkId,
    message::{
        BEGIN, COMMIT, IndependentWrite, Kind, Optimistic, QueryRef, QueryReq, ROLLBACK, RangeReq,
        SERIALIZABLE, ScanReq, SealReq, SnapshotReq, Status, StatusConf, StatusReq, TransactionReq, UNDO,
        control, control_with_tail,
    },
    operation::OperationRef,
    view::View,
    wire::{Malformed, Reader},
};

use super::{Awaited, Session};
use crate::worker::{Worker, context::Context, coordinator::CoordinatorState, dispatch::parse_locking};

/// How far a transaction's timestamp may be from cluster time, in microseconds.
const TIMESTAMP_SKEW_MAX: u64 = 60_000_000;

/// What the worker does with a message.
#[derive(Debug)]
pub(super) enum Verdict {
    Pass,
    /// It handles this body instead.
    Replace(Vec<u8>),
    Ignore,
    /// It checks the message again later. The check has changed nothing.
    Wait(Awaited),
    /// It replies with an error, which may concern one operation of a statement.
    Refuse(Error, Option<u16>),
}

impl From<Error> for Verdict {
    fn from(error: Error) -> Verdict {
        Verdict::Refuse(error, None)
    }
}

fn after(cx: &Context, awaited: Awaited, verdict: Verdict) -> Verdict {
    if awaited.has_arrived(cx) { verdict } else { Verdict::Wait(awaited) }
}

/// A snapshot would end its epoch, so it waits until a node has done that.
fn end_of(epoch: Epoch) -> Awaited {
    Awaited::Epoch(Epoch(epoch.0.saturating_add(1)))
}

/// The replacement of a timestamp that is out of bounds. A client with a wrong clock must still work.
fn corrected(cx: &Context, timestamp: u64) -> Option<u64> {
    let now = cx.time.0.saturating_mul(1000);
    let bounded =
        timestamp.clamp(now.saturating_sub(TIMESTAMP_SKEW_MAX), now.saturating_add(TIMESTAMP_SKEW_MAX));
    (bounded != timestamp).then_some(bounded)
}

fn replace(head: impl FnOnce(&mut Vec<u8>), operations: &[u8]) -> Verdict {
    let mut body = Vec::new();
    head(&mut body);
    body.extend_from_slice(operations);
    Verdict::Replace(body)
}

/// The message within a `SnapshotReq`, and its snapshot if that is optimistic.
fn parse_snapshot(body: &[u8]) -> Result<(Option<Optimistic>, Kind, &[u8]), Malformed> {
    let SnapshotReq { pin, kind, body, .. } = SnapshotReq::parse(body)?;
    match pin {
        Optimistic::PIN => Optimistic::split(body).map(|(snapshot, body)| (Some(snapshot), kind, body)),
        _ => Ok((None, kind, body)),
    }
}

impl Session {
    /// Checks a message of a frame with this epoch. An error ends the session.
    pub(super) fn check(
        &mut self,
        cx: &Context,
        coordinator: &CoordinatorState,
        epoch: Epoch,
        kind: Kind,
        body: &[u8],
    ) -> Result<Verdict, Malformed> {
        let grant = &self.permissions.grant;
        Ok(match kind {
            Kind::WriteReq => self.check_write(cx, epoch, body)?,
            Kind::TransactionReq => self.check_statement(cx, coordinator, epoch, body)?,
            Kind::ViewOrd => after(cx, Awaited::View(View::parse(body)?.number), Verdict::Ignore),
            Kind::DurableReq | Kind::SafeReq => {
                after(cx, Awaited::Epoch(Epoch(Reader::new(body, "DurableReq").u64()?)), Verdict::Pass)
            }
            Kind::SealReq => after(cx, end_of(control::<SealReq>(body)?.epoch), Verdict::Pass),
            Kind::SnapshotReq => match parse_snapshot(body)? {
                (Some(snapshot), kind, body) => {
                    after(cx, end_of(snapshot.epoch), self.check_read(cx, kind, body)?)
                }
                (None, kind, body) => self.check_read(cx, kind, body)?,
            },
            Kind::StatusReq => match grant.owns(control::<StatusReq>(body)?.transaction.session) {
                true => Verdict::Pass,
                false => grant.foreign_session().into(),
            },
            // These concern only the link's own session.
            Kind::MarkOrd
            | Kind::CancelOrd
            | Kind::SessionEndOrd
            | Kind::PinReq
            | Kind::UnpinOrd
            | Kind::ClientCatalogOrd => Verdict::Pass,
            Kind::LockingReq => grant.denial("use the lock options of SQL, restore or replication").into(),
            Kind::StreamReq => grant.denial("read the change stream").into(),
            _ => self.check_read(cx, kind, body)?,
        })
    }

    fn check_read(&mut self, cx: &Context, kind: Kind, body: &[u8]) -> Result<Verdict, Malformed> {
        let checked = match kind {
            Kind::ReadReq => {
                let mut reader = Reader::new(body, "ReadReq");
                reader.u32()?;
                self.permissions.check_operation(cx, self.id, &OperationRef::parse(&mut reader)?, false)
            }
            Kind::ScanReq => {
                let ScanReq { table, schema_version, program, .. } = ScanReq::parse(body)?;
                self.permissions.check_scan(cx, table, schema_version, program)
            }
            Kind::RangeReq => {
                let RangeReq { table, schema_version, program, .. } = RangeReq::parse(body)?;
                self.permissions.check_scan(cx, table, schema_version, program)
            }
            Kind::QueryReq => Err(self.permissions.grant.denial("run query scans").into()),
            _ => return Err(Malformed("message from a restricted client")),
        };
        Ok(checked.err().unwrap_or(Verdict::Pass))
    }

    fn check_write(&mut self, cx: &Context, epoch: Epoch, body: &[u8]) -> Result<Verdict, Malformed> {
        let mut reader = Reader::new(body, "WriteReq");
        let (head, bytes) = (IndependentWrite::parse(&mut reader)?, reader.rest());
        if let Err(verdict) =
            self.permissions.check_operation(cx, self.id, &OperationRef::parse(&mut reader)?, false)
        {
            return Ok(verdict);
        }
        if epoch > cx.epoch {
            return Ok(Verdict::Wait(Awaited::Epoch(epoch)));
        }
        self.begin(cx, head.number)?;
        Ok(corrected(cx, head.timestamp).map_or(Verdict::Pass, |timestamp| {
            replace(|out| IndependentWrite { timestamp, ..head }.encode(out), bytes)
        }))
    }

    fn check_statement(
        &mut self,
        cx: &Context,
        coordinator: &CoordinatorState,
        epoch: Epoch,
        body: &[u8],
    ) -> Result<Verdict, Malformed> {
        let mut reader = Reader::new(body, "TransactionReq");
        let (head, bytes) = (TransactionReq::parse(&mut reader)?, reader.rest());
        if head.has(!(BEGIN | COMMIT | ROLLBACK | SERIALIZABLE | UNDO)) {
            return Ok(self.permissions.grant.denial("use internal transaction flags").into());
        }
        let locks_reads = head.has(SERIALIZABLE)
            || coordinator.is_serializable(TransactionId { session: self.id, number: head.number });
        for index in 0..head.operations {
            match self.permissions.check_operation(
                cx,
                self.id,
                &OperationRef::parse(&mut reader)?,
                locks_reads,
            ) {
                Ok(()) => {}
                Err(Verdict::Refuse(error, _)) => return Ok(Verdict::Refuse(error, Some(index))),
                Err(verdict) => return Ok(verdict),
            }
        }
        if head.has(COMMIT) && epoch > cx.epoch {
            return Ok(Verdict::Wait(Awaited::Epoch(epoch)));
        }
        if head.has(BEGIN) {
            self.begin(cx, head.number)?;
        }
        Ok(corrected(cx, head.timestamp).map_or(Verdict::Pass, |timestamp| {
            replace(|out| TransactionReq { timestamp, ..head }.encode(out), bytes)
        }))
    }

    /// The commit protocol relies on unique transaction IDs.
    fn begin(&mut self, cx: &Context, number: u64) -> Result<(), Malformed> {
        if number <= self.last_number || !is_coordinated_by(number, cx.own) {
            return Err(Malformed("transaction number"));
        }
        self.last_number = number;
        Ok(())
    }
}

impl Worker {
    /// Sends the kind of refusal that a request expects.
    pub(super) fn refuse_restricted(
        &mut self,
        client: LinkId,
        (kind, body): (Kind, &[u8]),
        operation: Option<u16>,
        error: Error,
    ) -> Result<(), Malformed> {
        let (kind, body) = match kind {
            Kind::LockingReq => parse_locking(body).map(|(_, kind, body)| (kind, body))?,
            Kind::SnapshotReq => parse_snapshot(body).map(|(_, kind, body)| (kind, body))?,
            _ => (kind, body),
        };
        let mut reader = Reader::new(body, "request");
        let Some(link) = self.cx.client_link(client) else { return Ok(()) };
        match kind {
            Kind::TransactionReq => {
                let request = TransactionReq::parse(&mut reader)?;
                self.coordinator.deny(&mut self.cx, client, &request, operation, error)?;
            }
            Kind::QueryReq => {
                let QueryReq { request, target, .. } = QueryReq::parse(body)?;
                link.send(Kind::QueryRef as u8, 0, |out| QueryRef { request, target, error }.encode(out));
            }
            Kind::StreamReq => link.send_stream_conf(control_with_tail(body)?.0, &Err(error)),
            // This reply cannot carry an error, so it reports the outcome as unknown.
            Kind::StatusReq => {
                let StatusReq { request, .. } = control(body)?;
                link.send_control(Kind::StatusConf, &StatusConf { request, status: Status::Finished });
            }
            _ => self.cx.refuse_operation(client, reader.u32()?, &error),
        }
        Ok(())
    }
}
