//! Runs a command on one item: builds its operations, and turns their results into its response.

use twofold_proto::{operation::result::ResultCode, time::ClusterTime};
use twofold_sql_accounts::privilege::Privilege;

use super::packet::{Access, Body, Header, Status, number};
use crate::{
    answer::{APPLIED, Answers, Found, Outcome, is_out_of_memory, parse, refused},
    command::{Verb, signed, unsigned},
    item::{self, Shape, expiry, unreadable},
    mark::Mark,
    operations::{Builder, Built, Conditions, Item, Row, Told},
};

/// The CAS value of a write whose item has changed again or cannot be read. It must not be 0, which matches every item.
const STALE_CAS: u64 = u64::MAX;
/// The expiry time with which a counter is not created.
const NO_CREATION: [u8; 4] = [0xff; 4];
/// How often a counter may be created and deleted by others while one command tries to change it.
const RACES_MAX: u8 = 50;

/// The purpose of a request's next operation.
#[derive(Debug)]
enum Phase {
    /// The command itself.
    First,
    /// Creates a missing counter.
    Create,
    /// Reads the CAS value, which derives from the commit. It has the written flags, and the value unless that is the request's.
    ReadBack(u32, Option<Box<[u8]>>),
    /// Deletes the value that a failed set was to replace, and then reports this.
    Discard(Status<'static>),
}

#[derive(Debug)]
pub(super) struct Request {
    header: Header,
    access: Access,
    /// Its position in the connection's input.
    start: usize,
    phase: Phase,
    races: u8,
    /// These three describe the item's table.
    shape: Shape,
    may_read: bool,
    is_mapped: bool,
}

impl Request {
    pub fn new(header: Header, access: Access, start: usize) -> Request {
        let phase = if header.skipped() > 0 { Phase::Discard(Status::TOO_LARGE) } else { Phase::First };
        let shape = Shape { flags: false, mark: false };
        Request { header, access, start, phase, races: 0, shape, may_read: false, is_mapped: false }
    }

