//! Logs go to stderr, a line each.

use std::{
    env, fmt,
    fs::File,
    io::{self, Write},
    os::{fd::AsFd, unix::fs::MetadataExt},
    process::ExitCode,
    str::FromStr,
};

use tracing::{Level, Metadata};
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    fmt::MakeWriter,
    layer::SubscriberExt,
    util::SubscriberInitExt,
};

/// How log lines look.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Format {
    /// For people.
    #[default]
    Text,
    /// For programs: one JSON object a line.
    Json,
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Format, String> {
        match text {
            "text" => Ok(Format::Text),
            "json" => Ok(Format::Json),
            other => Err(format!("'{other}' is not a log format; use 'text' or 'json'")),
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Format::Text => "text",
            Format::Json => "json",
        })
    }
}

/// Sends this process's log to stderr. `filter` is a level, or levels per module, separated by commas.
///
/// # Errors
/// If the filter cannot be read.
///
/// # Panics
/// Panics if called twice.
pub fn init(format: Format, filter: &str) -> Result<(), String> {
    let filter = parse(filter)?;
    let lines = Lines { to_journal: is_journal() };
    let builder = tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).with_writer(lines);
    match format {
        Format::Text => {
            builder.with_ansi(io::IsTerminal::is_terminal(&io::stderr())).finish().with(filter).init();
        }
        Format::Json => builder.json().flatten_event(true).finish().with(filter).init(),
    }
    Ok(())
}

/// Sets up the log, the flight recorder and the panic hook of a node's process.
///
/// # Errors
/// The exit code, after reporting that the filter cannot be read.
pub fn init_node(format: Format, filter: &str) -> Result<(), ExitCode> {
    if let Err(error) = init(format, filter) {
        eprintln!(
            "--log '{filter}': {error}; specify a level (info) or per-module levels (twofold_runtime=debug)"
        );
        return Err(ExitCode::from(crate::EXIT_DO_NOT_RESTART));
    }
    crate::panics::install();
    Ok(())
}

/// Whether stderr is the journal of systemd (systemd.exec(5), `$JOURNAL_STREAM`).
fn is_journal() -> bool {
    let stderr = io::stderr().as_fd().try_clone_to_owned().and_then(|stderr| File::from(stderr).metadata());
    let own = stderr.map(|stderr| format!("{}:{}", stderr.dev(), stderr.ino()));
    own.is_ok_and(|own| env::var("JOURNAL_STREAM").is_ok_and(|stream| stream == own))
}

/// Writes lines to stderr.
struct Lines {
    to_journal: bool,
}

/// Writes a line behind what the journal takes for its priority (sd-daemon(3)).
struct Line(&'static str);

impl<'w> MakeWriter<'w> for Lines {
    type Writer = Line;

    fn make_writer(&'w self) -> Line {
        Line("")
    }

    fn make_writer_for(&'w self, meta: &Metadata<'_>) -> Line {
        Line(match *meta.level() {
            _ if !self.to_journal => "",
            Level::ERROR => "<3>",
            Level::WARN => "<4>",
            Level::INFO => "<6>",
            Level::DEBUG | Level::TRACE => "<7>",
        })
    }
}

impl Write for Line {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // At once, or lines of several threads would be mixed.
        io::stderr().write_all(&[self.0.as_bytes(), line].concat())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn parse(filter: &str) -> Result<Targets, String> {
    // A level that is misspelt would be taken for a module, and none for «error».
    let is_level = |text: &str| !text.is_empty() && text.parse::<LevelFilter>().is_ok();
    let misspelt = filter.split(',').map(str::trim).find(|part| !part.contains('=') && !is_level(part));
    if let Some(part) = misspelt {
        return Err(format!("'{part}' is not a log level (off, error, warn, info, debug or trace)"));
    }
    filter.parse().map_err(|error: tracing_subscriber::filter::ParseError| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_read_as_they_are_written() {
        for format in [Format::Text, Format::Json] {
            assert_eq!(format.to_string().parse(), Ok(format));
        }
        assert!("xml".parse::<Format>().unwrap_err().contains("'xml'"));
    }

    #[test]
    fn filters_are_a_level_or_levels_per_module() {
        for filter in ["info", "WARN", "off", "info,twofold_runtime=debug", "twofold_runtime::driver=trace"] {
            assert!(parse(filter).is_ok(), "{filter}");
        }
        for filter in ["", "inof", "info,debgu", "twofold_runtime=inof"] {
            assert!(parse(filter).is_err(), "{filter}");
        }
    }
}
