//! Seeds, and a mutation that keeps statements valid. Byte mutations alone seldom get past the parser.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::LazyLock,
};

use twofold_proto::random::Random;

/// Alternatives by symbol.
static GRAMMAR: LazyLock<BTreeMap<char, Vec<String>>> = LazyLock::new(|| {
    let mut grammar = BTreeMap::<char, Vec<String>>::new();
    for rule in include_str!("grammar.txt").lines().filter_map(|line| line.strip_prefix('$')) {
        let alternatives = rule[2..].split(" ¦ ").map(String::from);
        grammar.entry(rule.chars().next().unwrap()).or_default().extend(alternatives);
    }
    grammar.insert('F', calls());
    grammar
});

/// Calls of every function that has a name in SQL.
fn calls() -> Vec<String> {
    let call = |name: &str, count: usize| format!("{name}({})", vec!["$E"; count].join(", "));
    let mut calls = Vec::new();
    for function in twofold_expr::expression::Function::ALL {
        let (name, (least, most)) = (function.name(), function.arguments());
        let counts = (least..=most.min(least + 2))
            .filter(|_| !function.is_internal() && name.starts_with(char::is_alphabetic));
        calls.extend(counts.map(|count| call(name, count)));
    }
    calls
}

fn expand(template: &str, depth: u32, random: &mut Random, out: &mut String) {
    let mut characters = template.chars();
    while let Some(character) = characters.next() {
        if character != '$' {
            out.push(character);
            continue;
        }
        let (symbol, depth) = match characters.next().unwrap() {
            'E' if depth == 0 || random.one_in(3) => ('V', 0),
            'E' => (*random.pick(&['E', 'F']), depth - 1),
            symbol => (symbol, depth),
        };
        expand(random.pick(&GRAMMAR[&symbol]).as_str(), depth, random, out);
    }
}

/// A query with one construct nested in itself, which exposes work that doubles at each level.
fn nested(random: &mut Random) -> Option<String> {
    let symbol = *random.pick(&['E', 'F']);
    let template = random.pick(&GRAMMAR[&symbol]);
    let (before, after) =
        if random.one_in(2) { template.split_once("$E") } else { template.rsplit_once("$E") }?;
    // Without the closing half the statement is invalid, which makes the parser backtrack.
    let after = if random.one_in(4) { "" } else { after };
    let (depth, operand) = (random.below(48) as usize, *random.pick(&["1", "a", "s", "?"]));
    Some(format!("SELECT {}$V{} FROM t", before.repeat(depth), after.repeat(depth)).replace("$E", operand))
}

/// Generates a statement, or replaces a number or short name by an expression. `None` leaves the mutation to libFuzzer.
pub fn mutate(text: &[u8], seed: u32) -> Option<Vec<u8>> {
    let (mut random, mut generated) = (Random::new(seed.into()), String::new());
    match random.below(4) {
        0 if random.one_in(50) => {
            expand(&nested(&mut random)?, 0, &mut random, &mut generated);
            Some(generated.into_bytes())
        }
        0 => {
            expand("$S", 2, &mut random, &mut generated);
            Some(generated.into_bytes())
        }
        1 | 2 => {
            expand("$E", random.below(2) as u32, &mut random, &mut generated);
            let mut words: Vec<_> =
                text.chunk_by(|a, b| a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric()).collect();
            let start = random.below(words.len() as u64 + 1) as usize;
            let (before, after) = words.split_at_mut(start);
            *after
                .iter_mut()
                .chain(before)
                .find(|word| matches!(word, [b'0'..=b'9', ..] | [b'a'..=b's']))? = generated.as_bytes();
            Some(words.concat())
        }
        _ => None,
    }
}

/// The statements of the recorded SQL tests, each preceded by the definitions of the tables that it names.
pub fn seeds() -> Vec<Vec<u8>> {
    let files = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../sql/cases")).unwrap();
    let mut seeds = Vec::new();
    for file in files.map(|file| file.unwrap().path()).filter(|path| path.is_file()).collect::<BTreeSet<_>>()
    {
        let mut tables = BTreeMap::<String, String>::new();
        for record in fs::read_to_string(file).unwrap().split("\n\n") {
            let lines = record.lines().filter(|line| !line.starts_with('#')).skip(1);
            let statement = lines.take_while(|line| *line != "----").collect::<Vec<_>>().join("\n") + ";";
            let words: Vec<_> = statement.split([' ', '(', ')', ',', ';']).collect();
            let mut seed = String::new();
            match words[..] {
                ["CREATE", "TABLE", name, ..] => _ = tables.insert(name.into(), statement.clone()),
                _ => seed.extend(
                    tables
                        .iter()
                        .filter(|(name, _)| words.contains(&name.as_str()))
                        .map(|(_, text)| text.as_str()),
                ),
            }
            seeds.push((seed + &statement).into_bytes());
        }
    }
    seeds
}
