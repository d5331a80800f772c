//! Cluster times as text.

use jiff::Timestamp;
use twofold_proto::time::ClusterTime;

pub(crate) fn timestamp(time: ClusterTime) -> Timestamp {
    Timestamp::from_millisecond(time.0.try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX)
}

/// RFC 3339 in UTC, with milliseconds.
pub fn format(time: ClusterTime) -> String {
    format!("{:.3}", timestamp(time))
}

/// Reads RFC 3339. The offset is required, because a wrong guess would restore the wrong hour.
pub fn parse(text: &str) -> Option<ClusterTime> {
    text.parse::<Timestamp>().ok()?.as_millisecond().try_into().ok().map(ClusterTime)
}
