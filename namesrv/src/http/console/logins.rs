//! Who is logged in at this replica. Logins are kept in memory, so a restart ends them.
//!
//! The cookie holds a random number and not the token, so that a cookie that leaks is of no use at the API or at
//! another replica.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, header};
use maud::Html;
use parking_lot::Mutex;
use subtle::ConstantTimeEq;
use tokio::time::Instant;

use crate::access::{Identity, token_hash};
use crate::http::ApiState;
use crate::http::request::holder_of_token;
use crate::http::token::random_text;

pub(super) const LOGIN_LASTS: Duration = Duration::from_hours(8);
/// How many logins one token has at most. A further one ends the oldest of them, and never that of somebody else.
pub(super) const LOGINS_OF_TOKEN_MAX: usize = 32;

/// One browser that has shown a token.
pub(super) struct Login {
    pub(super) identity: Identity,
    /// Sent with each form of this login. Other sites cannot read it.
    pub(super) csrf_token: String,
    /// The hash of its cookie.
    key: [u8; 32],
    /// The hash of the token that it has shown.
    token: [u8; 32],
    ends: Instant,
    /// The outcome of its last action, until a page has shown it.
    notice: Mutex<Option<Html>>,
    /// The fingerprint of the plan that it has confirmed last. A double click sends it again.
    pub(super) confirmed: Mutex<Option<String>>,
}

impl Login {
    pub(super) fn has_csrf_token(&self, shown: &str) -> bool {
        shown.as_bytes().ct_eq(self.csrf_token.as_bytes()).into()
    }

    /// Stores what the next page shall say, and returns what was stored before.
    pub(super) fn replace_notice(&self, notice: Option<Html>) -> Option<Html> {
        std::mem::replace(&mut self.notice.lock(), notice)
    }

    /// Whether the login has not expired, and its token has not been revoked.
    fn is_valid(&self, api: &ApiState) -> bool {
        let holder =
            || api.service.reads().view_unchecked().tables.access().holder_of_token(&self.token);
        let is_operator = matches!(self.identity, Identity::Operator { .. });
        Instant::now() < self.ends && (is_operator || holder().as_ref() == Some(&self.identity))
    }
}

/// All logins, by the hashes of their cookies.
#[derive(Default)]
pub(super) struct Logins(Mutex<BTreeMap<[u8; 32], Arc<Login>>>);

impl Logins {
    /// Logs the holder of a token in, and returns the value of the cookie. `None` means that nobody has this token.
    pub(super) fn begin(&self, api: &ApiState, token: &str) -> Option<String> {
        let identity = holder_of_token(api, token)?;
        let (cookie, token) = (random_text(), token_hash(token));
        let (key, ends) = (token_hash(&cookie), Instant::now() + LOGIN_LASTS);
        let (csrf_token, notice, confirmed) = (random_text(), Mutex::default(), Mutex::default());
        let mut logins = self.0.lock();
        logins.retain(|_, login| login.is_valid(api));
        let own: Vec<_> = logins.values().filter(|login| login.token == token).collect();
        let oldest = own.iter().min_by_key(|login| login.ends).map(|login| login.key);
        if let Some(oldest) = oldest.filter(|_| own.len() >= LOGINS_OF_TOKEN_MAX) {
            logins.remove(&oldest);
        }
        let login = Login { identity, csrf_token, key, token, ends, notice, confirmed };
        logins.insert(key, Arc::new(login));
        Some(cookie)
    }

    /// The login whose cookie a request has.
    pub(super) fn of_request(&self, api: &ApiState, headers: &HeaderMap) -> Option<Arc<Login>> {
        let names = [true, false].map(|is_over_tls| cookie_name(api, is_over_tls));
        let lines = headers.get_all(header::COOKIE).iter();
        // The cookies of other programs on this host need not be ASCII.
        let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let cookies =
            cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='));
        let mut ours = cookies.filter(|(name, _)| names.iter().any(|known| known == name));
        let login = ours.find_map(|(_, value)| self.0.lock().get(&token_hash(value)).cloned())?;
        self.lasts(api, &login).then_some(login)
    }

    /// Whether a login has not ended yet.
    pub(super) fn lasts(&self, api: &ApiState, login: &Login) -> bool {
        if !login.is_valid(api) {
            self.end(login);
        }
        self.0.lock().contains_key(&login.key)
    }

    pub(super) fn end(&self, login: &Login) {
        self.0.lock().remove(&login.key);
    }
}

/// The name has the replica's number, because replicas on one host share their cookies. Browsers let nobody set a
/// cookie with the prefix `__Host-` in plain text or from another host.
pub(super) fn cookie_name(api: &ApiState, is_over_tls: bool) -> String {
    format!("{}signpost-{}", if is_over_tls { "__Host-" } else { "" }, api.service.config.node_id)
}
