//! The gRPC interface.

mod access;
mod change_messages;
pub mod changes;
mod compression;
mod encoded;
mod health;
mod intake;
mod replies;
mod requests;
mod scan;
mod server;
mod session;
mod snapshot;
mod unwritten;

use std::{
    borrow::Cow,
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Instant,
};

use prost::bytes::Bytes;
use tokio::{spawn, time::Duration};
use tokio_stream::StreamExt;
use tonic::{
    Request, Response, Status, Streaming,
    metadata::MetadataMap,
    service::{Routes, RoutesBuilder},
};
use twofold_apinode_common::{
    auth::access::{Access, Permitted, Principal, permit, require},
    durations::{self, Slow},
    lock,
    memory::SMALL_REQUEST,
};
use twofold_apinode_mysql::{self as sql};
use twofold_client_driver::handle::{Handle, Held};
use twofold_cluster_client::request::{Answer, Request as Ask};
use twofold_grpc::{
    codec,
    v1::{self as pb, twofold_server},
};
use twofold_proto::{
    catalog::{Table, constraint::split_name, disk_table::Storage},
    error::{Error, ErrorCode},
    message::{CatalogChange, TransactionState},
};
use twofold_sql_accounts::{account::Identity, privilege::Privilege};

use access::Guarded;
use compression::with_compression;
use encoded::{Encoded, Router, not_routed};
use intake::{Intake, Messages, is_refusal};
use replies::{EXECUTE_RESULTS, Writer};
pub use requests::compare_with_prost;
pub use server::Server;
use twofold_runtime::audit;
use unwritten::Counted;

use crate::service::{
    Service,
    caller::Caller,
    convert,
    execute::{Assemble, Batch, Executed},
    query::{Call, Requests, Script},
    responses::Unwritten,
    results,
    scan::Scan,
    status::{error_status, status},
    token_bytes, unexpected,
};

/// What is kept of a call's deadline, or a quarter of it: a client that has given a call up hears no answer.
const RETURN_TIME: Duration = Duration::from_millis(50);
/// Calls that may take longer than this have no deadline.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

type Reply<T> = Result<Response<T>, Status>;

/// The service of one thread.
#[derive(Clone, Debug)]
struct Twofold {
    service: Service,
    writer: Arc<Mutex<Writer>>,
}

/// All services of one thread: Twofold's, reflection, health. To be called in a runtime for tasks that are not `Send`.
///
/// # Errors
/// If the descriptors are damaged, which a build cannot bring about.
fn routes(twofold: Twofold, access: Access) -> Result<Routes, tonic_reflection::server::Error> {
    let (handle, calls) = (twofold.service.handle.clone(), twofold.service.calls.clone());
    let (health, health_service) = tonic_health::server::health_reporter();
    spawn(health::report(health, handle.serving().subscribe()));
    let service = Router::new(twofold);
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(twofold_grpc::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
    };
    let mut routes = RoutesBuilder::default();
    routes
        .add_service(Guarded {
            service: with_compression!(crate::replication::service(handle.clone())),
            access: access.clone(),
        })
        .add_service(Guarded { service: with_compression!(changes::service()), access: access.clone() })
        .add_service(Counted { service: Guarded { service, access }, handle, calls })
        // These need no login, so their requests have no account.
        .add_service(with_compression!(health_service).max_decoding_message_size(SMALL_REQUEST))
        .add_service(with_compression!(reflection().build_v1()?).max_decoding_message_size(SMALL_REQUEST))
        .add_service(
            with_compression!(reflection().build_v1alpha()?).max_decoding_message_size(SMALL_REQUEST),
        );
    Ok(routes.routes())
}

/// How long a call may take here: the deadline that it came with, less what its answer needs to be in time.
fn call_deadline(metadata: &MetadataMap) -> Option<Duration> {
    timeout(metadata).map(|whole| whole - RETURN_TIME.min(whole / 4))
}

