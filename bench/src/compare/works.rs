//! What is compared, and what is to be reached.

/// Who is put load on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Server {
    /// The cluster.
    Twofold,
    /// memcached.
    Memcached,
    /// Redis, without a replica.
    Redis,
    /// Valkey, configured like [`Server::Redis`].
    Valkey,
    /// Redis with a replica, both with an append-only file.
    ReplicatedRedis,
    /// MariaDB, without a replica.
    MariaDb,
    /// MariaDB with a semi-synchronous replica.
    ReplicatedMariaDb,
    /// PostgreSQL, without a replica.
    PostgreSql,
}

/// Who puts it on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Client {
    /// `twofold-bench lookup`: the native client.
    Lookup,
    /// `twofold-bench memcached`.
    Memcached,
    /// `twofold-bench dbt2 run`.
    Dbt2,
    /// `sysbench`, with its own scripts.
    Sysbench,
    /// `sysbench prepare`, which loads a table with INSERT statements.
    Load,
    /// `redis-benchmark`.
    RedisBenchmark,
    /// `twofold-bench batches`.
    Batches,
    /// `twofold-bench execute`.
    Execute,
}

/// One side of a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Side {
    /// The server.
    pub server: Server,
    /// The client.
    pub client: Client,
    /// What it is told to do, beside where the server is and how long to measure.
    pub words: &'static str,
}

/// What is compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Quantity {
    /// Operations a second: the ratio should be no less than the target.
    PerSecond,
    /// The same for a minute.
    PerMinute,
    /// Median latency: the ratio should be no more than the target.
    Median,
    /// The servers' CPU time for each operation: the ratio should be no more than the target.
    ServerCpu,
}

/// Which of the targets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Part {
    /// Single-row operations by primary key through the native client
    Lookup,
    /// The API node's memcached frontend
    Memcached,
    /// sysbench workloads over the MySQL protocol
    Sql,
    /// TPC-C transactions, measured in New-Order transactions per minute
    Dbt2,
    /// TPC-H-derived and reporting queries, checked against MariaDB; runs only when named
    Queries,
    /// Statements as ORMs send them, at 1 and 32 connections, checked against MariaDB; runs only when named
    Everyday,
    /// UPDATE and DELETE of a million rows, checked against MariaDB; runs only when named
    Bulk,
    /// gRPC's Execute, against Redis; runs only when named
    Grpc,
    /// The Redis frontend, with redis-benchmark; runs only when named
    Redis,
    /// Batched reads over HTTP, against gRPC; runs only when named
    Http,
    /// Durable commits, against `memory` durability and against servers that flush at each commit; runs only when named
    Durability,
}

/// The same work on two servers, and what is to be reached.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Work {
    /// The target that it belongs to.
    pub part: Part,
    /// What is done.
    pub name: &'static str,
    /// Twofold's side.
    pub ours: Side,
    /// The other's.
    pub theirs: Side,
    /// Who that is.
    pub versus: &'static str,
    /// What counts.
    pub quantity: Quantity,
    /// Ours by theirs has to reach that. None where the comparison is for information.
    pub target: Option<f64>,
    /// What theirs has been measured at on such a machine, alone: operations a second, or microseconds. None where the
    /// other side is ours, too.
    pub reference: Option<f64>,
    /// CPU time of ours in all, in microseconds, at most.
    pub cpu_most: Option<f64>,
}

impl Work {
    /// Whether Twofold's client connects to the data nodes. It then uses their transport, and so must the other side's client.
    pub fn is_native(&self) -> bool {
        self.ours.client == Client::Lookup || self.ours.words.starts_with("--driver native")
    }
}

const fn native(words: &'static str) -> Side {
    Side { server: Server::Twofold, client: Client::Lookup, words }
}

const fn frontend(words: &'static str) -> Side {
    Side { server: Server::Twofold, client: Client::Memcached, words }
}

const fn memcached(words: &'static str) -> Side {
    Side { server: Server::Memcached, ..frontend(words) }
}

const fn redis(words: &'static str) -> Side {
    Side { server: Server::Redis, ..frontend(words) }
}

/// One of sysbench's scripts, here and on MariaDB.
const fn sysbench(script: &'static str, target: f64) -> Work {
    let ours = Side { server: Server::Twofold, client: Client::Sysbench, words: script };
    let theirs = Side { server: Server::MariaDb, ..ours };
    Work { part: Part::Sql, name: script, ours, theirs, versus: "MariaDB", target: Some(target), ..LOOKUP }
}

/// The same with PostgreSQL in the place of MariaDB.
const fn postgresql(script: &'static str) -> Work {
    let work = sysbench(script, 0.0);
    let theirs = Side { server: Server::PostgreSql, ..work.theirs };
    Work { theirs, versus: "PostgreSQL", target: None, ..work }
}

