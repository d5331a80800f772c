//! Authenticates each call.

use std::{
    convert::Infallible,
    pin::pin,
    task::{Context, Poll},
};

use tonic::{
    body::Body,
    codegen::{
        BoxFuture, Service,
        http::{self, HeaderValue, header::AUTHORIZATION},
    },
    server::NamedService,
};
use twofold_apinode_common::auth::access::Access;
use twofold_proto::error::{Error, ErrorCode};
use twofold_runtime::panics::contain;

use super::{
    intake::{self, Metered},
    unwritten::until_written,
};
use crate::service::{caller::Caller, status::error_status};

/// Runs a call until it has its response, or the start of its stream. A panic ends it with the status INTERNAL. Transactions belong to
/// calls, so the other calls of the connection go on.
async fn contained(
    response: impl Future<Output = Result<http::Response<Body>, Infallible>>,
) -> Result<http::Response<Body>, Infallible> {
    contain(pin!(response)).await.unwrap_or_else(|panicked| Ok(error_status(panicked.into()).into_http()))
}

/// A service whose requests carry who they are of, in their extensions, and are charged to that user's account.
#[derive(Clone, Debug)]
pub(super) struct Guarded<S> {
    pub service: S,
    pub access: Access,
}

impl<S: NamedService> NamedService for Guarded<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for Guarded<S>
where
    S: Service<http::Request<Metered>, Response = http::Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Some(caller) = request.extensions().get::<Caller>().cloned() else {
            let error = Error::new(ErrorCode::Internal, "the call has no connection information");
            return Box::pin(async { Ok(error_status(error).into_http()) });
        };
        let said = request.headers().get(AUTHORIZATION).cloned();
        if let Some(known) = caller.recent_user(said.as_ref().map(HeaderValue::as_bytes)) {
            let (request, intake) = intake::meter(request, known);
            let response = self.service.call(request);
            return Box::pin(contained(async {
                let _intake = intake;
                Ok(until_written(response.await?, caller.memory))
            }));
        }
        let (mut service, access) = (self.service.clone(), self.access.clone());
        Box::pin(contained(async move {
            let known = match caller.log_in(&access, said).await {
                Ok(known) => known,
                Err(error) => return Ok(error_status(error).into_http()),
            };
            let (request, _intake) = intake::meter(request, known);
            Ok(until_written(service.call(request).await?, caller.memory))
        }))
    }
}
