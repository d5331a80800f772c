//! Figures of a process, in the text format of Prometheus (<https://prometheus.io/docs/specs/om/open_metrics_spec/>).

use std::{
    array,
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::ready,
    sync::{Arc, Mutex, PoisonError},
};

use hyper::{
    Method, Request, Response, StatusCode,
    header::{ALLOW, HeaderValue},
};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet, text::encode},
    metrics::{
        MetricType,
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::{ConstGauge, Gauge},
        info::Info,
    },
    registry::Registry,
};
use rustix::time::{ClockId, clock_gettime};
use twofold_proto::{
    figure::{Figure, FigureKind, Times},
    machine::Machine,
};

use crate::{
    Clock,
    http::{self, Body, Clients},
    memory,
};

/// Of the names of all figures but those that every process has.
const PREFIX: &str = "twofold";
const CONTENT: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

type ByThread<T> = Family<Vec<(&'static str, String)>, T>;

/// All figures of a process.
#[derive(Clone)]
pub struct Metrics {
    registry: Arc<Mutex<Registry>>,
    drivers: Drivers,
    machines: Machines,
}

/// What the machines have told last, by thread.
#[derive(Clone, Default, Debug)]
struct Machines(Arc<Mutex<BTreeMap<String, Vec<Figure>>>>);

impl Collector for Machines {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let threads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A name is described once, with the figures of all threads below it.
        let mut families: BTreeMap<_, Vec<(&str, &Figure)>> = BTreeMap::new();
        for (thread, figures) in &*threads {
            for figure in figures {
                let is_counter = matches!(figure.kind, FigureKind::Counter);
                families.entry((figure.name, figure.group, is_counter)).or_default().push((thread, figure));
            }
        }
        let mut families: Vec<_> = families.into_values().collect();
        families.sort_by_cached_key(|figures| family(figures[0].1).0);
        for figures in families {
            let (_, first) = figures[0];
            let (name, kind) = family(first);
            let mut described = encoder.encode_descriptor(&name, first.help, None, kind)?;
            if let [("", figure @ Figure { label: None, .. })] = figures[..] {
                encode_value(figure, kind, described)?;
                continue;
            }
            for (thread, figure) in figures {
                let thread = Some(("thread", thread)).filter(|(_, name)| !name.is_empty());
                let own = figure.label.as_ref().map(|(name, value)| (*name, &**value));
                let labels: Vec<(&str, &str)> = thread.into_iter().chain(own).collect();
                encode_value(figure, kind, described.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

/// The name and type of a figure's metric family.
fn family(figure: &Figure) -> (String, MetricType) {
    let name = format!("{}_{}", figure.group, figure.name);
    match figure.kind {
        // A gauge was released under the same name. OpenMetrics allows both series only if this one is untyped.
        FigureKind::Counter if name == "worker_write_sets" => (name + "_total", MetricType::Unknown),
        FigureKind::Counter => (name, MetricType::Counter),
        FigureKind::Gauge => (name, MetricType::Gauge),
        FigureKind::Histogram(_) => (name, MetricType::Histogram),
    }
}

fn encode_value(figure: &Figure, kind: MetricType, mut encoder: MetricEncoder<'_>) -> fmt::Result {
    match figure.kind {
        FigureKind::Counter if matches!(kind, MetricType::Counter) => {
            ConstCounter::new(figure.value).encode(encoder)
        }
        FigureKind::Counter | FigureKind::Gauge => {
            ConstGauge::new(i64::try_from(figure.value).unwrap_or(i64::MAX)).encode(encoder)
        }
        FigureKind::Histogram(counts) => {
            let buckets: [_; Times::BUCKETS] =
                array::from_fn(|bucket| (Times::bound(bucket), counts[bucket]));
            encoder.encode_histogram::<NoLabelSet>(
                figure.value as f64 / 1e9,
                counts.iter().sum(),
                &buckets,
                None,
            )
        }
    }
}

/// Figures that are asked for when they are read, of the process as a whole.
struct Asked<F>(F);

impl<F> fmt::Debug for Asked<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Asked")
    }
}

impl<F: Fn(&mut dyn FnMut(Figure)) + Send + Sync + 'static> Collector for Asked<F> {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let machines = Machines::default();
        let mut figures = Vec::new();
        self.0(&mut |figure| figures.push(figure));
        machines.tell("", figures);
        machines.encode(encoder)
    }
}

/// What a process is told by whatever it does, by the names that all clients of Prometheus have for it
/// (<https://prometheus.io/docs/instrumenting/writing_clientlibs/#process-metrics>).
#[derive(Debug)]
struct Process;

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let time = clock_gettime(ClockId::ProcessCPUTime);
        let seconds = time.tv_sec as f64 + time.tv_nsec as f64 / 1e9;
        let (name, help) = ("process_cpu_seconds", "CPU time, user and system");
        let described = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(seconds).encode(described)?;
        let Some(resident) = memory::status_bytes("VmRSS:") else { return Ok(()) };
        let (name, help) = ("process_resident_memory_bytes", "Resident memory size");
        ConstGauge::new(resident as i64).encode(encoder.encode_descriptor(
            name,
            help,
            None,
            MetricType::Gauge,
        )?)
    }
}

