//! Keeps web pages out. A browser on this machine would otherwise lend any site the passwordless local `root` account.

use axum::http::{
    HeaderMap,
    header::{HOST, ORIGIN},
};
use twofold_proto::error::{Error, ErrorCode};
use twofold_runtime::http::is_addressed_to;

use super::problem::Problem;

/// Refuses a request for a foreign host name (DNS rebinding), or from a foreign origin.
pub(super) fn check(headers: &HeaderMap, hosts: &[String], is_encrypted: bool) -> Result<(), Problem> {
    let refuse =
        |text: &str| Err(Problem::from(Error::new(ErrorCode::AccessDenied, text)).without_advice(text));
    if !is_addressed_to(headers, |host| hosts.iter().any(|own| own.eq_ignore_ascii_case(host))) {
        return refuse(
            "the Host header does not name this API node; use its IP address, or add the name to --http-hosts",
        );
    }
    let scheme: &[u8] = if is_encrypted { b"https://" } else { b"http://" };
    let host = headers.get(HOST).map(|host| host.as_bytes());
    // Browsers omit Origin from links and embedded resources.
    let is_embedded =
        headers.get("sec-fetch-site").is_some_and(|site| site != "none" && site != "same-origin");
    if is_embedded
        || headers.get_all(ORIGIN).iter().any(|origin| origin.as_bytes().strip_prefix(scheme) != host)
    {
        return refuse("requests from web pages of another origin are not allowed");
    }
    Ok(())
}
