//! Runs inline Redis commands on one key, and stores its head and pages between them as a worker does.
//!
//! A word such as `x*600` stands for 600 bytes, and `m#40` for the 40 words `m0` to `m39`, so that short inputs reach large values.
#![no_main]

use std::collections::{BTreeMap, BTreeSet};

use twofold_redis::{
    operation::{Program, Task, put_command},
    resp::{Output, Protocol, Reply},
    spec::{self, Command},
    tree::{PageSource, page},
    value::{KeyType, Limits, Value, head::KeyHead},
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

const NOW_MS: u64 = 1_700_000_000_000;
const REPEATS_MAX: usize = 20_000;
const WORDS_MAX: usize = 2000;

/// Each command follows one that creates a large value of each type.
fn seeds() -> Vec<Vec<u8>> {
    let values = [
        "set k 1*9000",
        "rpush k e#900",
        "hset k f#900",
        "sadd k m#900",
        "zadd k #900",
        "xadd k 1 f#900",
        "hsetex k px 9 fields 450 f#900",
        "pfadd k e#2000",
        "geoadd k #81",
    ];
    let commands = spec::all().iter().filter(|spec| spec.handler.is_some()).map(|spec| {
        format!("{} k{}", spec.name, " 1".repeat((spec.arity.unsigned_abs() as usize).saturating_sub(2)))
    });
    let groups =
        "_xgroup k create g 0\n_xreadgroup k > g c 9\nxclaim k g d 0 1\n_xinfo k stream full".to_owned();
    commands
        .chain([groups])
        .flat_map(|command| values.map(|value| format!("{value}\n{command}").into()))
        .collect()
}

fn expand(word: &[u8], words: &mut Vec<Vec<u8>>) {
    let repeat = word.iter().rposition(|byte| b"*#".contains(byte)).and_then(|at| {
        Some((&word[..at], word[at], str::from_utf8(&word[at + 1..]).ok()?.parse::<usize>().ok()?))
    });
    match repeat {
        Some((text, b'*', count)) => {
            words.push(text.iter().cycle().take(count.min(REPEATS_MAX)).copied().collect())
        }
        Some((text, _, count)) => words.extend(
            (0..count.min(WORDS_MAX.saturating_sub(words.len())))
                .map(|n| [text, n.to_string().as_bytes()].concat()),
        ),
        None => words.push(word.to_vec()),
    }
}

/// The rows of the key.
#[derive(Debug, Default)]
struct Rows {
    head: Option<(Vec<u8>, Option<u64>)>,
    generation: u64,
    pages: BTreeMap<u64, Vec<u8>>,
}

impl PageSource for Rows {
    fn page(&self, generation: u64, number: u64) -> Option<&[u8]> {
        self.pages.get(&number).filter(|_| generation == self.generation).map(Vec::as_slice)
    }
}

fn run(input: &[u8]) {
    let mut rows = Rows::default();
    for (step, line) in input.split(|byte| *byte == b'\n').enumerate() {
        let mut words = Vec::new();
        line.split(|byte| *byte == b' ').for_each(|word| expand(word, &mut words));
        if let Ok(command) = Command::internal(words.iter().map(Vec::as_slice).collect())
            && command.is_single_key()
        {
            rows.execute(&command, step as u64);
            rows.check();
        }
    }
}

impl Rows {
    fn execute(&mut self, command: &Command<'_>, step: u64) {
        let (protocol, mut commands) = ([Protocol::Resp2, Protocol::Resp3][step as usize % 2], Vec::new());
        put_command(command.spec.name, &command.args[2..], protocol, &mut commands);
        let (mut value, mut out) =
            (Value::absent(NOW_MS, step << 32 | 1, Limits::WORKER), Output::new(protocol));
        if let Some((body, expiry)) = &self.head {
            value.open(body, *expiry, Some(&*self));
        }
        let program = Program { commands: &commands, ..Program::new(Task::Run, NOW_MS) };
        if program.run(b"k", &mut value, &mut out).unwrap().is_some() {
            return;
        }
        let (reply, length) = Reply::parse(&out.bytes[4..]).unwrap().unwrap();
        assert_eq!(length + 4, out.bytes.len(), "a command has one reply");
        assert_ne!(reply, Reply::Error(twofold_redis::fault::Fault::Corrupt.text().into()));
        if value.changes() == 0 {
            return;
        }
        assert!(command.spec.writes(), "{} has changed the value", command.spec.name);
        let mut body = Vec::new();
        let head = value.encode(&mut body).unwrap().then_some((body, value.row_expiry()));
        let (generation, changed) = value.into_pages();
        // The sweeper frees the pages of earlier generations.
        if generation != self.generation || head.is_none() {
            self.pages.clear();
        }
        (self.head, self.generation) = (head, generation);
        for (number, page) in changed {
            match page {
                Some(page) => self.pages.insert(number, page),
                None => self.pages.remove(&number),
            };
        }
    }

    /// A collection has exactly the pages that its head leads to.
    fn check(&self) {
        let head = self.head.as_ref().map(|(body, _)| KeyHead::of_body(body).unwrap());
        let Some(head) = head.filter(|head| head.kind != KeyType::String && head.generation != 0) else {
            return;
        };
        let (mut open, mut reached) = (head.pages().unwrap(), BTreeSet::new());
        while let Some(number) = open.pop() {
            assert!(reached.insert(number), "page {number} has two parents");
            open.extend(page::children(&self.pages[&number]).unwrap().iter().map(|child| child.page));
        }
        assert_eq!(reached.len(), self.pages.len(), "pages have leaked");
    }
}
