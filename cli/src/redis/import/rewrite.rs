//! Turns replicated commands into commands for the cluster.
//!
//! A primary replicates only commands that took effect, so conditions such as NX are dropped.

use twofold_redis::{
    layout::DATABASES,
    rdb::{Item, Payload},
    spec::{Class, Command},
};

use super::{
    Words, expiry,
    skipped::{Skipped, item_problem, key_problem, lacks},
    state::{CUTOVER_KEY, SKIPPED_KEY},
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
    pub has_expiries: &'a mut bool,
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
            [b"HSETEX", key, ref rest @ ..] => self.set_fields(key, rest),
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
        *self.has_expiries = true;
        let milliseconds = number::<i64>(time)?.saturating_mul(if unit.starts_with(b"P") { 1 } else { 1000 });
        Ok(expiry::defer(milliseconds.saturating_add(if unit.ends_with(b"AT") { 0 } else { self.arrival })))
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
        self.replace(key, command, item_problem(Item::String(value)))
    }

    fn set_fields(&mut self, key: &[u8], args: &[&[u8]]) -> Result<()> {
        let Some((options, [_, _, pairs @ ..])) = find(args, "FIELDS").map(|at| args.split_at(at)) else {
            return fail(MALFORMED);
        };
        // Options can also follow the fields.
        let count: usize = number(args[options.len() + 1])?;
        let Some((pairs, more)) = pairs.split_at_checked(count.saturating_mul(2)) else {
            return fail(MALFORMED);
        };
        if ["EX", "PX", "EXAT", "PXAT"].iter().any(|unit| find(options, unit).or(find(more, unit)).is_some())
        {
            return self.skip(&[(self.db, key)], &lacks("expiring hash fields"));
        }
        self.forward(&[&[b"HSET", key], pairs].concat())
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
        let mut problem = None;
        let outcome = payload.read(usize::MAX, |item| {
            problem = problem.take().or_else(|| item_problem(item));
            Ok::<_, Stop>(())
        });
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
            b"COPY" | b"SORT" => self.skip(others, &problem),
            name if name == b"BITOP" || name.ends_with(b"STORE") => self.skip(first, &problem),
            _ => self.skip(&places, &problem),
        }
    }
}

/// Checks the sizes of the items that a command adds.
fn argument_problem(args: &[&[u8]]) -> Option<String> {
    match args {
        [b"LPUSH" | b"RPUSH" | b"LPUSHX" | b"RPUSHX" | b"LSET" | b"LINSERT", _, rest @ ..] => {
            rest.iter().find_map(|element| item_problem(Item::Element(element)))
        }
        [b"SADD" | b"ZADD" | b"ZINCRBY", _, rest @ ..] => {
            rest.iter().find_map(|member| item_problem(Item::Member(member)))
        }
        [b"HSET" | b"HMSET" | b"HSETNX" | b"HINCRBY", _, rest @ ..] => {
            rest.as_chunks().0.iter().find_map(|[field, value]| item_problem(Item::Field(field, value)))
        }
        _ => None,
    }
}

/// The key that a command of an unsupported feature writes, and the feature.
fn unsupported<'a>(args: &[&'a [u8]]) -> Option<(&'a [u8], &'static str)> {
    Some(match *args {
        [name, key, ..] if name.contains(&b'.') => (key, "module types"),
        [b"XGROUP", _, key, ..] | [[b'X', ..], key, ..] => (key, "streams"),
        [b"PFDEBUG", _, key, ..] | [[b'P', b'F', ..], key, ..] => (key, "HyperLogLog"),
        [[b'A', b'R', ..], key, ..] => (key, "arrays"),
        [b"VADD" | b"VREM" | b"VSETATTR", key, ..] => (key, "vector sets"),
        [b"HPEXPIREAT" | b"HPERSIST" | b"HGETEX", key, ..] => (key, "expiring hash fields"),
        [b"GEOSEARCHSTORE", key, ..] => (key, "geo searches"),
        [b"GEORADIUS" | b"GEORADIUSBYMEMBER", _, _, ref rest @ ..] => {
            (*rest.get(find(rest, "STORE").or(find(rest, "STOREDIST"))? + 1)?, "geo searches")
        }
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