/// The first name that two metric families of a page both claim, or the first series that appears twice. OpenMetrics
/// parsers reject such a page.
fn collision(page: &str) -> Option<String> {
    let (mut names, mut series) = (BTreeSet::new(), BTreeSet::new());
    page.lines().find_map(|line| {
        let (subject, last) = line.rsplit_once(' ')?;
        let Some(family) = subject.strip_prefix("# TYPE ") else {
            return (!line.starts_with('#') && !series.insert(subject)).then(|| subject.into());
        };
        let suffixes: &[&str] = match last {
            "counter" => &["", "_total", "_created"],
            "histogram" => &["", "_bucket", "_count", "_sum", "_created"],
            "info" => &["", "_info"],
            _ => &[""],
        };
        suffixes.iter().map(|suffix| format!("{family}{suffix}")).find(|name| !names.insert(name.clone()))
    })
}

impl Machines {
    fn tell(&self, thread: &str, figures: Vec<Figure>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(thread.into(), figures);
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics")
    }
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

impl Metrics {
    /// With the process's version, time and memory, and the figures of its drivers and their machines.
    pub fn new() -> Metrics {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(Process));
        let own = registry.sub_registry_with_prefix(PREFIX);
        let version = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
        own.register("build", "Build information", version);
        let (drivers, machines) = (Drivers::default(), Machines::default());
        drivers.register(own);
        own.register_collector(Box::new(machines.clone()));
        Metrics { registry: Arc::new(Mutex::new(registry)), drivers, machines }
    }

    /// Adds figures of the process as a whole, which are asked for whenever somebody wants to see them.
    pub fn ask(&self, figures: impl Fn(&mut dyn FnMut(Figure)) + Send + Sync + 'static) {
        let mut registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        registry.sub_registry_with_prefix(PREFIX).register_collector(Box::new(Asked(figures)));
    }

    /// The figures of the driver of this thread.
    pub fn driver(&self, thread: &str) -> DriverMetrics {
        DriverMetrics { thread: thread.into(), machines: self.machines.clone(), ..self.drivers.of(thread) }
    }

    /// All figures as text.
    // Instruction counts exclude this function by its name.
    #[inline(never)]
    pub fn text(&self) -> String {
        let mut text = String::new();
        let registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        encode(&mut text, &registry).expect("a String takes any text");
        debug_assert_eq!(collision(&text), None, "two metrics have the same name");
        text
    }

    /// What a machine says of itself that has no driver, for the thread of this name. To be called about once a second.
    pub fn tell(&self, thread: &str, machine: &impl Machine) {
        self.machines.tell(thread, figures(machine));
    }

    /// Answers `GET /metrics` over HTTP/1.1, until it is dropped.
    pub async fn serve(self, clients: impl Into<Clients>) {
        http::serve(clients, move |request| ready(self.answer(&request))).await;
    }

    /// Answers a request, if it is for `/metrics`.
    pub fn answer<T>(&self, request: &Request<T>) -> Response<Body> {
        match (request.method(), request.uri().path()) {
            (&Method::GET | &Method::HEAD, "/metrics") => http::answer(StatusCode::OK, CONTENT, self.text()),
            (_, "/metrics") => {
                let mut refusal = http::answer(StatusCode::METHOD_NOT_ALLOWED, "text/plain", "");
                refusal.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
                refusal
            }
            _ => http::answer(StatusCode::NOT_FOUND, "text/plain", "not found; metrics are at /metrics\n"),
        }
    }
}

