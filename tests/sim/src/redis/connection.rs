//! What a simulated Redis connection sends, and how it records the replies.

use std::rc::Rc;

use twofold_proto::{
    error::ErrorCode,
    random::Random,
    time::{Duration, Time},
};
use twofold_redis::{
    resp::{Output, Protocol, Reply},
    spec::Command,
    value::KeyType,
};
use twofold_redis_engine::{Engine, Stop, Watch, keyspace};

use super::{
    Shared, Style,
    collections::Verb,
    history::Event,
    oracle::{self, Call, KEYS, Key, key_name, ok},
    scripts::{self, Job},
    streams,
};

/// A key outside the groups, whose pages are left to the sweeper by its expiry.
pub const EXPIRING_KEY: &str = "expiring";

pub struct Connection {
    pub shared: Rc<Shared>,
    pub random: Random,
    /// The place of its client.
    pub client: usize,
    pub style: Style,
    /// Its index among the connections of its style.
    pub number: usize,
}

/// One use of an engine on the keys of a group.
struct Visit<'c> {
    shared: &'c Shared,
    engine: Rc<Engine>,
    db: u8,
    group: usize,
    connection: usize,
    protocol: Protocol,
}

pub fn command(words: &[String]) -> Command<'_> {
    Command::new(words.iter().map(String::as_bytes).collect()).expect("the workload's commands are valid")
}

pub fn replies(mut bytes: &[u8]) -> Vec<Reply> {
    let mut replies = Vec::new();
    while !bytes.is_empty() {
        let (reply, length) = Reply::parse(bytes).ok().flatten().expect("replies are whole");
        replies.push(oracle::abbreviate(reply));
        bytes = &bytes[length..];
    }
    replies
}

/// Whether an error reply means that a fault has kept the command from running.
pub fn is_refusal(text: &str) -> bool {
    let codes = [ErrorCode::RegisterLost, ErrorCode::NoSuchTable];
    text.starts_with("TRYAGAIN")
        || text.starts_with(&format!("OOM TF-{}", ErrorCode::DiskFull as u16))
        || codes.iter().any(|&code| text.starts_with(&format!("ERR TF-{}", code as u16)))
}

fn check_stop(stop: &Stop) {
    assert!(stop.is_in_doubt() || is_refusal(&stop.text()), "unexpected: {stop:?}");
}

impl Connection {
    pub async fn work(mut self) {
        if self.style == Style::Cached {
            return self.use_cache().await;
        }
        let shared = self.shared.clone();
        while !shared.is_ending.get() {
            let engine = shared.engine(self.client).await;
            let (db, group) = (self.style.db(), shared.record.borrow_mut().current_group(self.style));
            let protocol = *self.random.pick(&[Protocol::Resp2, Protocol::Resp3]);
            self.act(&Visit { shared: &shared, engine, db, group, connection: self.number, protocol }).await;
            let longest_ms = match (self.style, self.number) {
                (Style::Flushed, 0) => 600,
                (Style::Quiet, 0) => 100,
                (Style::Paged, _) => 150,
                (Style::Collection(_), _) => 40,
                _ if self.random.one_in(10) => shared.rest.as_millis() as u64,
                _ => 1,
            };
            self.pause(longest_ms).await;
        }
    }

    pub async fn pause(&mut self, longest_ms: u64) {
        self.shared.scheduler.sleep(Duration::from_micros(self.random.between(1, longest_ms * 1000))).await;
    }

