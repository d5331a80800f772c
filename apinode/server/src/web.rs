//! The metrics port: `/metrics`, `/health`, the reports that the web console reads, and requests of other nodes.
//!
//! SQL privileges do not apply here. A reader of the reports has a cluster certificate or, without TLS, is the node's own Unix
//! user or on the network that the nodes themselves trust.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::codegen::http::{self, Method, Response, StatusCode};
use twofold_apinode_common::lock;
use twofold_apinode_mysql as sql;
use twofold_client_driver::handle::Handle;
use twofold_cluster_client::request::{Answer, Inspected, Request};
use twofold_expr::{types::SqlType, value::Datum};
use twofold_proto::{error::ErrorCode, message::Subject};
use twofold_runtime::{
    Credentials, Metrics,
    http::{Body, JSON, TEXT, answer, health, is_addressed_to, is_from_other_user, refuse_other_user},
    scrape,
};
use twofold_sql_bind::system::{
    System,
    lock_waits::{self, Clients, all_tables},
    table_usage,
};
use twofold_sql_syntax::{digest::digest_text, parse};

/// A node whose threads do not all respond within this time is unhealthy.
const RESPONSE_TIME: Duration = Duration::from_secs(5);
const STARTING: &str = "the node is waiting for the cluster to start";

/// Answers the requests of the metrics port, which opens before the threads start.
#[derive(Debug)]
pub struct Web {
    metrics: Metrics,
    credentials: Credentials,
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
            credentials: credentials.clone(),
            host,
            started: OnceLock::new(),
            handles: Mutex::default(),
            inspecting: tokio::sync::Mutex::default(),
        })
    }

    /// Reports that this many threads are starting.
    pub fn start(&self, sql: Arc<sql::Server>, threads: usize) {
        sql.peers.credentials.get_or_init(|| self.credentials.clone());
        self.started.get_or_init(|| (sql, threads));
    }

    /// Reports that the thread with this client is listening.
    pub fn add_thread(&self, handle: Handle) {
        lock(&self.handles).push(handle);
    }

    /// Answers one request.
    pub async fn answer<T>(self: Arc<Web>, request: http::Request<T>) -> Response<Body> {
        let is_trusted =
            self.credentials.require_tls() || is_addressed_to(request.headers(), |host| host == self.host);
        let report = match (request.method(), request.uri().path()) {
            (&Method::GET | &Method::HEAD, "/health") => {
                let late = |_| Err(format!("a thread did not respond within {} s", RESPONSE_TIME.as_secs()));
                return health(timeout(RESPONSE_TIME, self.check_threads()).await.unwrap_or_else(late));
            }
            (&Method::POST, "/transactions" | "/kill") => match self.signed(&request) {
                None => {
                    return answer(
                        StatusCode::FORBIDDEN,
                        TEXT,
                        "only nodes of the cluster may send this request\n",
                    );
                }
                Some(sql) if request.uri().path() == "/kill" => {
                    return answer(
                        StatusCode::OK,
                        TEXT,
                        sql.kill_for_peer(request.uri().query().unwrap_or_default()),
                    );
                }
                Some(sql) => Ok(json!(sql.own_clients().await)),
            },
            (_, "/tables" | "/statements" | "/locks") if is_from_other_user(&request) => {
                return refuse_other_user();
            }
            (_, "/tables" | "/statements" | "/locks") if !is_trusted => {
                return answer(
                    StatusCode::FORBIDDEN,
                    TEXT,
                    "use this node's IP address or its host name in twofold.toml\n",
                );
            }
            (&Method::GET, "/tables") => self.tables().await,
            (&Method::GET, "/locks") => self.lock_waits().await,
            (&Method::GET, "/statements") => {
                let tables = lock(&self.handles).first().map(|handle| handle.tables().newest());
                Ok(self
                    .started
                    .get()
                    .zip(tables)
                    .map_or(json!([]), |((sql, _), tables)| sql.digests.json(&tables)))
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

    /// The SQL server, if a node of the cluster has signed the request.
    fn signed<T>(&self, request: &http::Request<T>) -> Option<&sql::Server> {
        let tables = lock(&self.handles).first()?.tables().newest();
        scrape::is_signed(request, tables.token_key()?).then_some(&*self.started.get()?.0)
    }

    /// `twofold.lock_waits` without the values in keys and statements, which a reader of this port may have no right to.
    async fn lock_waits(&self) -> Result<Value, String> {
        let (handle, (sql, _)) =
            lock(&self.handles).first().cloned().zip(self.started.get()).ok_or(STARTING)?;
        let inspected = inspect(&handle, Some(Subject::LOCK_WAITS)).await?;
        let waits = lock_waits::waits(&inspected);
        let mut clients = match waits.is_empty() {
            true => Clients::default(),
            false => sql.clients(&handle, &inspected.config).await,
        };
        for statement in clients.by_transaction.values_mut().filter_map(|client| client.statement.as_mut()) {
            *statement =
                parse(statement).map_or_else(|_| "...".into(), |parsed| digest_text(statement, &parsed));
        }
        let tables = all_tables(&handle.tables().newest());
        let object = |row: Vec<Datum>| {
            let columns = lock_waits::COLUMNS.iter().zip(row).filter(|((name, kind), _)| {
                *name != "locked_key" && !matches!(kind, SqlType::DateTime(_) | SqlType::Time(_))
            });
            Value::from_iter(columns.map(|((name, _), value)| match value {
                Datum::Null => (*name, Value::Null),
                Datum::UInt(number) => (*name, number.into()),
                value => (*name, value.text().into()),
            }))
        };
        let rows: Value = lock_waits::rows(&waits, &tables, &clients, (&BTreeMap::new(), 0))
            .into_iter()
            .map(object)
            .collect();
        Ok(
            json!({ "rows": rows, "problems": silent_workers(&inspected).chain(clients.problems).collect::<Value>() }),
        )
    }

    async fn tables(&self) -> Result<Value, String> {
        let handle = lock(&self.handles).first().cloned().ok_or(STARTING)?;
        let _inspecting = self.inspecting.lock().await;
        let (inspected, tables) =
            (inspect(&handle, System::Tables.subject()).await?, all_tables(&handle.tables().newest()));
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
        Ok(json!({
            "view": inspected.view.number.counter(),
            "rows": rows.collect::<Value>(),
            "problems": silent_workers(&inspected).collect::<Value>(),
        }))
    }
}

async fn inspect(handle: &Handle, subject: Option<Subject>) -> Result<Box<Inspected>, String> {
    match handle.submit(Request::Inspect(subject)).await {
        Answer::Inspected(inspected) => Ok(inspected),
        Answer::Failed(failure) => Err(failure.error.to_string()),
        other => Err(format!("unexpected response to a cluster status request: {other:?}")),
    }
}

fn silent_workers(inspected: &Inspected) -> impl Iterator<Item = String> {
    let silent = inspected.reports.iter().filter(|(_, report)| report.is_none());
    silent.map(|(worker, _)| format!("{worker} did not respond"))
}
