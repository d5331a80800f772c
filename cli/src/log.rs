//! `twofold log`: what has happened to the cluster, and why.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use prost_types::Timestamp;
use serde_json::json;
use tokio::time::sleep;
use twofold_grpc::management::{LogEntry, LogRequest};

use crate::{
    CALL_TIMEOUT, Management,
    client::{Client, Failure},
};

/// Wait until management nodes are asked again that are away.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// What is to be shown.
#[derive(clap::Args)]
pub struct Log {
    #[command(flatten)]
    at: Management,
    /// Keep printing new entries until Ctrl-C.
    #[arg(long, short)]
    follow: bool,
    /// Show only the last N entries.
    #[arg(long = "last", short = 'n', value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    last: Option<u32>,
    /// Show only entries newer than an age (90s, 10m, 3h, 2d) or a time (2026-12-24T18:00:00Z).
    #[arg(long, value_name = "TIME", value_parser = since)]
    since: Option<Since>,
    /// Print JSON, one entry per line.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Since {
    Ago(Duration),
    Time(u64),
}

impl Since {
    /// In milliseconds since 1970.
    fn millis(self) -> u64 {
        match self {
            Since::Ago(span) => {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                now.saturating_sub(span).as_millis() as u64
            }
            Since::Time(millis) => millis,
        }
    }
}

fn since(text: &str) -> Result<Since, String> {
    let wrong =
        || "expected an age such as 90s, 10m, 3h or 2d, or a time such as 2026-12-24T18:00:00Z".to_string();
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &text[digits.len()..] {
        "s" => 1,
        "m" => 60,
        "h" => 60 * 60,
        "d" => 24 * 60 * 60,
        _ => {
            let time: Timestamp = text.parse().map_err(|_| wrong())?;
            let seconds = u64::try_from(time.seconds).map_err(|_| wrong())?;
            return Ok(Since::Time(seconds * 1000 + time.nanos as u64 / 1_000_000));
        }
    };
    let seconds = digits.parse::<u64>().ok().and_then(|count| count.checked_mul(unit)).ok_or_else(wrong)?;
    Ok(Since::Ago(Duration::from_secs(seconds)))
}

/// A time as people write it, in UTC.
fn time(at_ms: u64) -> String {
    let time = Timestamp { seconds: (at_ms / 1000) as i64, nanos: 0 }.to_string();
    format!("{}.{:03}Z", time.trim_end_matches('Z'), at_ms % 1000)
}

fn line(LogEntry { at_ms, warning, text }: &LogEntry, json: bool) -> String {
    let time = time(*at_ms);
    match json {
        true => json!({ "time": time, "at_ms": at_ms, "warning": warning, "text": text }).to_string(),
        false => format!("{time} {} {text}", if *warning { '!' } else { ' ' }),
    }
}

impl Log {
    /// Prints it.
    ///
    /// # Errors
    /// If no management node answers; who follows waits for one that does.
    pub async fn run(self) -> Result<(), Failure> {
        let after_ms = self.since.map_or(0, Since::millis);
        let mut request = LogRequest { after_ms, last: self.last.unwrap_or(0), follow: self.follow };
        let mut client = Client::connect(&self.at.mgm, CALL_TIMEOUT).await?;
        loop {
            let ended = self.print(&mut client, &mut request).await;
            if !self.follow {
                return ended;
            }
            if let Err(Failure(text)) = ended {
                eprintln!("twofold: {text}; retrying");
            }
            client = loop {
                sleep(ASK_AGAIN).await;
                if let Ok(client) = Client::connect(&self.at.mgm, CALL_TIMEOUT).await {
                    break client;
                }
            };
        }
    }

    /// Prints what one management node says, and notes in `request` where to go on.
    async fn print(&self, client: &mut Client, request: &mut LogRequest) -> Result<(), Failure> {
        let mut entries = client.log(*request).await?;
        while let Some(entry) = entries.message().await? {
            println!("{}", line(&entry, self.json));
            (request.after_ms, request.last) = (entry.at_ms, 0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_written() {
        assert_eq!(since("90s"), Ok(Since::Ago(Duration::from_secs(90))));
        assert_eq!(since("2d"), Ok(Since::Ago(Duration::from_secs(172_800))));
        assert_eq!(since("2026-12-24T18:00:00.5Z"), Ok(Since::Time(1_798_135_200_500)));
        assert_eq!(time(1_798_135_200_005), "2026-12-24T18:00:00.005Z");
        for wrong in
            ["", "m", "5", "5 m", "5w", "-5m", "yesterday", "99999999999999999999d", "1950-01-01T00:00:00Z"]
        {
            assert!(since(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_entry_is_a_line() {
        let entry = LogEntry { at_ms: 1_798_135_200_005, warning: true, text: "data2 is dropped".into() };
        assert_eq!(line(&entry, false), "2026-12-24T18:00:00.005Z ! data2 is dropped");
        let json: serde_json::Value = serde_json::from_str(&line(&entry, true)).unwrap();
        assert_eq!((&json["warning"], &json["text"]), (&true.into(), &"data2 is dropped".into()));
    }
}