    async fn act(&mut self, visit: &Visit<'_>) {
        let (key, count) = (self.key(), self.random.between(2, 4));
        let calls: Vec<Call> = (0..count).map(|_| self.call()).collect();
        match (self.style, self.random.below(16)) {
            (Style::Flushed, _) if self.number == 0 => visit.flush().await,
            (Style::Scripts, 5..) => {
                let (number, is_reversed) = (self.random.below(1_000_000) as i64, self.random.one_in(2));
                visit.script(self.client, Job { group: visit.group, number, is_reversed }).await
            }
            (Style::Streams, 0) => visit.expire_fields(self.random.below(1000)).await,
            (Style::Streams, 5) => _ = visit.transact(None, &calls).await,
            (Style::Paged, 0) => visit.expire_copy(key).await,
            (Style::Queues, 0) => visit.wait(key).await,
            (_, 1..3) => visit.pipeline(&calls).await,
            (_, 3) => visit.exec(&calls).await,
            (Style::Quiet, _) => visit.single(&calls[0], true).await,
            (_, 4) => _ = visit.transact(None, &calls).await,
            (_, 5) | (Style::Watched, 6..10) => {
                let Some(watch) = visit.watch(key).await else { return };
                self.pause(4).await;
                let replies = visit.transact(Some(watch), &[Call::Get(key), calls[0].clone()]).await;
                if replies.first() == Some(&Reply::Null) {
                    self.shared.mark("a watched key stayed absent");
                }
            }
            _ => visit.single(&calls[0], self.style != Style::Paged || calls[0].is_read()).await,
        }
    }

    /// The first key is the busiest, so that its writes are combined.
    fn key(&mut self) -> Key {
        (self.random.below(KEYS as u64 + 2) as Key).saturating_sub(2)
    }

    fn call(&mut self) -> Call {
        let (key, number) = (self.key(), self.random.below(1_000_000) as i64 * 1000);
        let other = (key + self.random.between(1, KEYS as u64 - 1) as Key) % KEYS;
        let push = |(count, bytes): (i64, usize)| Call::Push(key, number..number + count, bytes);
        match (self.style, self.random.below(16)) {
            (Style::Streams, _) => {
                Call::Stream(key, streams::Verb::generate(self.number as i64, &mut self.random))
            }
            (Style::Scripts, 0..3) => Call::Get(scripts::COUNTER),
            (Style::Scripts, 3..6) => Call::Elements(scripts::LIST),
            (Style::Scripts, _) => Call::Pop(scripts::LIST, 1),
            (Style::Collection(_), 1) => Call::Rename(key, other),
            (Style::Collection(_), 2) => Call::Copy(key, other),
            (Style::Collection(kind), 3..) => {
                Call::Collection(kind, key, Verb::generate(kind, other, &mut self.random))
            }
            (Style::Quiet, 0..2) if self.number > 0 => Call::Get(key),
            (Style::Quiet, _) if self.number > 0 => Call::MGet,
            (Style::Quiet, 0..9) | (Style::Counters, 0..2) => Call::MSet(number),
            (Style::Quiet, _) | (Style::Counters, 2) => Call::Del(0..KEYS),
            (Style::Counters, 3..6) => Call::MGet,
            (Style::Counters, 6..8) => Call::Get(key),
            (Style::Counters, _) | (Style::Watched, 0..7) => Call::Incr(key),
            (Style::Watched, _) | (_, 0) => Call::Del(key..key + 1),
            (Style::Paged | Style::Flushed, 1) if self.random.one_in(4) => Call::Set(key, number),
            // Both sizes exceed the limit above which a copy is staged.
            (Style::Paged, 1..4) => push(*self.random.pick(&[(12, 6000), (12, 6000), (100, 700)])),
            (Style::Paged, 4..6) | (Style::Flushed, 1) => Call::Rename(key, other),
            (Style::Paged, 6..9) | (Style::Flushed, 2) => Call::Copy(key, other),
            (_, roll) if roll < 7 => push(*self.random.pick(&[(1, 20), (1, 20), (2, 100), (7, 200)])),
            (_, roll) if roll < 13 => Call::Pop(key, *self.random.pick(&[1, 1, 2, 7])),
            (_, 13) => Call::Move(key, other),
            (_, 14) => Call::Len(key),
            _ => Call::Elements(key),
        }
    }
}

/// Reads all keys of a group, so that a lost write shows in its history.
pub async fn read_group(shared: &Shared, client: usize, style: Style, group: usize) {
    let engine = shared.engine(client).await;
    let visit = Visit { shared, engine, db: style.db(), group, connection: 0, protocol: Protocol::Resp2 };
    let reads = |key| match style {
        Style::Collection(kind) => {
            [Verb::Count, Verb::List].map(|verb| Call::Collection(kind, key, verb)).into()
        }
        Style::Streams => {
            let histories = (0..super::CONNECTIONS as i64).map(streams::Verb::History);
            histories.chain([streams::Verb::Len]).map(|verb| Call::Stream(key, verb)).collect()
        }
        _ => vec![Call::Get(key), Call::Len(key), Call::Elements(key)],
    };
    let calls: Vec<Call> = (0..KEYS).flat_map(reads).collect();
    while visit.transact(None, &calls).await.is_empty() {}
}