/// The same work with Valkey in the place of Redis.
const fn valkey(work: Work, versus: &'static str) -> Work {
    Work {
        theirs: Side { server: Server::Valkey, ..work.theirs },
        versus,
        target: None,
        cpu_most: None,
        ..work
    }
}

/// DBT2 on MariaDB, and here as it is said.
const fn dbt2(name: &'static str, words: &'static str, target: f64) -> Work {
    let ours = Side { server: Server::Twofold, client: Client::Dbt2, words };
    let theirs = Side { server: Server::MariaDb, words: SQL_DRIVER, ..ours };
    let (part, quantity) = (Part::Dbt2, Quantity::PerMinute);
    Work { part, name, ours, theirs, versus: "MariaDB by SQL", quantity, target: Some(target), ..LOOKUP }
}

const SQL_DRIVER: &str = "--driver sql --terminals 8";
const SETS_BY_50: &str = "--connections 50 --phases set";
const GETS_BY_50: &str = "--connections 50 --phases get";

const LOOKUP: Work = Work {
    part: Part::Lookup,
    name: "",
    ours: native(""),
    theirs: redis(""),
    versus: "",
    quantity: Quantity::PerSecond,
    target: Some(1.0),
    reference: None,
    cpu_most: None,
};

const MEMCACHED: Work = Work { part: Part::Memcached, versus: "memcached", ..LOOKUP };

const INSERTS: Work = Work {
    name: "inserts in batches",
    ours: native("--interface typed --definers 16 --in-flight 1600 --phases insert"),
    theirs: redis("--connections 16 --pipeline 100 --phases fill"),
    versus: "Redis SET, new keys, pipelined",
    reference: Some(655e3),
    ..LOOKUP
};

pub const UPDATES: Work = Work {
    name: "updates in batches",
    ours: native("--interface typed --definers 16 --in-flight 1600 --phases update"),
    theirs: redis("--connections 16 --pipeline 100 --phases set"),
    versus: "Redis SET pipelined",
    target: Some(1.3),
    reference: Some(489e3),
    ..LOOKUP
};

const EMBEDDED_UPDATES: Work = Work {
    name: "updates in batches, embed",
    ours: native("--definers 16 --in-flight 1600 --batch-limit 400 --phases update"),
    cpu_most: Some(3.0),
    ..UPDATES
};

const READS: Work = Work {
    name: "reads in batches",
    ours: native("--interface typed --definers 16 --in-flight 1600 --phases read"),
    theirs: redis("--connections 16 --multi-get 100 --phases get"),
    versus: "Redis MGET",
    target: Some(2.0),
    reference: Some(722e3),
    ..LOOKUP
};

const EMBEDDED_READS: Work = Work {
    name: "reads in batches, embed",
    ours: native("--definers 16 --in-flight 1600 --phases read"),
    target: Some(3.0),
    cpu_most: Some(0.9),
    ..READS
};

const CALLERS_READS: Work = Work {
    name: "reads, 50 callers",
    ours: native("--interface table --mode callers --callers 50 --phases read"),
    theirs: redis(GETS_BY_50),
    versus: "Redis GET, 50 connections",
    target: Some(3.0),
    reference: Some(99e3),
    ..LOOKUP
};

const CALLERS_UPDATES: Work = Work {
    name: "updates, 50 callers",
    ours: native("--interface table --mode callers --callers 50 --phases update"),
    theirs: redis(SETS_BY_50),
    versus: "Redis SET, 50 connections",
    target: Some(2.0),
    reference: Some(94e3),
    ..LOOKUP
};

const PROCEDURES: Work = {
    let work = dbt2("DBT2 by stored procedures", "--driver procedures --terminals 8", 2.0);
    Work {
        theirs: Side { server: Server::MariaDb, ..work.ours },
        versus: "MariaDB by stored procedures",
        ..work
    }
};

const LOAD: Work = {
    let work = sysbench("load 1 million rows: CPU", 1.0);
    let ours = Side { client: Client::Load, words: "oltp_point_select", ..work.ours };
    Work { ours, theirs: Side { server: Server::MariaDb, ..ours }, quantity: Quantity::ServerCpu, ..work }
};

