//! Reads what processes serve at `/metrics` and other paths of that port.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    time::{Duration, SystemTime},
};

use ring::hmac;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};
use twofold_proto::{
    config::{Address, CertificateId},
    time::Time,
};

use crate::{Credentials, http::HTTP, resolver, revocation, tcp};

/// A node that does not answer within this is paused, overloaded or gone.
const PATIENCE: Duration = Duration::from_secs(2);
/// Far more than any node has to say.
const ANSWER_BYTES_MAX: u64 = 16 << 20;
const SIGNATURE: &str = "twofold-signature";

/// An answer of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// Its clock, in whole seconds.
    pub clock: Option<SystemTime>,
    /// Its figures, in the text format of Prometheus.
    pub text: String,
    /// The certificate that it has presented.
    pub certificate: Option<CertificateId>,
}

impl Answer {
    /// The version of the node's program.
    pub fn version(&self) -> Option<&str> {
        let label = self.text.lines().find_map(|line| line.strip_prefix("twofold_build_info{version=\""))?;
        label.split_once('"').map(|(version, _)| version)
    }
}

/// A figure of a process.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Figure<'a> {
    /// Its name.
    pub name: &'a str,
    /// The thread that it is of, if it is not of all.
    pub thread: Option<&'a str>,
    /// Of a histogram's bucket, up to where it reaches.
    pub bound: Option<&'a str>,
    /// The table, file, link or peer that it is of, where there is one for each; quotes and backslashes in it have a backslash before them.
    pub of: Option<&'a str>,
    /// The number.
    pub value: f64,
}

/// Asks a node for its metrics.
///
/// # Errors
/// If it does not answer, or not as our nodes do.
pub async fn read(address: &Address, credentials: &Credentials) -> io::Result<Answer> {
    let (response, certificate) =
        request(address, credentials, "GET /metrics HTTP/1.1\r\n", PATIENCE).await?;
    parse(&response)
        .map(|answer| Answer { certificate, ..answer })
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "the response contains no metrics"))
}

/// The body that a node serves at `path`.
///
/// # Errors
/// If it does not respond with status 200 in time. The error has the node's reason, if it gave one.
pub async fn get(
    address: &Address,
    credentials: &Credentials,
    path: &str,
    patience: Duration,
) -> io::Result<String> {
    body(&request(address, credentials, &format!("GET {path} HTTP/1.1\r\n"), patience).await?.0, path)
}

/// Like [`get`], for a POST without a body that only a member of the cluster may send. `key` is the token key from the catalog.
pub async fn post_signed(
    address: &Address,
    credentials: &Credentials,
    key: &[u8],
    target: &str,
    patience: Duration,
) -> io::Result<String> {
    let head =
        format!("POST {target} HTTP/1.1\r\n{SIGNATURE}: {}\r\nContent-Length: 0\r\n", signature(key, target));
    body(&request(address, credentials, &head, patience).await?.0, target.split('?').next().unwrap_or(target))
}

/// Whether [`post_signed`] has sent a request with this key.
pub fn is_signed<T>(request: &hyper::Request<T>, key: &[u8]) -> bool {
    let target = request.uri().path_and_query().map_or("", |target| target.as_str());
    // Comparing their MACs keeps the time from revealing how much of a guess was right.
    let mac = hmac::Key::new(hmac::HMAC_SHA256, key);
    let expected = hmac::sign(&mac, signature(key, target).as_bytes());
    let given = request.headers().get(SIGNATURE);
    given.is_some_and(|given| hmac::verify(&mac, given.as_bytes(), expected.as_ref()).is_ok())
}

fn signature(key: &[u8], target: &str) -> String {
    let tag =
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), format!("node request {target}").as_bytes());
    tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn body(response: &str, path: &str) -> io::Result<String> {
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let reason = match head.strip_prefix("HTTP/").and_then(|head| head.split(' ').nth(1)) {
        Some("200") => return Ok(body.into()),
        Some("404") => format!("the node does not serve {path}"),
        Some(status) => format!("{:.200} (HTTP {status:.3})", body.trim()),
        None => "the response is not HTTP; check the port and the TLS settings".into(),
    };
    Err(io::Error::other(reason))
}