impl Visit<'_> {
    fn now(&self) -> Time {
        self.shared.scheduler.now.get()
    }

    fn prepare(&self, calls: &[Call]) -> (Time, Vec<Vec<String>>, Output) {
        (self.now(), calls.iter().map(|call| call.words(self.group)).collect(), Output::new(self.protocol))
    }

    fn event(&self, start: Time, calls: &[Call], replies: Option<Vec<Reply>>) -> Event {
        for reply in replies.iter().flatten() {
            let is_unexpected = matches!(reply, Reply::Error(text) if !oracle::ERRORS.contains(&&text[..]));
            assert!(!is_unexpected, "{calls:?} in group {} got {reply:?} at {:?}", self.group, self.now());
        }
        Event { start, calls: calls.to_vec(), end: replies.map(|replies| (self.now(), replies)) }
    }

    fn record(&self, start: Time, calls: &[Call], result: Result<Vec<Reply>, Stop>) {
        let result = result.inspect_err(check_stop);
        let mut record = self.shared.record.borrow_mut();
        // A write that a system restart has undone may have been read before.
        if result.as_ref().err().is_none_or(Stop::is_in_doubt) || record.groups[self.group].is_closed {
            record.add(self.group, self.connection, vec![self.event(start, calls, result.ok())]);
        }
    }

    /// Runs one command, and counts its requests if it `fits` the limits of an operation.
    async fn single(&self, call: &Call, fits: bool) {
        let (exists, (all, failed)) =
            (self.engine.existing(self.db).is_some(), self.shared.scheduler.requests.get());
        self.pipeline(std::slice::from_ref(call)).await;
        let after = self.shared.scheduler.requests.get();
        if !fits || !exists || after.1 != failed {
            return;
        }
        match (call, after.0 - all) {
            (Call::MGet, 1) => self.shared.mark("several keys were read without locks"),
            (Call::MGet, _) => self.shared.mark("an unlocked read was repeated with locks"),
            (
                Call::Move(..)
                | Call::Rename(..)
                | Call::Copy(..)
                | Call::Stream(_, streams::Verb::History(_)),
                _,
            ) => {}
            (Call::Collection(.., verb), _) if verb.other_key().is_some() => {}
            (_, 0) => self.shared.mark("a write was combined with another connection's"),
            (_, requests) => assert_eq!(requests, 1, "{call:?} took several requests"),
        }
    }

    async fn pipeline(&self, calls: &[Call]) {
        let (start, words, mut out) = self.prepare(calls);
        let commands: Vec<_> = words.iter().map(|words| command(words)).collect();
        let mut result = Ok(0);
        while let Ok(done) = result
            && done < commands.len()
        {
            result = self.engine.run(self.db, &commands[done..], &mut out).await.map(|count| done + count);
        }
        let (mut replies, mut record) = (replies(&out.bytes).into_iter(), self.shared.record.borrow_mut());
        match result {
            Ok(count) => assert_eq!([count, replies.len()], [calls.len(); 2], "each command has one reply"),
            Err(stop) => assert!(stop.is_in_doubt(), "{stop:?} ended a pipeline"),
        }
        let events = calls.chunks(1).filter_map(|call| match replies.next() {
            Some(Reply::Error(text)) if is_refusal(&text) => {
                record.groups[self.group].is_closed.then(|| self.event(start, call, None))
            }
            reply => Some(self.event(start, call, reply.map(|reply| vec![reply]))),
        });
        let events = events.collect();
        record.add(self.group, self.connection, events);
    }

    async fn exec(&self, calls: &[Call]) {
        let (start, words, mut out) = self.prepare(calls);
        let commands: Vec<_> = words.iter().map(|words| command(words)).collect();
        let result = self.engine.exec(self.db, &commands, &mut out).await;
        self.record(start, calls, result.map(|()| replies(&out.bytes)));
    }

    /// Runs commands one by one as a script does, so that their locks can deadlock. Returns their replies if they committed.
    async fn transact(&self, watch: Option<Watch>, calls: &[Call]) -> Vec<Reply> {
        let ((start, words, mut out), mut attempts) = (self.prepare(calls), 0);
        let result = self.engine.transact(async |transaction| {
            attempts += 1;
            out.bytes.clear();
            if !transaction.is_unchanged(watch.as_slice()).await? {
                return Ok(None);
            }
            for words in &words {
                transaction.execute(self.db, &[command(words)], &mut out).await?;
            }
            Ok(Some(replies(&out.bytes)))
        });
        let result = result.await.transpose();
        if attempts > 1 {
            self.shared.mark("a Redis transaction ran again");
        }
        match result.clone() {
            None => self.shared.mark("a watched key was modified"),
            Some(Ok(replies)) if watch.is_some() => {
                let calls = [&[Call::Unchanged(self.connection)], calls].concat();
                self.record(start, &calls, Ok([vec![ok()], replies].concat()));
            }
            Some(result) => self.record(start, calls, result),
        }
        result.and_then(Result::ok).unwrap_or_default()
    }

    async fn script(&self, client: usize, job: Job) {
        let (start, scripts) =
            (self.now(), self.shared.scripts.borrow_mut().entry(client).or_default().clone());
        let result = scripts.run(self.shared, &self.engine, job).await;
        self.record(start, &[Call::Script(job.number)], result.map(|reply| vec![reply]));
    }

    /// Adds fields to a hash outside the groups. Its primary removes them, and the check of pages sees the result.
    async fn expire_fields(&self, first: u64) {
        let fields = (first..first + 30).map(|number| format!("{} 1", oracle::element(number as i64, 100)));
        let set = format!(
            "HSETEX fields PX {} FIELDS 30 {}",
            1 + first % 200,
            fields.collect::<Vec<_>>().join(" ")
        );
        let lines =
            ["HSET fields kept 1", &set].map(|line| line.split(' ').map(String::from).collect::<Vec<_>>());
        _ = self
            .engine
            .exec(self.db, &lines.each_ref().map(|words| command(words)), &mut Output::default())
            .await
            .inspect_err(check_stop);
    }

    async fn watch(&self, key: Key) -> Option<Watch> {
        let (start, name) = (self.now(), key_name(self.group, key));
        let watch = self.engine.watch(self.db, name.as_bytes()).await.inspect_err(check_stop).ok()?;
        self.record(start, &[Call::Watch(self.connection, key)], Ok(vec![ok()]));
        Some(watch)
    }

    async fn wait(&self, key: Key) {
        let (start, name) = (self.now(), key_name(self.group, key));
        match self.engine.wait_for(self.db, name.as_bytes(), KeyType::List).await {
            Ok(true) => self.shared.mark("a wait found its list"),
            Ok(false) => {
                self.shared.mark("a wait for a list timed out");
                self.record(start, &[Call::NoList(key)], Ok(vec![ok()]));
            }
            Err(stop) => check_stop(&stop),
        }
    }

    async fn flush(&self) {
        let (start, words, mut out) = self.prepare(&[Call::Flush]);
        let result = keyspace::flush(&self.engine, self.db, &command(&words[0]), &mut out)
            .await
            .inspect_err(check_stop);
        if result.is_ok() {
            self.shared.mark("a database was flushed");
        }
        if result.as_ref().err().is_none_or(Stop::is_in_doubt) {
            let event = self.event(start, &[Call::Flush], result.ok().map(|()| replies(&out.bytes)));
            self.shared.record.borrow_mut().flushes.push(event);
        }
    }

    async fn expire_copy(&self, key: Key) {
        let (from, to) = (key_name(self.group, key), EXPIRING_KEY.as_bytes());
        let result = self.engine.transact(async |transaction| {
            transaction.call(self.db, &[b"COPY", from.as_bytes(), to, b"REPLACE"]).await?;
            transaction.call(self.db, &[b"PEXPIRE", to, b"100"]).await
        });
        _ = result.await.inspect_err(check_stop);
    }
}
