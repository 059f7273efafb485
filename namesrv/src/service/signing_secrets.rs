//! The signing secrets of the access table in plain text, in the memory of one replica.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use signpost_remoting::{RemotingCommand, SigningKey};

use crate::access::{AccessTable, BrokersKey, SealedSecret, Secret, SecretsKey};
use crate::errors::{ServiceError, Unavailable};

/// Decrypts signing secrets, and keeps the keys that are made of them. Doing that for each request would cost as much as
/// the request.
pub(crate) struct SigningSecrets {
    key: Option<SecretsKey>,
    decrypted: ArcSwap<DecryptedSecrets>,
    /// Held while the secrets are decrypted anew.
    decrypting: Mutex<()>,
}

#[derive(Default)]
struct DecryptedSecrets {
    table: Arc<AccessTable>,
    by_access_key: BTreeMap<String, (SealedSecret, Arc<SigningKey>)>,
    brokers_key: Option<Arc<SigningKey>>,
    /// Why some secrets could not be decrypted.
    problem: Option<String>,
}

impl SigningSecrets {
    pub(super) fn new(key: Option<SecretsKey>) -> Self {
        Self { key, decrypted: ArcSwap::default(), decrypting: Mutex::default() }
    }

    /// Whether the secrets of this table are decrypted.
    pub(super) fn are_of(&self, table: &Arc<AccessTable>) -> bool {
        Arc::ptr_eq(&self.decrypted.load().table, table)
    }

    /// Decrypts the secrets of the latest table.
    pub(super) fn update(&self, latest: impl FnOnce() -> Arc<AccessTable>) {
        let _decrypting = self.decrypting.lock();
        self.decrypted.store(Arc::new(self.decrypt_all(latest())));
    }

    /// Why this replica cannot decrypt all secrets.
    pub(super) fn problem(&self) -> Option<String> {
        self.decrypted.load().problem.clone()
    }

    /// Why a start with this file would not decrypt the secrets that this process decrypts.
    pub(super) fn problem_of_file(&self, file: &Path) -> Option<String> {
        let now = self.decrypted.load_full();
        let key = SecretsKey::load(file);
        let unusable = key.as_ref().err().cloned();
        let then = Self::new(key.ok()).decrypt_all(Arc::clone(&now.table));
        (now.problem.is_none() && then.problem.is_some()).then(|| {
            let why = unusable.unwrap_or_else(|| format!("{} holds another key", file.display()));
            format!(
                "after a restart this replica would not be able to decrypt the signing secrets ({why}): put back the \
                 key with which it was started, unless you are replacing it (docs/SECURITY.md, \"Another secrets key\")"
            )
        })
    }

    /// The key whose secret the table holds as `sealed`. `None` means that this replica cannot decrypt it.
    pub(super) fn find(
        &self,
        credential: &str,
        access_key: &str,
        sealed: &SealedSecret,
    ) -> Option<Arc<SigningKey>> {
        let decrypted = self.decrypted.load();
        match decrypted.by_access_key.get(access_key) {
            Some((of, key)) if of == sealed => Some(Arc::clone(key)),
            // The table has changed just now.
            _ => self.decrypt(credential, access_key, sealed),
        }
    }

    /// Whether this key of `table` has signed the request. It also returns false while the secrets of `table` are not
    /// decrypted yet, so a key that was just removed proves nothing.
    pub(crate) fn has_signed(
        &self,
        table: &Arc<AccessTable>,
        access_key: &str,
        request: &RemotingCommand,
    ) -> bool {
        let decrypted = self.decrypted.load();
        let found = decrypted.by_access_key.get(access_key);
        Arc::ptr_eq(&decrypted.table, table)
            && found.is_some_and(|(_, key)| key.has_signed(request))
    }

    /// The key with which calls to brokers are signed. `None` means that they are not signed.
    pub(crate) fn brokers_key(&self) -> Option<Arc<SigningKey>> {
        self.decrypted.load().brokers_key.clone()
    }

    /// Encrypts a secret for the log. The secret for calls to brokers belongs to no credential, and has an empty name.
    ///
    /// # Errors
    /// This replica has no key for it.
    pub(super) fn encrypt(
        &self,
        credential: &str,
        new: &signpost_api::SigningKey,
    ) -> Result<SealedSecret, ServiceError> {
        let Some(key) = &self.key else { return Err(without_key()) };
        let sealed = key.seal(credential, &new.access_key, new.secret_key.reveal());
        sealed.map_err(|why| Unavailable::Refused(why).into())
    }

    /// Decrypts, as the leader, a secret that is to enter the log.
    ///
    /// # Errors
    /// This replica cannot decrypt this secret or a stored one, so the replicas' keys differ.
    pub(super) fn decrypt_new(
        &self,
        credential: &str,
        access_key: &str,
        sealed: &SealedSecret,
    ) -> Result<Secret, ServiceError> {
        let Some(key) = &self.key else { return Err(without_key()) };
        if let Some(problem) = self.problem() {
            return Err(Unavailable::Refused(problem).into());
        }
        key.open(credential, access_key, sealed).ok_or_else(|| {
            let why = "the replica that was called and the leader have different secrets keys: give all replicas the \
                       same file (--secrets-key-file)";
            Unavailable::Refused(why.into()).into()
        })
    }

    fn decrypt(
        &self,
        credential: &str,
        access_key: &str,
        sealed: &SealedSecret,
    ) -> Option<Arc<SigningKey>> {
        let secret = self.key.as_ref()?.open(credential, access_key, sealed)?;
        Some(Arc::new(SigningKey::new(access_key, secret.expose())))
    }

    fn decrypt_all(&self, table: Arc<AccessTable>) -> DecryptedSecrets {
        let of_callers = table.signing_keys().filter_map(|(credential, access_key, sealed)| {
            let key = self.find(credential, access_key, sealed)?;
            Some((access_key.to_owned(), (sealed.clone(), key)))
        });
        let by_access_key = BTreeMap::from_iter(of_callers);
        let brokers_key = table
            .brokers_key()
            .and_then(|BrokersKey { access_key, secret }| self.decrypt("", access_key, secret));
        let all = table.signing_keys().count() + usize::from(table.brokers_key().is_some());
        let missing = all - by_access_key.len() - usize::from(brokers_key.is_some());
        let problem = (missing > 0).then(|| self.explain(missing));
        DecryptedSecrets { table, by_access_key, brokers_key, problem }
    }

    fn explain(&self, missing: usize) -> String {
        let cause = match &self.key {
            None => "it has no secrets key",
            Some(_) => "its secrets key is not the one that encrypted them",
        };
        format!(
            "this replica cannot decrypt {missing} signing secrets, because {cause}: give it the key that has \
             encrypted them (--secrets-key-file), and restart it. If that key is lost, revoke all signing keys, and run \
             `signpost access broker-key --clear`"
        )
    }
}

fn without_key() -> ServiceError {
    let why = "signing keys need a secrets key, which this replica or the leader does not have: give all replicas the \
               same file (--secrets-key-file)";
    Unavailable::Refused(why.into()).into()
}
