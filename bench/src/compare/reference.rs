//! The other servers' speeds on this machine, taken from an earlier comparison.

use std::{fs, path::Path};

use serde::Deserialize;

use super::works::{Server, Work};
use crate::Failure;

/// The fields of an [`super::outcome::Outcome`] that are read back. The entries of query suites have none of them.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Earlier {
    work: String,
    versus: String,
    medians: [f64; 2],
}

/// Replaces the built-in reference of each workload that the JSON file has.
///
/// # Errors
/// If the file is not the output of a comparison, or has none of the workloads.
pub fn load(path: &Path, works: &mut [Work]) -> Result<(), Failure> {
    fs::read_to_string(path)
        .map_err(|error| error.to_string())
        .and_then(|json| apply(&json, works))
        .map_err(|error| format!("--reference {}: {error}", path.display()).into())
}

fn apply(json: &str, works: &mut [Work]) -> Result<(), String> {
    let entries: Vec<Earlier> = serde_json::from_str(json.trim_start_matches('\u{feff}'))
        .map_err(|error| format!("expected a file written by `compare --json`: {error}"))?;
    let mut is_used = false;
    for work in works {
        let found = entries.iter().find(|entry| entry.work == work.name && entry.versus == work.versus);
        let Some(&Earlier { medians: [_, theirs], .. }) = found else { continue };
        if theirs <= 0.0 {
            return Err(format!("`{}` has no result for {}", work.name, work.versus));
        }
        // A slower Twofold is a result, not a sign of a busy machine.
        work.reference = (work.theirs.server != Server::Twofold).then_some(theirs);
        is_used = true;
    }
    if is_used { Ok(()) } else { Err("the file has none of the selected workloads".into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        compare::{
            outcome::{Outcome, Round},
            works::WORKS,
        },
        report::PhaseResult,
    };

    fn outcome(work: &Work, speeds: &[f64]) -> Outcome {
        let result = |per_second| PhaseResult { per_second, ..PhaseResult::default() };
        let round = |theirs: &f64| Round { ours: result(1.0), theirs: result(*theirs), stolen: 0.0 };
        Outcome::new(work, speeds.iter().map(round).collect())
    }

    #[test]
    fn a_slower_machine_is_judged_by_its_own_results() {
        let mut works = [WORKS[0], WORKS[1]];
        let first = outcome(&works[0], &[100.0]);
        assert_eq!(first.valid, 0);
        apply(&serde_json::to_string(&[first]).unwrap(), &mut works).unwrap();
        assert_eq!(outcome(&works[0], &[95.0, 60.0, 110.0]).valid, 2);
        assert_eq!(works[1], WORKS[1]);
    }

    #[test]
    fn unusable_files_are_refused() {
        let empty = serde_json::to_string(&[outcome(&WORKS[0], &[0.0])]).unwrap();
        for (json, cause) in [("{}", "compare --json"), ("[{}]", "none of the"), (&empty, "no result")] {
            let error = apply(json, &mut [WORKS[0]]).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