    pub fn body<'a>(&self, input: &'a [u8]) -> Body<'a> {
        self.header.body(&input[self.start..]).expect("the input stays until its requests are answered")
    }

    pub fn writes(&self) -> bool {
        !matches!(self.access, Access::Get { touches: false, .. })
    }

    fn reports_success(&self) -> bool {
        !self.header.is_quiet() || matches!(self.access, Access::Get { .. })
    }

    /// Builds the next operation.
    pub fn build(&mut self, builder: &mut Builder, row: Row<'_>, body: Body<'_>, now: ClusterTime) -> Built {
        self.shape = row.items.shape(true);
        self.may_read = row.items.privileges.intersects(Privilege::Select.into());
        self.is_mapped = row.items.schema().name != item::TABLE;
        let Body { extras, value, .. } = body;
        // Extras always end with the expiry time.
        let expiry = extras.last_chunk::<4>().map(|exptime| expiry(number(exptime) as i64, now));
        let any = Conditions::default();
        let only = Conditions { unique: Some(self.header.cas).filter(|&cas| cas != 0), ..any };
        let before = Told::Before { value: self.access != Access::Touch };
        match (&self.phase, self.access) {
            (Phase::Discard(_), _) => builder.delete(row, any),
            (Phase::Create, _) => {
                let initial = initial_value(body);
                builder.store(
                    row,
                    Verb::Add,
                    Item { expiry, value: &initial, ..Item::default() },
                    any,
                    Told::Nothing,
                )
            }
            (Phase::ReadBack(..), _) | (_, Access::Get { touches: false, .. }) => builder.get(row, before),
            (_, Access::Touch) if !self.may_read => {
                builder.touch(row, expiry.unwrap_or_default(), Told::Nothing)
            }
            (_, Access::Get { .. } | Access::Touch) => builder.touch(row, expiry.unwrap_or_default(), before),
            (_, Access::Delete) => builder.delete(row, only),
            (_, Access::Count { down }) => {
                builder.count(row, (number(&extras[..8]), down), None, Mark::default(), only, Told::After)
            }
            (_, Access::Store(verb)) => {
                let appends = matches!(verb, Verb::Append | Verb::Prepend);
                let told = if appends && self.reports_success() { Told::After } else { Told::Nothing };
                builder.store(
                    row,
                    verb,
                    Item { flags: stored_flags(body), expiry, value, ..Item::default() },
                    only,
                    told,
                )
            }
        }
    }

    /// Responds after an operation could not be built or has failed, given the text protocol's error line.
    pub fn fail(&self, line: &str, body: Body<'_>, out: &mut Vec<u8>) {
        match &self.phase {
            Phase::Discard(status) => self.header.report(*status, out),
            Phase::ReadBack(flags, value) => {
                self.succeed(body, *flags, value.as_deref().unwrap_or_default(), STALE_CAS, out)
            }
            // No row of a mapped table can have such a key.
            _ if matches!(self.access, Access::Get { .. }) && line.starts_with("CLIENT_ERROR") => {
                self.miss(body, out)
            }
            // Only the value for computing the CAS was lost.
            _ if matches!(self.access, Access::Store(_)) && line == APPLIED => {
                self.succeed(body, 0, b"", STALE_CAS, out)
            }
            _ => self.header.report(Status::of_line(line), out),
        }
    }

    /// Takes an operation's result. Returns false if the request needs another operation, or else appends any response.
    pub fn finish(&mut self, outcome: Outcome<'_>, body: Body<'_>, answers: &mut Answers) -> bool {
        let next = self.next_phase(outcome, body, answers).unwrap_or_else(|line| {
            self.fail(&line, body, &mut answers.out);
            None
        });
        let Some(next) = next else { return true };
        self.phase = next;
        false
    }

    fn next_phase(
        &mut self,
        outcome: Outcome<'_>,
        body: Body<'_>,
        answers: &mut Answers,
    ) -> Result<Option<Phase>, String> {
        use ResultCode::{AlreadyExists, NotFound};
        if is_out_of_memory(outcome) {
            answers.counters.store_no_memory += 1;
            if self.access == Access::Store(Verb::Set)
                && !self.is_mapped
                && matches!(self.phase, Phase::First)
            {
                return Ok(Some(Phase::Discard(Status::OUT_OF_MEMORY)));
            }
            self.header.report(Status::OUT_OF_MEMORY, &mut answers.out);
            return Ok(None);
        }
        let (result, mut joined) = (parse(outcome)?, Vec::new());
        let found = result
            .before
            .or(result.after)
            .map(|row| Found::read(&result, Some(row), self.shape, &mut joined));
        let (found, code) = (found.transpose().map_err(unreadable)?, result.head.code);
        if matches!(self.phase, Phase::First) {
            self.count(code, answers);
        }
        let out = &mut answers.out;
        match (&self.phase, self.access, code, found) {
            (Phase::Discard(status), ..) => self.header.report(*status, out),
            (Phase::ReadBack(flags, value), _, _, found) => {
                let value = value.as_deref().unwrap_or(body.value);
                // A client cannot tell an equal item from the one that it wrote.
                let same = found.filter(|found| (found.flags, &*found.value) == (*flags, value));
                self.succeed(body, *flags, value, same.map_or(STALE_CAS, |found| found.unique()), out);
            }
            (_, Access::Get { touches: false, .. }, ResultCode::Ok, Some(found)) => {
                self.succeed(body, found.flags, &found.value, found.unique(), out);
            }
            (_, Access::Delete, ResultCode::Ok, _) => self.succeed(body, 0, b"", 0, out),
            (_, _, ResultCode::Ok, _) if !self.reports_success() || !self.may_read => {
                self.succeed(body, 0, b"", STALE_CAS, out);
            }
            (Phase::Create, _, ResultCode::Ok, _) => {
                return Ok(Some(Phase::ReadBack(0, Some(initial_value(body)))));
            }
            (_, _, ResultCode::Ok, Some(found)) => {
                return Ok(Some(Phase::ReadBack(found.flags, Some(found.value.into()))));
            }
            (_, _, ResultCode::Ok, None) => return Ok(Some(Phase::ReadBack(stored_flags(body), None))),
            (Phase::Create, _, AlreadyExists, _) if self.races == RACES_MAX => {
                return Err("too many concurrent changes to the item; try again".into());
            }
            (Phase::Create, _, AlreadyExists, _) => {
                self.races += 1;
                return Ok(Some(Phase::First));
            }
            (_, Access::Count { .. }, NotFound, _) if !body.extras.ends_with(&NO_CREATION) => {
                return Ok(Some(Phase::Create));
            }
            (_, Access::Get { .. }, NotFound, _) => self.miss(body, out),
            _ => self.header.report(self.status_of(code)?, out),
        }
        Ok(None)
    }

    fn status_of(&self, code: ResultCode) -> Result<Status<'static>, String> {
        Ok(match (code, self.access) {
            (ResultCode::NotFound, Access::Store(Verb::Append | Verb::Prepend))
            | (ResultCode::ValueTooLong | ResultCode::RowTooBig, _) => Status::NOT_STORED,
            (ResultCode::NotFound, _) => Status::NOT_FOUND,
            (ResultCode::AlreadyExists | ResultCode::ConditionFalse, _) => Status::EXISTS,
            (ResultCode::NotANumber, _) => Status::NOT_A_NUMBER,
            _ => return Err(refused(code)),
        })
    }

    fn succeed(&self, request: Body<'_>, flags: u32, value: &[u8], cas: u64, out: &mut Vec<u8>) {
        if !self.reports_success() {
            return;
        }
        let (extras, counter) = (&flags.to_be_bytes(), &mut [0; 8]);
        let body = match self.access {
            Access::Get { returns_key, .. } => {
                Body { extras, key: if returns_key { request.key } else { b"" }, value }
            }
            Access::Touch => Body { extras, ..Body::default() },
            Access::Count { .. } => {
                // A shortened number is padded, and a mapped column can be negative or fractional.
                let digits = value.trim_ascii();
                let Some(number) = unsigned(digits).or_else(|| signed(digits).map(i64::cast_unsigned)) else {
                    let text = "the write was applied, but its result is not an integer; do not repeat it";
                    return self.header.report(Status::of_line(text), out);
                };
                *counter = number.to_be_bytes();
                Body { value: counter, ..Body::default() }
            }
            Access::Store(_) | Access::Delete => Body::default(),
        };
        self.header.respond(Status::OK.0, cas, body, out);
    }

    fn miss(&self, Body { key, .. }: Body<'_>, out: &mut Vec<u8>) {
        match self.access {
            _ if self.header.is_quiet() => {}
            Access::Get { returns_key: true, .. } => {
                self.header.respond(Status::NOT_FOUND.0, 0, Body { key, ..Body::default() }, out);
            }
            _ => self.header.report(Status::NOT_FOUND, out),
        }
    }

    fn count(&self, code: ResultCode, answers: &mut Answers) {
        let (hit, miss, counters) =
            (code == ResultCode::Ok, code == ResultCode::NotFound, &mut answers.counters);
        match self.access {
            Access::Get { touches, .. } => answers.asked(touches, hit),
            Access::Touch => answers.touched(hit),
            Access::Count { down } => *counters.counted(down, hit) += u64::from(hit || miss),
            Access::Delete => {
                counters.delete_hits += u64::from(hit);
                counters.delete_misses += u64::from(miss);
            }
            Access::Store(verb) => {
                counters.cmd_set += 1;
                if let Verb::Cas(_) = verb {
                    counters.cas_hits += u64::from(hit);
                    counters.cas_misses += u64::from(miss);
                    counters.cas_badval += u64::from(code == ResultCode::ConditionFalse);
                }
            }
        }
    }
}

fn stored_flags(store: Body<'_>) -> u32 {
    store.extras.first_chunk().copied().map_or(0, u32::from_be_bytes)
}

fn initial_value(count: Body<'_>) -> Box<[u8]> {
    number(&count.extras[8..16]).to_string().into_bytes().into()
}
