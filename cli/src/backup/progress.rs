//! Reports on standard error: a progress bar on a terminal, and plain lines otherwise.

use std::{
    cell::RefCell,
    io::{Write, stderr},
    time::{Duration, Instant},
};

use indicatif::ProgressBar;
use twofold_backup::Observer;

const LINE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Progress(RefCell<Option<Phase>>);

struct Phase {
    name: &'static str,
    /// Dropping the bar erases it.
    bar: ProgressBar,
    line_due: Instant,
}

impl Progress {
    /// Erases the bar.
    pub fn clear(&self) {
        self.0.take();
    }
}

impl Observer for Progress {
    fn progress(&self, name: &'static str, done: usize, total: usize) {
        let mut phase = self.0.borrow_mut();
        phase.take_if(|phase| phase.name != name);
        let Phase { bar, line_due, .. } = phase.get_or_insert_with(|| Phase {
            name,
            bar: crate::transfer::progress(Some(total as u64), name),
            line_due: Instant::now(),
        });
        bar.set_length(total as u64);
        bar.set_position(done as u64);
        if bar.is_hidden() && Instant::now() >= *line_due {
            *line_due = Instant::now() + LINE_INTERVAL;
            print(&format!("{name}: {}%", 100 * done / total.max(1)));
        }
    }

    fn note(&self, text: &str) {
        self.clear();
        print(text);
    }

    fn warn(&self, text: &str) {
        self.note(&format!("warning: {text}"));
    }
}

/// A closed or full standard error must not end a backup.
fn print(line: &str) {
    _ = writeln!(stderr(), "{line}");
}
