//! The metrics port: `/metrics`, `/health`, and the reports that the web console reads.
//!
//! SQL privileges do not apply here. A client of this port has a cluster certificate or, without TLS, is on the network
//! that the nodes themselves trust.

use std::{
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::codegen::http::{self, Method, Response, StatusCode};
use twofold_apinode::{
    request::{Answer, Request},
    sql::{
        bind::TableName,
        system::{System, table_usage},
    },
};
use twofold_client::handle::Handle;
use twofold_proto::error::ErrorCode;
use twofold_runtime::{
    Credentials, Metrics,
    http::{Body, JSON, TEXT, answer, health, is_addressed_to},
};

use crate::{auth::lock, sql};

/// A node whose threads do not all respond within this time is unhealthy.
const RESPONSE_TIME: Duration = Duration::from_secs(5);
const STARTING: &str = "the node is waiting for the cluster to start";

/// Answers the requests of the metrics port, which opens before the threads start.
#[derive(Debug)]
pub struct Web {
    metrics: Metrics,
    has_tls: bool,
    /// This node's host in the cluster configuration.
    host: String,
    /// The SQL server, and the number of threads.
    started: OnceLock<(Arc<sql::Server>, usize)>,
    /// The clients of the threads that are listening.
    handles: Mutex<Vec<Handle>>,
    /// Allows one table report at a time, because each can take much memory.
    inspecting: tokio::sync::Mutex<()>,
}

impl Web {
    /// For the node that the cluster configuration places on `host`.
    pub fn new(metrics: Metrics, credentials: &Credentials, host: String) -> Arc<Web> {
        Arc::new(Web {
            metrics,
            has_tls: credentials.require_tls(),
            host,
            started: OnceLock::new(),
            handles: Mutex::default(),
            inspecting: tokio::sync::Mutex::default(),
        })
    }

    /// Reports that this many threads are starting.
    pub fn start(&self, sql: Arc<sql::Server>, threads: usize) {
        self.started.get_or_init(|| (sql, threads));
    }

    /// Reports that the thread with this client is listening.
    pub fn add_thread(&self, handle: Handle) {
        lock(&self.handles).push(handle);
    }

    /// Answers one request.
    pub async fn answer<T>(self: Arc<Web>, request: http::Request<T>) -> Response<Body> {
        let is_trusted = self.has_tls || is_addressed_to(request.headers(), |host| host == self.host);
        let report = match (request.method(), request.uri().path()) {
            (&Method::GET | &Method::HEAD, "/health") => {
                let late = |_| Err(format!("a thread did not respond within {} s", RESPONSE_TIME.as_secs()));
                return health(timeout(RESPONSE_TIME, self.check_threads()).await.unwrap_or_else(late));
            }
            (_, "/tables" | "/statements") if !is_trusted => {
                return answer(
                    StatusCode::FORBIDDEN,
                    TEXT,
                    "use this node's IP address or its host name in twofold.toml\n",
                );
            }
            (&Method::GET, "/tables") => self.tables().await,
            (&Method::GET, "/statements") => {
                Ok(self.started.get().map_or(json!([]), |(sql, _)| sql.digests.json()))
            }
            _ => return self.metrics.answer(&request),
        };
        match report {
            Ok(report) => answer(StatusCode::OK, JSON, report.to_string()),
            Err(reason) => answer(StatusCode::SERVICE_UNAVAILABLE, TEXT, reason),
        }
    }

    async fn check_threads(&self) -> Result<(), String> {
        let handles = lock(&self.handles).clone();
        if self.started.get().is_none_or(|(_, threads)| handles.len() < *threads) {
            return Err(STARTING.into());
        }
        for handle in handles {
            // The thread answers this by itself. An overloaded node stays healthy, or its load would fall on the others.
            if let Answer::Failed(failure) = handle.submit(Request::Inspect(None)).await
                && failure.error.code != ErrorCode::Overloaded
            {
                return Err(failure.error.to_string());
            }
            if !*handle.serving().borrow() {
                return Err("the node cannot reach all partitions".into());
            }
        }
        Ok(())
    }

    async fn tables(&self) -> Result<Value, String> {
        let handle = lock(&self.handles).first().cloned().ok_or(STARTING)?;
        let _inspecting = self.inspecting.lock().await;
        let inspected = match handle.submit(Request::Inspect(System::Tables.subject())).await {
            Answer::Inspected(inspected) => inspected,
            Answer::Failed(failure) => return Err(failure.error.to_string()),
            other => return Err(format!("unexpected response to a cluster status request: {other:?}")),
        };
        let catalog = handle.tables().newest();
        let table = |name| Some((TableName::from_catalog(name), catalog.table(name).ok()?.clone()));
        let tables: Vec<_> = catalog.names().filter_map(table).collect();
        let rows = tables.iter().zip(table_usage(&inspected, &tables)).map(|((name, schema), usage)| {
            json!({
                "id": schema.id.0,
                "name": format!("{}.{}", name.database, name.table),
                "on_disk": schema.is_on_disk(),
                "rows": usage.rows,
                "row_bytes": usage.row_bytes,
                "index_bytes": usage.index_bytes,
                "reads": usage.reads,
                "writes": usage.writes,
            })
        });
        let silent = inspected.reports.iter().filter(|(_, report)| report.is_none());
        Ok(json!({
            "view": inspected.view.number.counter(),
            "rows": rows.collect::<Value>(),
            "problems": silent.map(|(worker, _)| format!("{worker} did not respond")).collect::<Value>(),
        }))
    }
}
