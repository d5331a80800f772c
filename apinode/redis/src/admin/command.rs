//! `COMMAND`: the table of supported commands.

use twofold_redis::{
    fault::{Fault, Result, check_size},
    glob,
    resp::Output,
    spec::{self, Args, Class, Command, Spec},
};

use crate::words::{keyword, other_subcommand, unsupported};

const USAGE: &[&str] = &[
    "COUNT",
    "GETKEYS <command> [<arg> ...]",
    "INFO [<name> ...]",
    "LIST [FILTERBY (MODULE <name> | ACLCAT <category> | PATTERN <pattern>)]",
];
/// The most names in `COMMAND INFO`, whose reply is much larger than its request.
const NAMES_MAX: usize = 1024;
const PATTERN_MAX: usize = 1024;

fn is_supported(spec: &&Spec) -> bool {
    !matches!(spec.class, Class::Refused(_))
}

fn supported() -> impl Iterator<Item = &'static Spec> {
    spec::all().iter().filter(is_supported)
}

pub(super) fn run(command: &Command<'_>, out: &mut Output) -> Result<()> {
    let subcommand = command.args.get(1).map_or("info".into(), |word| keyword(word));
    match (subcommand.as_str(), command.args.get(2..).unwrap_or_default()) {
        ("count", []) => out.count(supported().count() as u64),
        ("info", []) => {
            out.array(supported().count() as u64);
            supported().for_each(|spec| describe(spec, out));
        }
        ("info", names) if names.len() <= NAMES_MAX => {
            out.array(names.len() as u64);
            for name in names {
                match spec::find(name).filter(is_supported) {
                    Some(spec) => describe(spec, out),
                    None => out.null(),
                }
            }
        }
        ("list", filter) => out.bulks(&list(filter)?),
        ("getkeys", args @ [name, ..]) => {
            spec::find(name).ok_or(Fault::reply("ERR Invalid command specified"))?;
            let target = Command::new(Args::from_slice(args))
                .map_err(|_| Fault::reply("ERR Invalid number of arguments specified for command"))?;
            let keys = target.keys();
            if keys.is_empty() && target.spec.class != Class::Script {
                return Err(Fault::reply("ERR The command has no key arguments"));
            }
            out.bulks(&keys);
        }
        // After an error, `redis-cli` uses its built-in help.
        ("docs", _) => return Err(unsupported("command docs", "see the Redis documentation")),
        _ => other_subcommand(command, USAGE, out)?,
    }
    Ok(())
}

fn list(filter: &[&[u8]]) -> Result<Vec<&'static str>> {
    let names = |keep: &dyn Fn(&Spec) -> bool| {
        Ok(supported().filter(|spec| keep(spec)).map(|spec| spec.name).collect())
    };
    let (kind, value) = match filter {
        [] => return names(&|_| true),
        [word, kind, value] if keyword(word) == "filterby" => (keyword(kind), value),
        _ => return Err(Fault::SYNTAX),
    };
    check_size("a filter", value.len(), PATTERN_MAX)?;
    let value = value.to_ascii_lowercase();
    match kind.as_str() {
        "module" => Ok(Vec::new()),
        "aclcat" => names(&|spec| spec.categories().any(|category| category.as_bytes()[1..] == value)),
        "pattern" => names(&|spec| glob::matches(&value, spec.name.as_bytes())),
        _ => Err(Fault::SYNTAX),
    }
}

fn describe(spec: &Spec, out: &mut Output) {
    out.array(10);
    out.bulk(spec.name.as_bytes());
    out.integer(spec.arity.into());
    out.set(spec.flag_names().count() as u64);
    spec.flag_names().for_each(|flag| out.simple(flag));
    [spec.first_key, spec.last_key, spec.step].into_iter().for_each(|position| out.integer(position.into()));
    out.set(spec.categories().count() as u64);
    spec.categories().for_each(|category| out.simple(category));
    // Tips, key specifications and subcommands, which only Redis Cluster clients need.
    (0..3).for_each(|_| out.set(0));
}
