//! Runs seeds: one, many, or fresh ones until time is up.
#![expect(
    clippy::disallowed_types,
    reason = "a tool, not a machine: fresh seeds and time are how it is used"
)]

use std::{
    process::ExitCode,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use clap::Parser;
use twofold_datanode::mutation::Mutation;
use twofold_sim::{
    many::{find, run_many, spread, try_run},
    scenario::{Profile, Scenario, has_moves, has_streams, sql_style},
};

/// Simulates whole clusters.
#[derive(Parser, Debug)]
struct Arguments {
    /// First seed to run [default: derived from the current time]
    #[arg(long)]
    seed: Option<u64>,
    /// Number of consecutive seeds to run.
    #[arg(long, default_value_t = 1)]
    count: u64,
    /// Print every event of a single seed.
    #[arg(long, conflicts_with_all = ["count", "soak"])]
    trace: bool,
    /// Run consecutive seeds for this many minutes.
    #[arg(long, conflicts_with = "count")]
    soak: Option<u64>,
    /// Inject this deliberate bug into all workers; `all` runs each mutation until it is detected.
    #[arg(long)]
    mutation: Option<String>,
    /// Run the `--mutation` scenario without the bug; with `all`, run every mutation's scenario for each
    /// seed.
    #[arg(long, requires = "mutation")]
    control: bool,
    /// Use this fault profile regardless of the seed.
    #[arg(long, value_enum, ignore_case = true, conflicts_with = "mutation")]
    profile: Option<Profile>,
    /// Skip the seeds without change streams.
    #[arg(long, conflicts_with = "mutation")]
    streams: bool,
    /// Skip the seeds without partition moves.
    #[arg(long, conflicts_with = "mutation")]
    moves: bool,
    /// Skip the seeds without SQL schedules or an online table copy.
    #[arg(long, conflicts_with = "mutation")]
    schedules: bool,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    threads: usize,
}

fn mutations(name: &str) -> Result<Vec<Mutation>, String> {
    let named = |mutation: &Mutation| name == "all" || format!("{mutation:?}") == name;
    let found: Vec<Mutation> = Mutation::ALL.iter().copied().filter(named).collect();
    if found.is_empty() {
        return Err(format!("unknown mutation '{name}'; expected 'all' or one of {:?}", Mutation::ALL));
    }
    Ok(found)
}

/// Looks for each deliberate fault; whether all were found.
fn find_all(threads: usize, first: u64, count: u64) -> bool {
    let look = |&mutation: &Mutation| {
        let started = Instant::now();
        (find(mutation, first..=first.saturating_add(count - 1)), started.elapsed())
    };
    let mut all = true;
    spread(threads, Mutation::ALL.iter().copied(), look, |mutation, (found, took)| {
        match found {
            Ok((seed, problem)) => {
                println!("{mutation:?}: {problem}\n  after {} seeds, {took:.1?}", seed - first + 1);
            }
            Err(problem) => {
                println!("{mutation:?}: FAILED, {took:.1?}: {problem}");
                all = false;
            }
        }
        true
    });
    all
}

fn trace(scenario: &Scenario) -> bool {
    match try_run(scenario, Some(Box::new(|line: &str| println!("{line}")))) {
        Ok(_) => true,
        Err(problem) => {
            println!("FAILED {problem}");
            false
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let fresh = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_micros() as u64);
    let first = arguments.seed.unwrap_or(fresh);
    let count = arguments.count.max(1);
    let mutations = match arguments.mutation.as_deref().map_or(Ok(vec![]), mutations) {
        Ok(mutations) => mutations,
        Err(error) => {
            eprintln!("twofold-sim: {error}");
            return ExitCode::from(2);
        }
    };
    if mutations.len() > 1 && !arguments.control {
        let all = find_all(arguments.threads, first, count);
        return if all { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let scenarios = |seed| {
        if mutations.is_empty() {
            return vec![
                arguments.profile.map_or_else(|| Scenario::generate(seed), |of| Scenario::of(seed, of)),
            ];
        }
        let control = arguments.control;
        mutations.iter().map(|&of| Scenario { control, ..Scenario::for_mutation(seed, of) }).collect()
    };
    if arguments.trace {
        let all = scenarios(first).iter().all(trace);
        return if all { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let started = Instant::now();
    let seeds = (first..)
        .filter(|&seed| (!arguments.streams || has_streams(seed)) && (!arguments.moves || has_moves(seed)))
        .filter(|&seed| !arguments.schedules || sql_style(seed).is_some())
        .zip(0u64..)
        .take_while(|&(_, done)| match arguments.soak {
            Some(minutes) => started.elapsed().as_secs() < minutes * 60,
            None => done < count,
        });
    let (mut run, mut failed) = (0u64, Vec::new());
    run_many(arguments.threads, seeds.flat_map(|(seed, _)| scenarios(seed)), |scenario, result| {
        run += 1;
        match result {
            Ok(report) => {
                println!(
                    "seed {}: {:?}, {} transactions, {} faults, {} steps, {:.1?} of true time, digest {:016x}",
                    scenario.seed,
                    scenario.profile,
                    report.transactions,
                    report.faults,
                    report.steps,
                    report.took,
                    report.digest
                );
                if count == 1 && arguments.soak.is_none() {
                    report.marks.iter().for_each(|(name, count)| println!("  {count:8} {name}"));
                } else if arguments.moves {
                    println!("  {} rows moved", report.marks["a row was moved to another node group"]);
                }
            }
            Err(problem) => {
                println!("FAILED {problem}");
                failed.push(scenario.seed);
            }
        }
        true
    });
    println!("{run} runs in {:.1?}, {} failed: {failed:?}", started.elapsed(), failed.len());
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
