//! Turns replicated commands into commands for the cluster.
//!
//! A primary replicates only commands that took effect, so conditions such as NX are dropped.

use twofold_redis::{
    layout::DATABASES,
    rdb::{Payload, PayloadWriter, Piece},
    spec::{Class, Command},
    value::{field_expiry::TIME_MAX, stream::Id},
};

use super::{
    Words, expiry,
    skipped::{Skipped, key_problem, lacks, piece_problem},
    state::{CUTOVER_KEY, Expiries, SKIPPED_KEY},
    target::Commands,
    words,
};
use crate::redis::{
    parse,
    report::{key_name, quoted},
    stop::{Result, Stop, fail},
};

const MALFORMED: &str = "Redis replicated a command with unexpected arguments";

/// A database and a key.
type Place<'a> = (u64, &'a [u8]);

/// Rewrites the commands of one transaction.
pub struct Rewriter<'a> {
    pub skipped: &'a mut Skipped,
    /// The selected database.
    pub db: u64,
    /// When the commands arrived. Versions before Redis 7 replicate relative expiry times.
    pub arrival: i64,
    pub expiries: &'a mut Expiries,
    pub output: Commands,
}

/// Whether a replicated command leaves all keys alone.
pub fn is_control(name: &[u8]) -> bool {
    matches!(
        name,
        b"PING" | b"REPLCONF" | b"SELECT" | b"MULTI" | b"EXEC" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT"
    )
}

fn number<T: std::str::FromStr>(text: &[u8]) -> Result<T> {
    parse(text).map_or_else(|| fail(MALFORMED), Ok)
}

/// The index of a keyword.
fn find(args: &[&[u8]], keyword: &str) -> Option<usize> {
    args.iter().position(|arg| arg.eq_ignore_ascii_case(keyword.as_bytes()))
}