/// The deadline that the call itself came with.
fn timeout(metadata: &MetadataMap) -> Option<Duration> {
    let text = metadata.get("grpc-timeout")?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok()?;
    let timeout = match unit {
        "H" => Duration::from_secs(number.saturating_mul(3600)),
        "M" => Duration::from_secs(number.saturating_mul(60)),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    };
    // Who would wait for years has none; clocks cannot count as far as some would.
    (timeout < TIMEOUT_MAX).then_some(timeout)
}

/// From where a call comes.
fn peer<T>(request: &Request<T>) -> Option<SocketAddr> {
    request.extensions().get::<Caller>().map(|caller| caller.way.peer)
}

/// The caller of `Execute`, and the time that its operations may take.
struct Origin<'a> {
    user: &'a Principal,
    peer: Option<SocketAddr>,
    deadline: Option<Duration>,
}

/// Logs a schema change when it is dropped, which it also is if the call is cancelled.
struct AuditedChange<'a> {
    what: &'a Slow,
    user: &'a Principal,
    error: Option<String>,
}

impl Drop for AuditedChange<'_> {
    fn drop(&mut self) {
        audit::Entry {
            event: "ddl",
            protocol: "gRPC",
            user: Some(&self.user.audited_name()),
            peer: self.what.peer,
            text: Some(&self.what.what),
            error: self.error.as_deref(),
            ..audit::Entry::default()
        }
        .write();
    }
}

/// Who calls.
fn known<T>(request: &Request<T>) -> Arc<Principal> {
    request.extensions().get::<Arc<Principal>>().cloned().expect("calls are let in by who knows it")
}

fn identity(known: &Principal) -> Result<Cow<'_, Identity>, Status> {
    known.current_identity().map_err(error_status)
}

/// A call of SQL, with these requests.
fn call<T>(request: Request<T>, requests: impl FnOnce(Request<T>) -> Requests, goes_on: bool) -> Call {
    let limits = call_deadline(request.metadata()).zip(timeout(request.metadata()));
    let (peer, known) = (peer(&request), known(&request));
    Call { peer, known, limits, requests: requests(request), goes_on }
}

fn state(state: TransactionState) -> pb::State {
    match state {
        TransactionState::Open => pb::State::Open,
        TransactionState::Committed => pb::State::Committed,
        TransactionState::Aborted => pb::State::Aborted,
    }
}

/// A slow request of operations on these tables.
fn slow<'t>(request: &str, tables: impl ExactSizeIterator<Item = &'t str>) -> Slow {
    let operations = Some(tables.len() as u64);
    let tables: Vec<&str> = tables.collect::<BTreeSet<_>>().into_iter().collect();
    let what = format!("{request} {}", tables.join(", ")).trim_end().into();
    Slow { what, operations, ..Slow::default() }
}

impl Twofold {
    fn new(handle: Handle, statements: Arc<sql::Server>) -> Twofold {
        Twofold { service: Service::new(handle, statements), writer: Arc::default() }
    }

    async fn create(
        &self,
        request: Request<pb::CreateTableRequest>,
        storage: Storage,
    ) -> Reply<pb::CreateTableResponse> {
        let (peer, known) = (peer(&request), known(&request));
        let request = request.into_inner();
        let mut table = results::table(&request.table.unwrap_or_default()).map_err(error_status)?;
        let (tables, version) =
            (self.service.handle.tables().newest(), self.service.handle.cluster_version());
        for column in &mut table.columns {
            column.collation =
                tables.contracting.collation_in(version, Some(split_name(&table.name).0), column.collation);
        }
        let identity = identity(&known)?;
        let permission = require(&identity, &table.name, Privilege::Create);
        let allowed = request.if_not_exists.then_some(ErrorCode::TableExists);
        let what = Slow { peer, what: format!("CreateTable {}", table.name), ..Slow::default() };
        self.change(
            what,
            &known,
            permission,
            CatalogChange::CreateTable(Table { storage, ..table }),
            allowed,
        )
        .await?;
        Ok(Response::new(pb::CreateTableResponse {}))
    }