/// The whole response, with its headers, and the node's certificate. `head` is the request line and any headers of its own.
async fn request(
    address: &Address,
    credentials: &Credentials,
    head: &str,
    patience: Duration,
) -> io::Result<(String, Option<CertificateId>)> {
    let target = address.to_string();
    // A slow lookup is not the node's fault, so it happens before the timeout starts.
    resolver::resolve(&target).await?;
    let asked = async {
        let stream = tcp::connect(&target, patience).await?;
        let mut stream = credentials.connect(stream, &address.host, HTTP).await?;
        let certificate = stream.peer_certificates().and_then(<[_]>::first).and_then(revocation::id);
        let request = format!("{head}Host: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).await?;
        Ok((answer, certificate))
    };
    timeout(patience, asked).await.unwrap_or_else(|_| {
        let text = format!("no response within {} s", patience.as_secs());
        Err(io::Error::new(ErrorKind::TimedOut, text))
    })
}

fn parse(answer: &str) -> Option<Answer> {
    let (head, text) = answer.split_once("\r\n\r\n")?;
    let mut lines = head.lines();
    if lines.next()?.split(' ').nth(1) != Some("200") {
        return None;
    }
    let date =
        lines.filter_map(|line| line.split_once(": ")).find(|(name, _)| name.eq_ignore_ascii_case("date"));
    Some(Answer { clock: date.and_then(|(_, date)| time(date)), text: text.into(), certificate: None })
}

/// Reads a time as HTTP has it (RFC 9110, 5.6.7): `Sun, 06 Nov 1994 08:49:37 GMT`.
fn time(date: &str) -> Option<SystemTime> {
    httpdate::parse_http_date(date).ok()
}

/// All figures of an answer.
pub fn figures(text: &str) -> impl Iterator<Item = Figure<'_>> {
    text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let (told, value) = line.rsplit_once(' ')?;
        let (name, labels) = told.split_once('{').unwrap_or((told, ""));
        let mut figure = Figure { name, thread: None, bound: None, of: None, value: value.parse().ok()? };
        for (name, value) in label_values(labels) {
            match name {
                "thread" => figure.thread = Some(value),
                "le" => figure.bound = Some(value),
                "table" | "path" | "link" | "peer" | "zone" => figure.of = Some(value),
                _ => {}
            }
        }
        Some(figure)
    })
}

/// Names and values of labels, as in `a="1",b="2"}`.
fn label_values(mut labels: &str) -> impl Iterator<Item = (&str, &str)> {
    std::iter::from_fn(move || {
        let (name, rest) = labels.split_once("=\"")?;
        let mut is_escaped = false;
        let end = rest.find(|c| {
            let is_end = c == '"' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            is_end
        })?;
        labels = &rest[end + 1..];
        Some((name.trim_start_matches(','), &rest[..end]))
    })
}

/// The figures of each thread by name, without `twofold_`; those of the process as a whole under an empty one. A bucket's name ends in a
/// blank and its bound. What there is for each table or file is left out.
pub type Threads = BTreeMap<String, BTreeMap<String, f64>>;

/// When a thread has told its figures, in milliseconds.
const TOLD: &str = "thread_told_ms";

/// Follows the figures of a process.
#[derive(Clone, Debug, Default)]
pub struct Follower(Threads);

impl Follower {
    /// What it tells now. Counters become what they have grown by in a second, between the last two times that their thread has told
    /// anything: none the first time, and 0 if it has not told anything since the last. That means that it had nothing to do, if
    /// it was more than a second ago.
    pub fn hear(&mut self, now: Time, text: &str) -> Threads {
        let mut told = Threads::from([(String::new(), BTreeMap::from([(TOLD.into(), now.0 as f64 / 1e6)]))]);
        for Figure { name, thread, bound, value, .. } in figures(text).filter(|figure| figure.of.is_none()) {
            let name = name.strip_prefix("twofold_").unwrap_or(name);
            let name = bound.map_or_else(|| name.into(), |bound| format!("{name} {bound}"));
            told.entry(thread.unwrap_or_default().into()).or_default().insert(name, value);
        }
        let former = std::mem::replace(&mut self.0, told);
        let changes = |(thread, figures): (&String, _)| (thread.clone(), change(former.get(thread), figures));
        self.0.iter().map(changes).collect()
    }
}