impl Rewriter<'_> {
    /// The command's name must be in upper case.
    pub fn rewrite(&mut self, args: &[&[u8]]) -> Result<()> {
        match *args {
            [b"SELECT", db] => number(db).map(|db| self.db = db),
            [name, ..] if is_control(name) => Ok(()),
            [b"FLUSHALL" | b"FLUSHDB" | b"SWAPDB", ..] => self.databases(args),
            [b"DEL" | b"UNLINK", ref keys @ ..] => keys.iter().try_for_each(|key| self.delete(key)),
            [b"DELEX" | b"DELIFEQ", key, ..] => self.delete(key),
            [b"SET" | b"SETNX" | b"GETSET", key, value, ref options @ ..] => self.set(key, value, options),
            [b"SETEX", key, time, value] => self.set(key, value, &[b"EX", time]),
            [b"PSETEX", key, time, value] => self.set(key, value, &[b"PX", time]),
            [b"MSET" | b"MSETNX", ref pairs @ ..] => self.set_all(pairs, &[]),
            [b"MSETEX", count, ref rest @ ..] => {
                let Some((pairs, options)) = rest.split_at_checked(number::<usize>(count)?.saturating_mul(2))
                else {
                    return fail(MALFORMED);
                };
                self.set_all(pairs, options)
            }
            [unit @ (b"EXPIRE" | b"PEXPIRE" | b"EXPIREAT" | b"PEXPIREAT"), key, time, ..] => {
                let time = self.expiry(unit, time)?;
                self.forward(&[b"PEXPIREAT", key, &time])
            }
            [b"RESTORE" | b"RESTORE-ASKING", key, time, payload, ref options @ ..] => {
                self.restore(key, time, payload, find(options, "ABSTTL").is_some())
            }
            [b"HGETDEL", key, _, _, ref fields @ ..] => self.forward(&[&[b"HDEL", key], fields].concat()),
            [b"HSETEX" | b"HGETEX", _, ..] => self.set_fields(args),
            [b"HPEXPIREAT", key, time, ref rest @ ..] => {
                let time = self.field_expiry(b"PXAT", time)?;
                self.forward(&[&[b"HPEXPIREAT", key, &time[..]], rest].concat())
            }
            [b"XADD" | b"XTRIM", _, ..] => self.add_or_trim(args),
            [b"RENAME" | b"RENAMENX" | b"MOVE", key, _] => {
                self.forward(args)?;
                self.output.extend(self.skipped.remove(self.db, key));
                Ok(())
            }
            [name, ..] if name == b"FUNCTION" || name.starts_with(b"FT.") || name.starts_with(b"_FT.") => {
                self.skipped.omit(&format!("command {}", quoted(name)), &lacks("functions or search indexes"))
            }
            [b"EVAL" | b"EVALSHA", ..] => {
                fail("Redis replicated a script instead of its effects; set lua-replicate-commands to yes")
            }
            _ => match unsupported(args) {
                Some((key, feature)) => self.skip(&[(self.db, key)], &lacks(feature)),
                None => self.forward(args),
            },
        }
    }

    /// FLUSHALL, FLUSHDB and SWAPDB, which also affect the import's own keys.
    fn databases(&mut self, args: &[&[u8]]) -> Result<()> {
        let (selected, exists) = (self.db, |db: u64| db < DATABASES.into());
        let runs_in = match *args {
            [b"SWAPDB", first, second] => {
                let (first, second) = (number(first)?, number(second)?);
                if exists(first) != exists(second) {
                    return fail(format!(
                        "cannot import SWAPDB {first} {second}: Twofold has {DATABASES} databases"
                    ));
                }
                self.skipped.move_databases(|db| {
                    Some(if db == first {
                        second
                    } else if db == second {
                        first
                    } else {
                        db
                    })
                });
                exists(first).then_some(0)
            }
            [b"FLUSHDB", ..] => {
                self.skipped.move_databases(|db| (db != selected).then_some(db));
                exists(selected).then_some(selected)
            }
            _ => {
                self.skipped.move_databases(|_| None);
                Some(0)
            }
        };
        self.output.push((0, ["DEL", SKIPPED_KEY, CUTOVER_KEY].map(Vec::from).into()));
        self.output.extend(runs_in.map(|db| (db, words(args))));
        self.output.extend(self.skipped.save());
        Ok(())
    }

    /// The time to store. `unit` is an option of SET or the name of an EXPIRE command.
    fn expiry(&mut self, unit: &[u8], time: &[u8]) -> Result<Vec<u8>> {
        self.expiries.include(Expiries::Keys);
        self.unix_time(unit, time).map(expiry::defer)
    }

    /// The same for a hash field. Valkey accepts later times than Twofold does.
    fn field_expiry(&mut self, unit: &[u8], time: &[u8]) -> Result<Vec<u8>> {
        self.expiries.include(Expiries::Fields);
        Ok(expiry::defer(self.unix_time(unit, time)?.min(TIME_MAX as i64)))
    }

    fn unix_time(&self, unit: &[u8], time: &[u8]) -> Result<i64> {
        let milliseconds = number::<i64>(time)?.saturating_mul(if unit.starts_with(b"P") { 1 } else { 1000 });
        Ok(milliseconds.saturating_add(if unit.ends_with(b"AT") { 0 } else { self.arrival }))
    }

    fn skip(&mut self, places: &[Place<'_>], problem: &str) -> Result<()> {
        for (db, key) in places {
            self.output.extend(self.skipped.insert(*db, key, problem)?);
        }
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<()> {
        self.output.extend(self.skipped.remove(self.db, key));
        if key_problem(self.db, key)?.is_none() {
            self.output.push((self.db, words(&[b"DEL", key])));
        }
        Ok(())
    }

    /// Emits a command whose result does not depend on the old value of `key`.
    fn replace(&mut self, key: &[u8], command: Words, problem: Option<String>) -> Result<()> {
        if let Some(problem) = key_problem(self.db, key)?.or(problem) {
            return self.skip(&[(self.db, key)], &problem);
        }
        self.output.extend(self.skipped.remove(self.db, key));
        self.output.push((self.db, command));
        Ok(())
    }

    fn set_all(&mut self, pairs: &[&[u8]], options: &[&[u8]]) -> Result<()> {
        pairs.as_chunks().0.iter().try_for_each(|[key, value]| self.set(key, value, options))
    }

    fn set(&mut self, key: &[u8], value: &[u8], mut options: &[&[u8]]) -> Result<()> {
        let mut command = words(&[b"SET", key, value]);
        while let Some(option) = options.split_off_first() {
            match &option.to_ascii_uppercase()[..] {
                b"NX" | b"XX" | b"GET" => {}
                b"IFEQ" | b"IFNE" | b"IFDEQ" | b"IFDNE" => _ = options.split_off_first(),
                // The expiry time of a skipped key is unknown.
                b"KEEPTTL" if self.skipped.contains(self.db, key) => return Ok(()),
                b"KEEPTTL" => command.push("KEEPTTL".into()),
                unit @ (b"EX" | b"PX" | b"EXAT" | b"PXAT") => {
                    command.extend([
                        "PXAT".into(),
                        self.expiry(unit, options.split_off_first().copied().unwrap_or_default())?,
                    ]);
                }
                _ => {
                    return self
                        .skip(&[(self.db, key)], &lacks(&format!("the SET option {}", quoted(option))));
                }
            }
        }
        self.replace(key, command, piece_problem(Piece::String(value)))
    }

    /// HSETEX or HGETEX, whose options can precede or follow the fields.
    fn set_fields(&mut self, args: &[&[u8]]) -> Result<()> {
        let (mut command, mut rest, mut problem) = (words(&args[..2]), &args[2..], None);
        while let Some(word) = rest.split_off_first() {
            let argument = rest.first().copied().unwrap_or_default();
            match &word.to_ascii_uppercase()[..] {
                b"NX" | b"XX" | b"FNX" | b"FXX" => {}
                b"FIELDS" => {
                    let width = 1 + usize::from(args[0] == b"HSETEX");
                    let Some(fields) = rest.split_off(..=number::<u32>(argument)? as usize * width) else {
                        return fail(MALFORMED);
                    };
                    problem = argument_problem(&[&[&b"HSET"[..]], fields].concat()).filter(|_| width == 2);
                    command.extend(words(&[&[*word], fields].concat()));
                }
                unit @ (b"EX" | b"PX" | b"EXAT" | b"PXAT") => {
                    command.extend(["PXAT".into(), self.field_expiry(unit, argument)?]);
                    rest.split_off_first();
                }
                _ => command.push(word.to_vec()),
            }
        }
        match problem {
            Some(problem) => self.skip(&[(self.db, args[1])], &problem),
            None => self.forward(&command.iter().map(Vec::as_slice).collect::<Vec<_>>()),
        }
    }

    /// XADD or XTRIM. Redis makes the threshold exact, so LIMIT no longer applies.
    fn add_or_trim(&mut self, args: &[&[u8]]) -> Result<()> {
        let (mut command, mut rest, place) = (args[..2].to_vec(), &args[2..], [(self.db, args[1])]);
        while let Some(option) = rest.first().filter(|word| word.first().is_some_and(u8::is_ascii_alphabetic))
        {
            let (length, is_kept) = match &option.to_ascii_uppercase()[..] {
                b"MAXLEN" | b"MINID" => {
                    (2 + usize::from(matches!(rest.get(1).copied(), Some(b"=" | b"~"))), true)
                }
                b"LIMIT" => (2, false),
                b"NOMKSTREAM" | b"KEEPREF" => (1, false),
                _ => return self.skip(&place, &lacks(&format!("the stream option {}", quoted(option)))),
            };
            let Some(words) = rest.split_off(..length) else { return fail(MALFORMED) };
            command.extend(words.iter().filter(|_| is_kept));
        }
        match piece_problem(Piece::Entry(Id::ZERO, rest.get(1..).unwrap_or_default())) {
            Some(problem) => self.skip(&place, &problem),
            None => self.forward(&[&command, rest].concat()),
        }
    }

    fn restore(&mut self, key: &[u8], time: &[u8], bytes: &[u8], is_absolute: bool) -> Result<()> {
        let time = if time == b"0" {
            time.into()
        } else {
            self.expiry(if is_absolute { b"PXAT" } else { b"PX" }, time)?
        };
        let Some(payload) = Payload::new(bytes) else {
            return self.skip(&[(self.db, key)], "RESTORE has a wrong checksum");
        };
        let (mut problem, mut rewritten) = (None, PayloadWriter::default());
        let outcome = payload.read_pieces(usize::MAX, |piece| {
            problem = problem.take().or_else(|| piece_problem(piece));
            rewritten.push(expiry::defer_piece(piece, self.expiries));
            Ok::<_, Stop>(())
        });
        // Only the expiry times of fields can differ.
        let rewritten = (payload.has_pieces() && rewritten.size() > 0).then(|| rewritten.finish());
        let bytes = rewritten.as_deref().unwrap_or(bytes);
        let problem =
            outcome.map_or_else(|stop| Some(stop.to_string()), |feature| feature.map(lacks).or(problem));
        self.replace(key, words(&[b"RESTORE", key, &time, bytes, b"REPLACE", b"ABSTTL"]), problem)
    }

    /// Emits a command unchanged. If it involves data that cannot be imported, the keys that it writes are skipped instead.
    fn forward(&mut self, args: &[&[u8]]) -> Result<()> {
        let command = Command::new(args.into())
            .ok()
            .filter(|command| matches!(command.spec.class, Class::Data | Class::Blocking));
        let Some(command) = command else {
            let key = key_name(self.db, args.get(1).copied().unwrap_or_default());
            return fail(format!(
                "cannot import command {} on {key}: its effect is unknown, so it cannot be skipped",
                quoted(args[0])
            ));
        };
        let places: Vec<Place<'_>> = match *args {
            [b"MOVE", key, db] => vec![(self.db, key), (number(db)?, key)],
            [b"COPY", from, to, ref options @ ..] => {
                let db = options.iter().rev().find_map(|option| parse(option));
                vec![(self.db, from), (db.unwrap_or(self.db), to)]
            }
            _ => command.keys().into_iter().map(|key| (self.db, key)).collect(),
        };
        let mut problem = argument_problem(args);
        for &(db, key) in &places {
            let inherited = self
                .skipped
                .contains(db, key)
                .then(|| format!("it depends on the skipped {}", key_name(db, key)));
            problem = problem.or(inherited).or(key_problem(db, key)?);
        }
        let Some(problem) = problem else {
            self.output.push((self.db, words(args)));
            return Ok(());
        };
        let (first, others) = places.split_at(places.len().min(1));
        match args[0] {
            b"COPY" | b"SORT" | b"GEORADIUS" | b"GEORADIUSBYMEMBER" => self.skip(others, &problem),
            name if name == b"BITOP" || name.ends_with(b"STORE") => self.skip(first, &problem),
            _ => self.skip(&places, &problem),
        }
    }
}