    /// `what` it is, where it is slow.
    async fn change(
        &self,
        what: Slow,
        user: &Principal,
        permission: Result<(), Error>,
        change: CatalogChange,
        allowed: Option<ErrorCode>,
    ) -> Result<(), Status> {
        let began = Instant::now();
        let mut audited = AuditedChange { what: &what, user, error: Some("the outcome is unknown".into()) };
        let changed = match permission {
            Ok(()) => self.try_change(change, allowed).await,
            Err(denied) => Err(error_status(denied)),
        };
        let error = changed.as_ref().err().map(|status| status.code().description().into());
        audited.error.clone_from(&error);
        drop(audited);
        durations::GRPC.ended(began, || Slow { error, ..what });
        changed
    }

    async fn try_change(&self, change: CatalogChange, allowed: Option<ErrorCode>) -> Result<(), Status> {
        match self.service.handle.submit(Ask::Change(change.into())).await {
            Answer::Catalog(version) => {
                self.service.handle.tables().wait_for(version).await;
                Ok(())
            }
            Answer::Failed(failure) if Some(failure.error.code) == allowed => Ok(()),
            Answer::Failed(failure) => Err(status(&failure)),
            other => Err(status(&unexpected(&other))),
        }
    }
}

/// The methods that `Router` calls.
impl Twofold {
    async fn execute_encoded(&self, request: Request<Encoded>) -> Reply<Encoded> {
        let (user, deadline) = (known(&request), call_deadline(request.metadata()));
        let origin = Origin { user: &user, peer: peer(&request), deadline };
        let (response, held) = self.execute_message(&origin, &request.get_ref().0).await?;
        Ok(unwritten::response(response, held))
    }

    /// Runs an encoded `ExecuteRequest`. Its results count as held until the response is written.
    async fn execute_message(
        &self,
        origin: &Origin<'_>,
        encoded: &Bytes,
    ) -> Result<(Encoded, Option<Held>), Status> {
        if let Some((request, operations)) = requests::decode(encoded) {
            return self.execute_decoded(origin, &request, &operations, |operation| operation.table).await;
        }
        let request: pb::ExecuteRequest = codec::decode(encoded.clone())?;
        Box::pin(self.execute_decoded(origin, &request, &request.operations, |operation| &operation.table))
            .await
    }

    /// Runs `operations` as `request` specifies. `table` names an operation's table for the slow log.
    async fn execute_decoded<T: Assemble>(
        &self,
        &Origin { user: known, peer, deadline }: &Origin<'_>,
        request: &pb::ExecuteRequest,
        operations: &[T],
        table: fn(&T) -> &str,
    ) -> Result<(Encoded, Option<Held>), Status> {
        let began = Instant::now();
        let mode = pb::Mode::try_from(request.mode).map_err(|_| {
            error_status(Error::new(ErrorCode::Malformed, format!("unknown mode {}", request.mode)))
        })?;
        let batch =
            Batch { handle: &known.handle, operations, mode, options: request.options.as_ref(), deadline };
        let executed = self.service.run(&batch, known).await;
        durations::GRPC.ended(began, || {
            let failure = match &executed {
                Ok(executed) => (0..executed.count()).find_map(|index| executed.result(index).err()),
                Err(failure) => Some(failure.clone()),
            };
            let error = failure.map(|failure| failure.error.code.to_string());
            Slow { peer, error, ..slow("Execute", operations.iter().map(table)) }
        });
        let executed = executed.map_err(|failure| known.signer.sign_status(status(&failure)))?;
        let mut response = pb::ExecuteResponse {
            results: Vec::new(),
            epoch: executed.epoch,
            token: token_bytes(executed.token),
        };
        known.signer.sign(&mut response.token);
        let results = self.encode(&executed, EXECUTE_RESULTS, known);
        Ok((Encoded::new(&response, results), executed.held))
    }

