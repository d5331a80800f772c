//! The gRPC services for tonic's server, and the assembly of operations from decoded messages.

use std::sync::Arc;

use tonic::service::Routes;
use twofold_apinode::request::Failure;
use twofold_client::{assemble::Assembled, draft::Draft, handle::Handle};
use twofold_grpc::v1 as pb;
use twofold_proto::{error::Error, operation::Columns, time::ClusterTime};

use crate::{
    access::{Access, Permitted},
    grpc::{
        Twofold,
        convert::{alone, operation},
        resolver::Resolver,
        routes,
    },
    sql,
};

/// Assembles operations for callers outside this crate, which expect every shape to list its columns.
fn with_listed_columns(
    tables: &Permitted<'_>,
    now: ClusterTime,
    given: &[pb::Operation],
) -> impl ExactSizeIterator<Item = Result<Draft, Error>> {
    let mut tables = Resolver::new(tables);
    given.iter().map(move |given| {
        let mut assembly = operation(&mut tables, now, &given.into(), None)?.into_assembly()?;
        if assembly.operation.before == Columns::All {
            assembly.before(&[])?;
        }
        Ok(Draft::Assembly(assembly))
    })
}

/// The operations of a request, with constant defaults only.
///
/// # Errors
/// The first one that is wrong, and how.
#[deprecated(note = "it applies only constant defaults")]
pub fn operations(
    tables: &Permitted<'_>,
    now: ClusterTime,
    given: &[pb::Operation],
) -> Result<Assembled, Failure> {
    Assembled::of_drafts(with_listed_columns(tables, now, given))
}

/// Those of independent operations that are right, and for each of the request what is wrong with it.
///
/// # Errors
/// That they are too many or too large together.
#[deprecated(note = "it applies only constant defaults")]
pub fn independent(
    tables: &Permitted<'_>,
    now: ClusterTime,
    given: &[pb::Operation],
) -> Result<(Assembled, Vec<Option<Error>>), Failure> {
    Assembled::of_independent_drafts(with_listed_columns(tables, now, given).map(|one| one.and_then(alone)))
}

/// All services of one thread: Twofold's, reflection, health. To be called in a runtime for tasks that are not `Send`.
///
/// # Errors
/// If the descriptors are damaged, which a build cannot bring about.
#[deprecated(note = "the API node has its own HTTP/2 server")]
pub async fn services(
    handle: Handle,
    statements: Arc<sql::Server>,
    access: Access,
) -> Result<Routes, tonic_reflection::server::Error> {
    routes(Twofold::new(handle, statements), access)
}