/// Checks the sizes of the items that a command adds.
fn argument_problem(args: &[&[u8]]) -> Option<String> {
    match args {
        [b"LPUSH" | b"RPUSH" | b"LPUSHX" | b"RPUSHX" | b"LSET" | b"LINSERT", _, rest @ ..] => {
            rest.iter().find_map(|element| piece_problem(Piece::Element(element)))
        }
        [b"SADD" | b"ZADD" | b"ZINCRBY", _, rest @ ..] => {
            rest.iter().find_map(|member| piece_problem(Piece::Member(member)))
        }
        [b"HSET" | b"HMSET" | b"HSETNX" | b"HINCRBY", _, rest @ ..] => {
            rest.as_chunks().0.iter().find_map(|[field, value]| piece_problem(Piece::Field(field, value)))
        }
        _ => None,
    }
}

/// The key that a command of an unsupported feature writes, and the feature.
fn unsupported<'a>(args: &[&'a [u8]]) -> Option<(&'a [u8], &'static str)> {
    Some(match *args {
        [name, key, ..] if name.contains(&b'.') => (key, "module types"),
        [b"XDELEX" | b"XACKDEL" | b"XNACK" | b"XCFGSET" | b"XIDMPRECORD", key, ..] => {
            (key, "the stream commands of Redis 8")
        }
        [b"PFDEBUG", _, key, ..] => (key, "PFDEBUG"),
        [[b'A', b'R', ..], key, ..] => (key, "arrays"),
        [b"VADD" | b"VREM" | b"VSETATTR", key, ..] => (key, "vector sets"),
        [b"BITOP", operator, key, ..]
            if !matches!(&operator.to_ascii_uppercase()[..], b"AND" | b"OR" | b"XOR" | b"NOT") =>
        {
            (key, "the BITOP operators of Redis 8")
        }
        [b"ZUNIONSTORE" | b"ZINTERSTORE", key, ref rest @ ..]
            if rest
                .windows(2)
                .any(|pair| find(pair, "AGGREGATE") == Some(0) && find(pair, "COUNT") == Some(1)) =>
        {
            (key, "AGGREGATE COUNT")
        }
        _ => return None,
    })
}