    /// The results of a batch, as the field of a response that has this number.
    fn encode(&self, executed: &Executed, number: u8, user: &Principal) -> Vec<u8> {
        let mut encoded = Vec::with_capacity(replies::capacity(executed.count(), executed.bytes()));
        let results = (0..executed.count()).map(|index| executed.result(index));
        lock(&self.writer).results(&mut encoded, number, results, |token| user.signer.sign(token));
        encoded
    }

    fn open_session(&self, request: Request<Streaming<Encoded>>) -> Response<Unwritten<Encoded>> {
        let (call, peer, known) = (call_deadline(request.metadata()), peer(&request), known(&request));
        Response::new(session::open(self.clone(), known, Messages::new(request), call, peer))
    }

    fn open_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotRequest>>,
    ) -> Response<Unwritten<Encoded>> {
        let (call, known) = (call_deadline(request.metadata()), known(&request));
        Response::new(snapshot::open(self.clone(), known, Messages::new(request), call))
    }
}

// Only `Server` creates a `Twofold`, so no call bypasses its `Router`.
#[tonic::async_trait]
impl twofold_server::Twofold for Twofold {
    async fn execute(&self, _: Request<pb::ExecuteRequest>) -> Reply<pb::ExecuteResponse> {
        not_routed()
    }

    type SessionStream = Unwritten<pb::SessionResponse>;

    async fn session(&self, _: Request<Streaming<pb::SessionRequest>>) -> Reply<Self::SessionStream> {
        not_routed()
    }

    type ScanStream = Unwritten<pb::ScanResponse>;

    async fn scan(&self, request: Request<pb::ScanRequest>) -> Reply<Self::ScanStream> {
        let (call, peer, known) = (call_deadline(request.metadata()), peer(&request), known(&request));
        known.share.take(1).await.map_err(error_status)?;
        let scan = Scan::new(&known.handle, &known, request.get_ref()).map_err(error_status)?;
        Ok(Response::new(scan.run(call, peer)))
    }

    type SnapshotStream = Unwritten<pb::SnapshotResponse>;

    async fn snapshot(&self, _: Request<Streaming<pb::SnapshotRequest>>) -> Reply<Self::SnapshotStream> {
        not_routed()
    }

    type QueryStream = Unwritten<pb::SqlResponse>;

    async fn query(&self, request: Request<pb::SqlRequest>) -> Reply<Self::QueryStream> {
        let one = |request: Request<_>| -> Requests {
            // The statements run after the response has begun, so their stream keeps the request charged.
            let intake = request.extensions().get::<Intake>().cloned();
            Box::pin(tokio_stream::once(request.into_inner()).map(move |request| {
                let _intake = &intake;
                Ok(Script::new(request))
            }))
        };
        Ok(Response::new(self.service.queries.run(call(request, one, false))))
    }

    type QuerySessionStream = Unwritten<pb::SqlResponse>;

    async fn query_session(
        &self,
        request: Request<Streaming<pb::SqlRequest>>,
    ) -> Reply<Self::QuerySessionStream> {
        let many = |request| -> Requests {
            // After any other error, the call was cancelled or its connection broke.
            let messages =
                Messages::new(request).take_while(|next| next.as_ref().err().is_none_or(is_refusal));
            Box::pin(messages.map(|next| next.map(Script::new)))
        };
        Ok(Response::new(self.service.queries.run(call(request, many, true))))
    }

    async fn create_table(&self, request: Request<pb::CreateTableRequest>) -> Reply<pb::CreateTableResponse> {
        self.create(request, Storage::Memory).await
    }

    async fn create_disk_table(
        &self,
        request: Request<pb::CreateTableRequest>,
    ) -> Reply<pb::CreateTableResponse> {
        self.create(request, Storage::Disk).await
    }