/// All of them, in an order in which each finds the rows and items that it needs. Consecutive ones with the same side of
/// Twofold share its measurements.
pub const WORKS: [Work; 38] = [
    INSERTS,
    valkey(INSERTS, "Valkey SET, new keys, pipelined"),
    UPDATES,
    valkey(UPDATES, "Valkey SET pipelined"),
    EMBEDDED_UPDATES,
    READS,
    valkey(READS, "Valkey MGET"),
    EMBEDDED_READS,
    CALLERS_READS,
    valkey(CALLERS_READS, "Valkey GET, 50 connections"),
    CALLERS_UPDATES,
    valkey(CALLERS_UPDATES, "Valkey SET, 50 connections"),
    Work {
        name: "read, one caller: median",
        ours: native("--interface table --mode single --phases read"),
        theirs: memcached("--connections 1 --phases get"),
        versus: "memcached get",
        quantity: Quantity::Median,
        target: Some(1.1),
        reference: Some(70.0),
        ..LOOKUP
    },
    Work {
        name: "update, one caller: median",
        ours: native("--interface table --mode single --phases update"),
        theirs: memcached("--connections 1 --phases get"),
        versus: "memcached get",
        quantity: Quantity::Median,
        target: Some(2.3),
        reference: Some(70.0),
        ..LOOKUP
    },
    Work {
        name: "get, 50 connections",
        ours: frontend(GETS_BY_50),
        theirs: memcached(GETS_BY_50),
        target: Some(0.9),
        reference: Some(98e3),
        ..MEMCACHED
    },
    Work {
        name: "set, 50 connections",
        ours: frontend(SETS_BY_50),
        theirs: memcached(SETS_BY_50),
        target: Some(0.8),
        reference: Some(102e3),
        ..MEMCACHED
    },
    Work {
        name: "set, 50 connections",
        ours: frontend(SETS_BY_50),
        theirs: Side {
            server: Server::ReplicatedRedis,
            ..frontend("--connections 50 --replicas 1 --phases set")
        },
        versus: "Redis SET and WAIT 1",
        target: Some(1.4),
        reference: Some(44e3),
        ..MEMCACHED
    },
    Work {
        name: "get pipelined by 100",
        ours: frontend("--connections 16 --pipeline 100 --protocol meta --phases get"),
        theirs: memcached("--connections 16 --pipeline 100 --protocol meta --phases get"),
        target: Some(1.2),
        reference: Some(952e3),
        ..MEMCACHED
    },
    Work {
        name: "set pipelined by 100",
        ours: frontend("--connections 16 --pipeline 100 --protocol meta --phases set"),
        theirs: memcached("--connections 16 --pipeline 100 --protocol meta --phases set"),
        target: Some(0.8),
        reference: Some(610e3),
        ..MEMCACHED
    },
    Work {
        name: "get of 100 keys",
        ours: frontend("--connections 16 --multi-get 100 --phases get"),
        theirs: memcached("--connections 16 --multi-get 100 --phases get"),
        target: Some(1.0),
        reference: Some(1498e3),
        ..MEMCACHED
    },
    Work {
        name: "get, 8192 connections",
        ours: frontend("--connections 8192 --phases get"),
        theirs: frontend("--connections 64 --phases get"),
        versus: "its own 64",
        target: Some(0.8),
        ..MEMCACHED
    },
    Work {
        part: Part::Http,
        name: "HTTP reads in batches of 100",
        ours: Side { client: Client::Batches, ..frontend("http") },
        theirs: Side { client: Client::Batches, ..frontend("grpc") },
        versus: "its own gRPC",
        target: Some(0.7),
        ..LOOKUP
    },
    sysbench("oltp_point_select", 1.3),
    postgresql("oltp_point_select"),
    sysbench("oltp_read_only", 1.2),
    postgresql("oltp_read_only"),
    sysbench("oltp_read_write", 1.2),
    postgresql("oltp_read_write"),
    sysbench("oltp_update_index", 1.5),
    postgresql("oltp_update_index"),
    sysbench("oltp_update_non_index", 1.5),
    postgresql("oltp_update_non_index"),
    sysbench("oltp_insert", 1.5),
    postgresql("oltp_insert"),
    LOAD,
    dbt2("DBT2 by SQL", SQL_DRIVER, 1.2),
    PROCEDURES,
    dbt2("DBT2, native client", "--driver native --terminals 8", 5.0),
];

/// How items are put where they are to be there: not measured.
pub const FILL: &str = "--connections 16 --pipeline 100 --phases fill";

/// Other targets, and what measures them.
pub const NOT_MEASURED: [(Part, &str, &str); 3] = [
    (
        Part::Lookup,
        "memory overhead per 100-byte row: 40 bytes",
        "twofold-bench lookup, then compare rows and bytes in twofold.tables",
    ),
    (
        Part::Dbt2,
        "data node killed mid-run: the run continues and all consistency conditions hold",
        "twofold-bench dbt2 run --at '20:twofold cluster kill data1', then dbt2 check",
    ),
    (
        Part::Dbt2,
        "scaling from 2 to 32 data nodes: 95 % efficiency per doubling",
        "twofold-bench scale --load dbt2",
    ),
];
