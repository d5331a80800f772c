//! Steal time: CPU time that a hypervisor withholds from this machine. Neither the load average nor any process shows it.

use std::fs;

/// The largest share of the machine's time that may be stolen during a valid measurement.
pub const STOLEN_MAX: f64 = 0.05;

/// The machine's CPU time since it booted, in clock ticks.
#[derive(Clone, Copy, Default, Debug)]
pub struct Ticks {
    total: u64,
    stolen: u64,
}

impl Ticks {
    /// The current counts, or zeros if the system does not report them.
    pub fn now() -> Ticks {
        fs::read_to_string("/proc/stat").ok().and_then(|text| Ticks::parse(&text)).unwrap_or_default()
    }

    fn parse(stat: &str) -> Option<Ticks> {
        // Steal time is the eighth column. The guest times after it are already part of the user time.
        let columns = stat.lines().next()?.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = columns.map(|column| column.parse().ok()).collect::<Option<_>>()?;
        Some(Ticks { total: ticks.iter().sum(), stolen: *ticks.get(7)? })
    }

    /// The share of the time since `earlier` that was stolen, from 0 to 1.
    pub fn stolen_since(self, earlier: Ticks) -> f64 {
        self.stolen.saturating_sub(earlier.stolen) as f64
            / self.total.saturating_sub(earlier.total).max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stolen_share_is_read_from_proc_stat() {
        let before = Ticks::parse("cpu  100 0 50 800 0 0 0 50 7 0\ncpu0 1 2 3").unwrap();
        let after = Ticks::parse("cpu  200 0 70 830 0 0 0 100 90 0\n").unwrap();
        assert_eq!((after.stolen_since(before), after.stolen_since(after)), (0.25, 0.0));
        assert!(Ticks::parse("cpu  1 2 3 4").is_none());
    }
}
