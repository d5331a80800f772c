//! The web console: a page that shows the cluster as it changes, restarts data nodes, ends connections and controls partition moves.
//!
//! The page is in `../console`. Its overview comes as one JSON object (`state::State`), again and again, by server-sent events;
//! the page keeps nothing, so any management node can go on where another was lost.

mod actions;
mod reports;
mod state;

use std::{collections::BTreeSet, convert::Infallible, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    HeaderMap, Method, Request, Response, StatusCode, Uri,
    body::{Bytes, Frame, Incoming},
    header::{
        AUTHORIZATION, CACHE_CONTROL, CONNECTION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, HeaderValue,
        ORIGIN, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
    },
    http::request::Parts,
};
use tokio::sync::watch;
use tokio_stream::{StreamExt, wrappers::WatchStream};
use twofold_grpc::{
    management::{ShowRequest, management_server::Management},
    show,
};
use twofold_mgmnode::status::web_addresses;
use twofold_proto::config::{ClusterConfig, NodeKind};
use twofold_runtime::{
    Credentials,
    http::{
        Body, CLIENT_TIME_MAX, JSON, TEXT, answer, health, is_addressed_to, is_from_other_user,
        refuse_other_user,
    },
};

use self::reports::{ApiNodes, Reports};
use crate::service::Service;

macro_rules! script {
    ($path:literal) => {
        ($path, "text/javascript", include_str!(concat!("../../console", $path)))
    };
}

/// The files of the page, by path.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("../../console/index.html")),
    ("/console.css", "text/css", include_str!("../../console/console.css")),
    script!("/chart.js"),
    script!("/confirm.js"),
    script!("/console.js"),
    script!("/dom.js"),
    script!("/format.js"),
    script!("/metrics.js"),
    script!("/report.js"),
    script!("/views/backups.js"),
    script!("/views/charts.js"),
    script!("/views/disk.js"),
    script!("/views/groups.js"),
    script!("/views/locks.js"),
    script!("/views/log.js"),
    script!("/views/nodes.js"),
    script!("/views/partitions.js"),
    script!("/views/restart.js"),
    script!("/views/statements.js"),
    script!("/views/tables.js"),
    ("/icon.svg", "image/svg+xml", include_str!("../../console/icon.svg")),
];
/// Nothing from elsewhere, but the icons by which the page finds other consoles; and no frames, in which others could have people
/// click without knowing on what.
const POLICY: &str = "default-src 'self'; img-src http: https:; base-uri 'none'; frame-ancestors 'none'";
/// After so many events the browser has to ask anew, which it does by itself.
const EVENTS_MAX: usize = 10;
const _: () = assert!(state::EVERY.as_secs() * (EVENTS_MAX as u64) < CLIENT_TIME_MAX.as_secs());

/// The console of a management node.
#[derive(Clone, Debug)]
pub struct Console {
    service: Arc<Service>,
    credentials: Credentials,
    /// Names of hosts by which it is known.
    hosts: Arc<BTreeSet<String>>,
    events: watch::Receiver<Bytes>,
    reports: Arc<Reports>,
}

impl Console {
    /// Of the cluster of this config. The future is to run as long as the console.
    pub fn new(
        config: &ClusterConfig,
        credentials: &Credentials,
        service: Arc<Service>,
    ) -> (Console, impl Future<Output = ()> + use<>) {
        let hosts = config.management_nodes.iter().map(|node| node.address.host.clone());
        let (publish, events) = watch::channel(Bytes::new());
        let console = Console {
            service: service.clone(),
            credentials: credentials.clone(),
            hosts: Arc::new(hosts.collect()),
            events,
            reports: Arc::default(),
        };
        (console, state::publish(credentials.clone(), service, publish))
    }

    /// Answers a request that is not for the metrics.
    pub async fn answer(self, request: Request<Incoming>) -> Response<Body> {
        let password = password(request.headers()).unwrap_or_default();
        let is_excluded = is_from_other_user(&request) && !self.credentials.is_secret(&password);
        let (request, body) = request.into_parts();
        let (path, query) = (request.uri.path(), request.uri.query());
        let mut response = match (&request.method, path) {
            (&Method::GET | &Method::HEAD, "/health") => health(self.check_health().await),
            _ if is_excluded && self.credentials.secret_file().is_some() => demand_secret(),
            _ if is_excluded => refuse_other_user(),
            (&Method::POST, "/restart" | "/rebalance" | "/kill")
                if !is_own_page(&request.headers, &self.hosts) =>
            {
                let text = "The cluster can only be changed from the console's own page, opened by IP address or \
                            by a host name in twofold.toml.";
                answer(StatusCode::FORBIDDEN, TEXT, text)
            }
            (&Method::POST, "/restart" | "/rebalance" | "/kill")
                if !self.credentials.permit_changes(&password) =>
            {
                demand_secret()
            }
            (&Method::POST, "/restart") => self.called_by(&request).restart(query).await,
            (&Method::POST, "/rebalance") => self.called_by(&request).rebalance(query, body).await,
            (&Method::POST, "/kill") => self.called_by(&request).kill(query).await,
            (&Method::GET, "/groups") => self.groups().await,
            (&Method::GET, "/events") => self.events(),
            (_, "/tables" | "/statements" | "/locks" | "/load")
                if !self.may_read_reports(&request.headers) =>
            {
                let text = "Open the console by IP address or by a host name in twofold.toml.";
                answer(StatusCode::FORBIDDEN, TEXT, text)
            }
            (&Method::GET, "/tables") => {
                answer(StatusCode::OK, JSON, self.reports.tables(&self.api_nodes(), &self.credentials).await)
            }
            (&Method::GET, "/locks") => answer(
                StatusCode::OK,
                JSON,
                self.reports.lock_waits(&self.api_nodes(), &self.credentials).await,
            ),
            (&Method::GET, "/load") => self.load(self.credentials.require_tls()).await,
            (&Method::GET, "/statements") => answer(
                StatusCode::OK,
                JSON,
                self.reports.statements(&self.api_nodes(), &self.credentials).await,
            ),
            (&Method::GET | &Method::HEAD, _) => match FILES.iter().find(|(name, ..)| *name == path) {
                Some((_, media_type, text)) => answer(StatusCode::OK, media_type, *text),
                None => answer(StatusCode::NOT_FOUND, TEXT, "page not found; the console is at /\n"),
            },
            _ => answer(
                StatusCode::METHOD_NOT_ALLOWED,
                TEXT,
                "method not allowed; this resource is read-only\n",
            ),
        };
        let headers = response.headers_mut();
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        // The next version of the program has another page.
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        response
    }