/// What a machine says of itself, and when.
fn figures(machine: &impl Machine) -> Vec<Figure> {
    let help = "Time when the thread last reported its metrics, in milliseconds since system boot";
    let mut figures = vec![Figure::gauge("thread", "told_ms", help, Clock.now().0 / 1_000_000)];
    machine.figures(&mut |figure| figures.push(figure));
    figures
}

macro_rules! driver_counters {
    ($($(#[doc = $help:literal])+ $name:ident;)*) => {
        /// What a driver counts in a turn.
        #[derive(Clone, Copy, Default, Debug)]
        pub(crate) struct Tally {
            $(pub $name: u64,)*
        }

        #[derive(Clone, Default)]
        struct Drivers {
            $($name: ByThread<Counter>,)*
            connections: ByThread<Gauge>,
            kept_bytes: ByThread<Gauge>,
            mailbox: ByThread<Gauge>,
        }

        /// The figures of one driver. The default is of nobody's concern.
        #[derive(Clone, Default, Debug)]
        pub struct DriverMetrics {
            $($(#[doc = $help])+ pub $name: Counter,)*
            /// Connections that are up; looked at once a second.
            pub connections: Gauge,
            /// Bytes that links keep until they are acknowledged; looked at once a second.
            pub kept_bytes: Gauge,
            /// Messages that wait in the mailbox; looked at once a second.
            pub mailbox: Gauge,
            thread: String,
            machines: Machines,
        }

        impl Drivers {
            fn register(&self, registry: &mut Registry) {
                $(registry.register(concat!("driver_", stringify!($name)), [$($help),+].concat().trim(), self.$name.clone());)*
                registry.register("driver_connections", "Open connections", self.connections.clone());
                registry.register("driver_kept_bytes", "Bytes kept until acknowledged", self.kept_bytes.clone());
                registry.register("driver_mailbox", "Messages waiting in the mailbox", self.mailbox.clone());
            }

            fn of(&self, thread: &str) -> DriverMetrics {
                let label = vec![("thread", thread.to_string())];
                DriverMetrics {
                    $($name: self.$name.get_or_create(&label).clone(),)*
                    connections: self.connections.get_or_create(&label).clone(),
                    kept_bytes: self.kept_bytes.get_or_create(&label).clone(),
                    mailbox: self.mailbox.get_or_create(&label).clone(),
                    ..DriverMetrics::default()
                }
            }
        }

        impl DriverMetrics {
            /// What the machine says of itself. Instruction counts exclude this function by its name.
            #[inline(never)]
            pub(crate) fn tell(&self, machine: &impl Machine) {
                self.machines.tell(&self.thread, figures(machine));
            }

            pub(crate) fn add(&self, tally: &Tally) {
                $(if tally.$name > 0 {
                    self.$name.inc_by(tally.$name);
                })*
            }
        }
    };
}

driver_counters! {
    /// Event-loop iterations
    turns;
    /// Frames read
    frames_in;
    /// Bytes read
    bytes_in;
    /// Read system calls
    reads;
    /// Bytes written
    bytes_out;
    /// Bytes read and written on the links that this process has opened to other availability zones
    cross_zone_bytes;
    /// Write system calls
    writes;
    /// Inputs from other threads
    messages;
    /// Connections established, inbound and outbound
    connects;
    /// Connections lost
    disconnects;
    /// Handshakes refused, inbound and outbound
    refusals;
    /// Connections closed because of a malformed frame
    malformed;
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };
    use twofold_proto::time::{Duration, Time};

    use super::*;
    use crate::Credentials;

    /// A machine that does nothing and tells one number.
    struct Teller(u64);

    impl Machine for Teller {
        type Input<'a> = ();
        type Effect = ();

        fn step(&mut self, _: Time, (): (), _: &mut Vec<()>) {}

        fn next_timeout(&self) -> Option<Time> {
            None
        }

        fn figures(&self, tell: &mut dyn FnMut(Figure)) {
            let kind = FigureKind::Counter;
            tell(Figure { kind, ..Figure::gauge("teller", "said", "What was said", self.0) });
            let mut times = Times::default();
            (1..=self.0).for_each(|ms| times.add(Duration::from_millis(ms)));
            tell(times.figure("teller", "duration_seconds", "How long it took"));
        }

        fn check(&self) {}
    }

    #[test]
    fn colliding_names_are_detected() {
        let collision_of = |figures: [(&'static str, FigureKind); 2]| {
            let (machines, mut registry, mut page) =
                (Machines::default(), Registry::default(), String::new());
            machines.tell(
                "w",
                figures.map(|(name, kind)| Figure { kind, ..Figure::gauge("worker", name, "", 1) }).into(),
            );
            registry.register_collector(Box::new(machines));
            encode(&mut page, &registry).unwrap();
            collision(&page)
        };
        let (gauge, counter) = (FigureKind::Gauge, FigureKind::Counter);
        let histogram = FigureKind::Histogram([0; Times::BUCKETS]);
        assert_eq!(collision_of([("a", counter), ("a", gauge)]).unwrap(), "worker_a");
        assert_eq!(collision_of([("a", counter), ("a_total", gauge)]).unwrap(), "worker_a_total");
        assert_eq!(collision_of([("a", histogram), ("a_count", gauge)]).unwrap(), "worker_a_count");
        assert_eq!(collision_of([("a", gauge), ("a", gauge)]).unwrap(), "worker_a{thread=\"w\"}");
        assert_eq!(collision_of([("write_sets", counter), ("write_sets", gauge)]), None);
    }

    #[tokio::test]
    async fn what_was_counted_is_served() {
        let metrics = Metrics::new();
        metrics.driver("w1").tell(&Teller(4));
        metrics.driver("w1").tell(&Teller(5));
        metrics.driver("w2").tell(&Teller(6));
        metrics.ask(|tell| tell(Figure::gauge("process", "threads", "Threads", 2)));
        metrics.driver("w1").add(&Tally { frames_in: 3, ..Tally::default() });
        metrics.driver("w1").add(&Tally { frames_in: 4, ..Tally::default() });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(metrics.serve((listener, Credentials::default())));
        let get = async |path: &str| {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            answer
        };
        let answer = get("/metrics").await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        let version = concat!("twofold_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"} 1\n");
        assert!(answer.contains(version), "{answer}");
        let value = |name: &str| {
            let line = answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|value| value.parse::<f64>().ok()).unwrap_or_else(|| panic!("no {name}: {answer}"))
        };
        assert!(value("process_cpu_seconds_total") > 0.0);
        assert!(value("process_resident_memory_bytes") > 1e6);
        assert!(answer.contains("twofold_driver_frames_in_total{thread=\"w1\"} 7\n"), "{answer}");
        assert!(answer.contains("# HELP twofold_driver_frames_in Frames read.\n"), "{answer}");
        let told = "# HELP twofold_teller_said What was said\n# TYPE twofold_teller_said counter\n\
                    twofold_teller_said_total{thread=\"w1\"} 5\ntwofold_teller_said_total{thread=\"w2\"} 6\n";
        assert!(answer.contains(told), "{answer}");
        let took = ["sum{thread=\"w1\"} 0.015", "count{thread=\"w1\"} 5"];
        let within = [
            ("0.000512", 0),
            ("0.001024", 1),
            ("0.002048", 2),
            ("0.004096", 4),
            ("0.008192", 5),
            ("+Inf", 5),
        ];
        let within = within.map(|(le, count)| format!("bucket{{le=\"{le}\",thread=\"w1\"}} {count}"));
        for told in took.map(String::from).iter().chain(&within) {
            assert!(
                answer.contains(&format!("\ntwofold_teller_duration_seconds_{told}\n")),
                "{told}: {answer}"
            );
        }
        assert!(
            answer.contains("# TYPE twofold_process_threads gauge\ntwofold_process_threads 2"),
            "{answer}"
        );
        assert!(answer.ends_with("# EOF\n"), "{answer}");
        assert!(get("/").await.starts_with("HTTP/1.1 404"));
        server.abort();
    }
}
