//! What keeps other sites in the same browser from using the console.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};

use super::layout::{PageError, PageResult};
use super::page_request::PageRequest;
use crate::http::body::header_text;

/// Nothing is loaded from elsewhere, nothing inline is run, and no other page may frame ours.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Adds the headers that every answer of the console has.
pub(super) fn protect(headers: &mut HeaderMap) {
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer` browsers would send `Origin: null` with our own forms.
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

/// Refuses a host name that is not known to be ours. Whoever owns a name can point it at a replica, and browsers would
/// then treat that owner's pages and ours as one site (DNS rebinding).
pub(super) fn check_host(request: &PageRequest) -> PageResult<()> {
    let host =
        header_text(&request.head.headers, header::HOST).and_then(host_of).unwrap_or_default();
    let members = request.api.service.status().members;
    let addresses =
        members.iter().flat_map(|member| [&member.http, &member.peer, &member.remoting]);
    let named = request.api.service.config.remoting.console_hosts.iter().cloned();
    let mut known = addresses.filter_map(|address| host_of(address)).chain(named);
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    if is_address || host == "localhost" || known.any(|name| name.eq_ignore_ascii_case(&host)) {
        return Ok(());
    }
    Err(PageError::forbidden(
        "This replica does not know the host name in your address bar as its own. To log in and make changes, use \
         its IP address or the name that it advertises, or start it with this name in --console-hosts.",
    ))
}

/// Refuses a form that was not sent by one of our pages. Unlike cookies, `Origin` distinguishes the ports of a host.
pub(super) fn check_origin(headers: &HeaderMap) -> PageResult<()> {
    let origin = header_text(headers, header::ORIGIN).and_then(|origin| origin.split_once("://"));
    let host = header_text(headers, header::HOST);
    match origin.zip(host) {
        Some((("http" | "https", origin), host)) if origin.eq_ignore_ascii_case(host) => Ok(()),
        _ => Err(PageError::forbidden(
            "This form was not sent by a page of this console: its Origin header is missing, or differs from its \
             Host header. A proxy must pass both on unchanged, including the port.",
        )),
    }
}

/// Whether the browser speaks TLS, with this replica or with a proxy before it.
pub(super) fn is_over_tls(request: &PageRequest) -> bool {
    let origin = header_text(&request.head.headers, header::ORIGIN);
    request.connection.tls.is_encrypted()
        || origin.is_some_and(|origin| origin.starts_with("https://"))
}

/// The host of `host:port`, in lower case.
fn host_of(address: &str) -> Option<String> {
    let authority = address.parse::<Authority>().ok().filter(|_| !address.contains('@'))?;
    Some(authority.host().to_ascii_lowercase()).filter(|host| !host.is_empty())
}