    fn called_by(self, request: &Parts) -> Console {
        Console { service: Arc::new(self.service.called_by(request.extensions.get())), ..self }
    }

    fn api_nodes(&self) -> ApiNodes {
        let config = self.service.config();
        let nodes = web_addresses(&config).filter(|(kind, ..)| *kind == NodeKind::Api);
        nodes.map(|(_, name, address)| (name, address)).collect()
    }

    /// With TLS, the client has a cluster certificate and has verified the host name.
    fn may_read_reports(&self, headers: &HeaderMap) -> bool {
        self.credentials.require_tls() || is_addressed_to(headers, |host| self.hosts.contains(host))
    }

    /// Succeeds if this node is the leader or follows one.
    async fn check_health(&self) -> Result<(), String> {
        let shown = self.service.show(tonic::Request::new(ShowRequest {})).await;
        let shown = shown.map_err(|status| status.message().to_owned())?.into_inner();
        match shown.nodes.iter().find(|node| node.id == shown.node) {
            _ if shown.leader == 0 => Err("the node knows no leader".into()),
            Some(node) if show::is_good(node) => Ok(()),
            Some(node) => Err(format!("the node is {}", show::state_name(node))),
            None => Err("the node is not a member of the cluster".into()),
        }
    }

    fn events(self) -> Response<Body> {
        let events = WatchStream::new(self.events).filter(|event| !event.is_empty()).take(EVENTS_MAX);
        let body = StreamBody::new(events.map(|event| Ok::<_, Infallible>(Frame::data(event))));
        let mut response = Response::new(body.boxed_unsync());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response
    }
}

fn demand_secret() -> Response<Body> {
    let text = "Log in with any user name, and with the cluster secret as the password.";
    let mut response = answer(StatusCode::UNAUTHORIZED, TEXT, text);
    let challenge = HeaderValue::from_static("Basic realm=\"Twofold cluster secret\"");
    response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    response
}

/// The password of Basic authentication (RFC 7617).
fn password(headers: &HeaderMap) -> Option<Vec<u8>> {
    let login =
        BASE64_STANDARD.decode(headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Basic ")?).ok()?;
    login.splitn(2, |&byte| byte == b':').nth(1).map(<[u8]>::to_vec)
}

/// Whether a request comes from a page that this server has sent, and not from another that the same browser shows: it
/// says so by `Origin`. A name that is not ours proves nothing: whoever owns it may have it lead here.
fn is_own_page(headers: &HeaderMap, hosts: &BTreeSet<String>) -> bool {
    let origin = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()?.parse::<Uri>().ok());
    let Some(page) = origin.as_ref().and_then(Uri::authority) else { return false };
    is_addressed_to(headers, |host| hosts.contains(host))
        && headers.get(HOST).is_some_and(|host| host == page.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_page_changes_anything() {
        let hosts = BTreeSet::from(["db1".to_string()]);
        let is_own = |host: &'static str, origin: Option<&'static str>| {
            let mut headers = HeaderMap::from_iter([(HOST, HeaderValue::from_static(host))]);
            headers.extend(origin.map(|origin| (ORIGIN, HeaderValue::from_static(origin))));
            is_own_page(&headers, &hosts)
        };
        for host in ["db1:1188", "127.0.0.1:1188", "[::1]:1188", "localhost:1188"] {
            assert!(is_own(host, Some(format!("http://{host}").leak())), "{host}");
            assert!(!is_own(host, Some("http://elsewhere:1188")) && !is_own(host, Some("null")), "{host}");
            assert!(!is_own(host, None), "{host}");
        }
        assert!(!is_own("127.0.0.1:1188", Some("http://127.0.0.1:8000")), "another server of the same host");
        assert!(!is_own("elsewhere:1188", Some("http://elsewhere:1188")), "a name that leads here");
    }
}
