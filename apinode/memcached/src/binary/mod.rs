//! memcached's binary protocol.
//!
//! Pipelined requests are batched by the same rule as text commands. A batch is completed, which can take several rounds of
//! operations, before the next one begins.

mod packet;
mod request;
pub mod sasl;

use twofold_cluster_client::request::Results;
use twofold_proto::{error::Error, time::ClusterTime};

pub use self::packet::REQUEST_MAGIC;
use self::{
    packet::{Access, Body, Command, Header, Status, number},
    request::Request,
};
use super::{
    Step,
    answer::Answers,
    batch::{Batch, VERSION},
    command::Verb,
    item::{Keyspace, expiry},
};

/// A response with the error of this line of the text protocol, for no particular request.
pub fn unattributed_error(line: &str) -> Vec<u8> {
    let mut response = Vec::new();
    Header::default().report(Status::of_line(line), &mut response);
    response
}

/// The binary requests of a connection that are in flight.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// Each with the position of its response in `responses`.
    unfinished: Vec<(Request, usize)>,
    /// The responses that follow the first unfinished request.
    responses: Vec<u8>,
    /// Bytes of an oversized value that are still to come.
    skip: usize,
    /// The request that the server is answering.
    served: Header,
    /// Whether the input continues with credentials.
    pub has_login: bool,
}

/// The parts of a connection that both protocols use.
pub(super) struct Context<'a> {
    pub input: &'a [u8],
    /// Bytes of the input that have been consumed.
    pub read: &'a mut usize,
    pub batch: &'a mut Batch,
    pub answers: &'a mut Answers,
    pub now: ClusterTime,
    pub items: Result<&'a Keyspace, &'a Error>,
}

impl Pipeline {
    pub fn is_at_rest(&self) -> bool {
        self.unfinished.is_empty() && self.skip == 0
    }

    pub fn step(&mut self, mut context: Context<'_>) -> Step {
        let Context { input, now, items, .. } = context;
        self.advance(context.answers, |request, answers| {
            let body = request.body(input);
            // These requests have run together before.
            context.batch.is_over();
            let Some(Err(line)) = add_operation(context.batch, request, body, now, items) else {
                return false;
            };
            request.fail(&line, body, &mut answers.out);
            true
        });
        if self.unfinished.is_empty() {
            context.batch.is_over();
            if let Some(step) = self.fill(&mut context) {
                return step;
            }
        }
        Step::Execute(std::mem::take(&mut context.batch.builder.operations))
    }

    pub fn executed(&mut self, results: &Results, input: &[u8], answers: &mut Answers) {
        let mut outcomes = results.iter();
        self.advance(answers, |request, answers| {
            request.finish(
                outcomes.next().expect("every operation has a result"),
                request.body(input),
                answers,
            )
        });
    }

    /// Lets each unfinished request append its response in its place. `finish` returns whether the request is done.
    fn advance(&mut self, answers: &mut Answers, mut finish: impl FnMut(&mut Request, &mut Answers) -> bool) {
        let (mut copied, mut held_from) = (0, None);
        self.unfinished.retain_mut(|(request, position)| {
            answers.out.extend_from_slice(&self.responses[copied..*position]);
            copied = *position;
            let is_done = finish(request, answers);
            if !is_done {
                *position = answers.out.len() - *held_from.get_or_insert(answers.out.len());
            }
            !is_done
        });
        answers.out.extend_from_slice(&self.responses[copied..]);
        self.responses = held_from.map_or_else(Vec::new, |from| answers.out.drain(from..).collect());
    }

    /// Takes requests from the input. Returns `None` if the batch has to run.
    fn fill(&mut self, context: &mut Context<'_>) -> Option<Step> {
        let Context { input, read, batch, answers, now, items } = context;
        while !batch.is_full() {
            let skipped = self.skip.min(input.len() - **read);
            (self.skip, **read) = (self.skip - skipped, **read + skipped);
            let (rest, is_first) = (&input[**read..], self.unfinished.is_empty());
            let Some(header) = Header::parse(rest) else { return is_first.then_some(Step::Read) };
            let (out, mut refusal) =
                (if is_first { &mut answers.out } else { &mut self.responses }, Vec::new());
            if !header.validate(&mut refusal) {
                return is_first.then(|| {
                    out.append(&mut refusal);
                    Step::Close
                });
            }
            let Some(body) = header.body(rest) else { return is_first.then_some(Step::Read) };
            match header.command() {
                Command::Item(access) if header.skipped() > 0 && access != Access::Store(Verb::Set) => {
                    header.report(Status::TOO_LARGE, out);
                }
                Command::Item(access) => {
                    let mut request = Request::new(header, access, **read);
                    if is_first {
                        // A refused request may have claimed the key.
                        batch.is_over();
                    }
                    match add_operation(batch, &mut request, body, *now, *items)? {
                        Ok(()) => self.unfinished.push((request, self.responses.len())),
                        Err(line) => request.fail(&line, body, out),
                    }
                }
                Command::Noop => header.report(Status::OK, out),
                Command::Version => header.report(version(), out),
                Command::ListMechanisms => header.report(sasl::MECHANISMS, out),
                Command::Unknown => header.report(Status::UNKNOWN_COMMAND, out),
                _ if !is_first => return None,
                Command::Authenticate => {
                    self.has_login = true;
                    return Some(Step::Close);
                }
                Command::Quit => {
                    self.served = header;
                    self.said(Ok("OK"), &mut answers.out);
                    return Some(Step::Close);
                }
                Command::Flush => {
                    (self.served, **read) = (header, **read + header.length());
                    answers.counters.cmd_flush += 1;
                    return Some(Step::FlushAll { at: expiry(number(body.extras) as i64, *now) });
                }
                Command::Stat => {
                    (self.served, **read) = (header, **read + header.length());
                    return Some(Step::Stats { kind: body.key.to_vec() });
                }
            }
            (self.skip, **read) = (header.skipped(), **read + header.length());
            answers.counters.store_too_large += u64::from(self.skip > 0);
        }
        None
    }

    /// Translates the server's last line for a flush or for statistics.
    pub fn said(&self, said: Result<&str, &Error>, out: &mut Vec<u8>) {
        match said {
            Ok("OK") if self.served.is_quiet() => {}
            Ok("OK" | "END" | "RESET") => self.served.report(Status::OK, out),
            Ok("ERROR") => self.served.report(Status::NOT_FOUND, out),
            Ok(line) => self.served.report(Status::of_line(line), out),
            Err(error) => self.served.report(Status::of_line(&error.to_string()), out),
        }
    }

    pub fn statistic(&self, name: &str, value: &str, out: &mut Vec<u8>) {
        self.served.respond(
            Status::OK.0,
            0,
            Body { extras: b"", key: name.as_bytes(), value: value.as_bytes() },
            out,
        );
    }
}

fn version() -> Status<'static> {
    Status(Status::OK.0, VERSION.trim_start_matches("VERSION "))
}

/// Adds a request's next operation to the batch; `None` if the batch must run first. The error is a text protocol line.
fn add_operation(
    batch: &mut Batch,
    request: &mut Request,
    body: Body<'_>,
    now: ClusterTime,
    items: Result<&Keyspace, &Error>,
) -> Option<Result<(), Box<str>>> {
    match items {
        Ok(items) => batch
            .add(items, body.key, request.writes(), |builder, row| request.build(builder, row, body, now)),
        Err(error) => Some(Err(error.to_string().into())),
    }
}