    async fn set_table_storage(
        &self,
        request: Request<pb::SetTableStorageRequest>,
    ) -> Reply<pb::SetTableStorageResponse> {
        let script = Script::setting_storage(request.get_ref()).map_err(error_status)?;
        let mut responses =
            self.service.queries.run(call(request, |_| Box::pin(tokio_stream::once(Ok(script))), false));
        match responses.next().await.transpose()? {
            Some(_) => Ok(Response::new(pb::SetTableStorageResponse {})),
            None => Err(Status::unavailable("the API node is stopping")),
        }
    }

    async fn drop_table(&self, request: Request<pb::DropTableRequest>) -> Reply<pb::DropTableResponse> {
        let (peer, known) = (peer(&request), known(&request));
        let request = request.into_inner();
        let identity = identity(&known)?;
        let permission = require(&identity, &request.name, Privilege::Drop);
        let allowed = request.if_exists.then_some(ErrorCode::NoSuchTable);
        let what = Slow { peer, what: format!("DropTable {}", request.name), ..Slow::default() };
        self.change(what, &known, permission, CatalogChange::DropTable(request.name), allowed).await?;
        Ok(Response::new(pb::DropTableResponse {}))
    }

    async fn list_tables(&self, request: Request<pb::ListTablesRequest>) -> Reply<pb::ListTablesResponse> {
        let (tables, known) = (self.service.handle.tables().newest(), known(&request));
        let identity = identity(&known)?;
        let names = tables.names().filter(|name| permit(&identity, name).is_ok());
        Ok(Response::new(pb::ListTablesResponse { names: names.map(String::from).collect() }))
    }

    async fn describe_table(
        &self,
        request: Request<pb::DescribeTableRequest>,
    ) -> Reply<pb::DescribeTableResponse> {
        let (tables, known) = (self.service.handle.tables().newest(), known(&request));
        let identity = identity(&known)?;
        let tables = Permitted { tables: &tables, identity: &identity };
        let schema = tables.table(&request.get_ref().name).map_err(error_status)?;
        let table = Some(results::definition(schema.table()));
        let storage = if schema.is_on_disk() { pb::Storage::Disk } else { pb::Storage::Memory };
        Ok(Response::new(pb::DescribeTableResponse {
            table,
            version: schema.version,
            storage: storage.into(),
            time_zone: schema.time_zone().unwrap_or_default().into(),
            durability: convert::durability_message(schema.durability).into(),
        }))
    }

    async fn transaction_status(
        &self,
        request: Request<pb::TransactionStatusRequest>,
    ) -> Reply<pb::TransactionStatusResponse> {
        let known = known(&request);
        let outcome = self.service.outcome(&known, &request.get_ref().token).await;
        outcome.map(Response::new).map_err(|failure| known.signer.sign_status(status(&failure)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_of_calls_are_read() {
        let read = |text: &str| {
            let mut metadata = MetadataMap::new();
            metadata.insert("grpc-timeout", text.parse().unwrap());
            timeout(&metadata)
        };
        assert_eq!(read("2S"), Some(Duration::from_secs(2)));
        assert_eq!(read("150m"), Some(Duration::from_millis(150)));
        assert_eq!(read("1H"), Some(Duration::from_secs(3600)));
        assert_eq!((read("5"), read("x"), read("")), (None, None, None));
        assert_eq!((read("18446744073709551615S"), read("99999999H")), (None, None), "for ever");
        assert_eq!(timeout(&MetadataMap::new()), None);
        let mut metadata = MetadataMap::new();
        for (given, kept) in [("2S", 1950), ("100m", 75)] {
            metadata.insert("grpc-timeout", given.parse().unwrap());
            assert_eq!(call_deadline(&metadata), Some(Duration::from_millis(kept)));
        }
    }
}