fn change(former: Option<&BTreeMap<String, f64>>, figures: &BTreeMap<String, f64>) -> BTreeMap<String, f64> {
    let grown = |name: &str| Some(figures.get(name)? - former?.get(name)?);
    let changed = |(name, value): (&String, &f64)| {
        let is_of_histogram = || {
            name.contains("_bucket ") || name.ends_with("_seconds_sum") || name.ends_with("_seconds_count")
        };
        let counted = name.strip_suffix("_total").or_else(|| is_of_histogram().then_some(name));
        let Some(counted) = counted else { return Some((name.clone(), *value)) };
        let seconds = grown(TOLD)? / 1000.0;
        // A process that was started anew begins at 0.
        let rate = if seconds > 0.0 { (grown(name)? / seconds).max(0.0) } else { 0.0 };
        Some((counted.into(), rate))
    };
    figures.iter().filter_map(changed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_told_by_the_second() {
        let mut follower = Follower::default();
        let mut hear = |seconds: u64, told_ms: u64, reads: u64| {
            let text = format!(
                "twofold_thread_told_ms{{thread=\"w0\"}} {told_ms}\ntwofold_worker_reads_total{{thread=\"w0\"}} {reads}\n\
                 twofold_x_seconds_bucket{{le=\"0.1\",thread=\"w0\"}} {reads}\n\
                 twofold_worker_rows{{thread=\"w0\"}} 7\nprocess_cpu_seconds_total {}\n",
                1.5 * seconds as f64
            );
            let threads = follower.hear(Time::from_millis(1000 * seconds), &text);
            assert_eq!(threads["w0"]["worker_rows"], 7.0);
            assert_eq!(threads["w0"].get("x_seconds_bucket 0.1"), threads["w0"].get("worker_reads"));
            (threads["w0"].get("worker_reads").copied(), threads[""].get("process_cpu_seconds").copied())
        };
        assert_eq!(hear(1, 300, 1000), (None, None), "who knows since when");
        assert_eq!(hear(3, 2800, 6000), (Some(2000.0), Some(1.5)));
        assert_eq!(hear(5, 2800, 6000), (Some(0.0), Some(1.5)), "nothing new");
        assert_eq!(hear(7, 3800, 10), (Some(0.0), Some(1.5)), "started anew");
    }

    #[test]
    fn answers_are_read() {
        let answer = "HTTP/1.1 200 OK\r\ndate: Sun, 06 Nov 1994 08:49:37 GMT\r\n\r\n\
                      # HELP x X\nx{thread=\"w0\"} 3\ntwofold_build_info{version=\"0.2.0\"} 1\ny_total 4\nz 0.5\n\
                      x_bucket{le=\"0.1\",thread=\"w0\"} 2\nx_bucket{le=\"+Inf\"} 2\n\
                      rows{thread=\"w0\",table=\"a,\\\"}= {b\\\\\"} 5\n# EOF\n";
        let answer = parse(answer).unwrap();
        assert_eq!(answer.clock, Some(SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_777)));
        assert_eq!(answer.version(), Some("0.2.0"));
        let told: Vec<Figure> = figures(&answer.text).collect();
        let figure = |name, value| Figure { name, thread: None, bound: None, of: None, value };
        let x = Figure { thread: Some("w0"), ..figure("x", 3.0) };
        let bucket = Figure { bound: Some("+Inf"), ..figure("x_bucket", 2.0) };
        let of_thread = Figure { thread: Some("w0"), bound: Some("0.1"), ..bucket };
        let info = figure("twofold_build_info", 1.0);
        let of_table = Figure { thread: Some("w0"), of: Some(r#"a,\"}= {b\\"#), ..figure("rows", 5.0) };
        assert_eq!(told, [x, info, figure("y_total", 4.0), figure("z", 0.5), of_thread, bucket, of_table]);
        for strange in ["", "ERROR\r\n", "HTTP/1.1 404 Not Found\r\n\r\nnot found; metrics are at /metrics\n"]
        {
            assert_eq!(parse(strange), None, "{strange}");
        }
        for strange in ["", "yesterday", "Sun, 06 Nev 1994 08:49:37 GMT", "Sun, 99 Nov 1994 08:49:37 GMT"] {
            assert_eq!(time(strange), None, "{strange}");
        }
    }

    #[test]
    fn a_signature_holds_for_one_target_and_key() {
        let signed = signature(b"key", "/kill?connection=1");
        let request = |target| hyper::Request::post(target).header(SIGNATURE, &signed).body(()).unwrap();
        assert!(is_signed(&request("/kill?connection=1"), b"key"));
        assert!(!is_signed(&request("/kill?connection=2"), b"key"));
        assert!(!is_signed(&request("/kill?connection=1"), b"other"));
        assert!(!is_signed(&hyper::Request::post("/kill?connection=1").body(()).unwrap(), b"key"));
    }

    #[tokio::test]
    async fn a_node_that_is_not_there_is_an_error() {
        let address = Address { host: "127.0.0.1".into(), port: 1 };
        assert_eq!(
            read(&address, &Credentials::default()).await.unwrap_err().kind(),
            ErrorKind::ConnectionRefused
        );
    }
}
