//! RocketMQ's signatures (ACL 1.0), by which a request names who sends it.
//!
//! A signature covers the values of the named fields, in the order of their names, and then the body as it is sent: a
//! compressed body is signed compressed. It covers neither the request's code nor its id, nor any time. So it proves
//! something only on a connection that nobody else reads: whoever sees a request can send it again, even as another one.
//!
//! Source: RocketMQ `AclClientRPCHook`, `AclUtils`, `AclSigner`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use subtle::ConstantTimeEq as _;

use crate::RemotingCommand;

/// The secret of the keys in RocketMQ's sample files. Everybody knows it.
pub const SHIPPED_SECRET: &str = "12345678";
/// A broker of 4.9 refuses a missing or wrong signature with `SYSTEM_ERROR` and a remark that begins like this.
pub const ACL_REFUSAL: &str = "org.apache.rocketmq.acl.common.AclException";
/// The field that names the key.
const ACCESS_KEY: &str = "AccessKey";
/// The field with the signature, the only one that no signature covers.
const SIGNATURE: &str = "Signature";

/// Fields that some clients send without signing them: Java clients of 5.x add their zone later, and Go clients leave
/// out the token.
const UNSIGNED_FIELDS: [&[&str]; 2] = [&["__ZONE_MODE", "__ZONE_NAME"], &["SecurityToken"]];

/// An access key and its secret, with which requests are signed and signatures are verified.
#[derive(derive_more::Debug, Clone)]
#[debug("SigningKey({access_key:?}, secret)")]
pub struct SigningKey {
    access_key: String,
    secret: hmac::Key,
}

impl SigningKey {
    /// RocketMQ's `accessKey` and `secretKey`.
    pub fn new(access_key: impl Into<String>, secret: &str) -> Self {
        let secret = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        Self { access_key: access_key.into(), secret }
    }

    /// The access key, which is no secret.
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// Signs a request as it is now. Fields that are added later are not covered.
    pub fn sign(&self, request: &mut RemotingCommand) {
        request.ext.insert(ACCESS_KEY, &self.access_key);
        let signature = self.signature(request, &[]);
        request.ext.insert(SIGNATURE, signature);
    }

    /// Whether this key has signed a request. `request` must be as it was received, with its body still compressed.
    #[must_use]
    pub fn has_signed(&self, request: &RemotingCommand) -> bool {
        let Some(signature) = request.ext.get(SIGNATURE) else { return false };
        let is_signature_without = |left_out: &[&str]| {
            let expected = self.signature(request, left_out);
            bool::from(expected.as_bytes().ct_eq(signature.as_bytes()))
        };
        request.ext.get(ACCESS_KEY) == Some(&*self.access_key)
            && (is_signature_without(&[])
                || UNSIGNED_FIELDS.into_iter().any(|fields| {
                    fields.iter().any(|field| request.ext.contains(field))
                        && is_signature_without(fields)
                }))
    }

    /// The signature of a request over all fields but these.
    fn signature(&self, request: &RemotingCommand, left_out: &[&str]) -> String {
        let mut covered = hmac::Context::with_key(&self.secret);
        for (name, value) in request.ext.iter() {
            if name != SIGNATURE && !left_out.contains(&name) {
                covered.update(value.as_bytes());
            }
        }
        covered.update(&request.body);
        STANDARD.encode(covered.sign())
    }
}

/// The access key that a request names. `None`: its sender is anonymous. C++ and Python clients without credentials
/// name an empty one, with a signature all the same.
pub fn access_key_of(request: &RemotingCommand) -> Option<&str> {
    request.ext.get(ACCESS_KEY).filter(|key| !key.is_empty())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ExtFields;

    type Fields = &'static [(&'static str, &'static str)];

    /// The fields besides `AccessKey`, the body and the signature of requests that stock clients have signed.
    const SIGNED: [(Fields, &str, &str); 8] = [
        (&[("topic", "orders")], "", "SlcS+z7qn7KuMOMnyLKOwMJj7Nk="),
        (&[("topic", "orders"), ("SecurityToken", "tok-1")], "", "vUfFtDGZdsAD03Q+J9leKf8/GZg="),
        (&[("topic", "orders"), ("OnsChannel", "ALIYUN")], "", "DbhXjaFlTIVF433nhY3lGqoEo2g="),
        (
            &[("namespace", "ns"), ("key", "city"), ("value", "Köln")],
            "",
            "EsfPvqiIOqeHNKsTQwAdbtfBRkk=",
        ),
        (&[], "", "ut6JsdY2wDo1y9jQMgKg+GOHsjQ="),
        (
            &[
                ("bodyCrc32", "145557046"),
                ("brokerAddr", "10.0.0.1:10911"),
                ("brokerId", "0"),
                ("brokerName", "broker-a"),
                ("clusterName", "DefaultCluster"),
                ("compressed", "false"),
                ("enableActingMaster", "false"),
                ("haServerAddr", "10.0.0.1:10912"),
            ],
            r#"{"topics":{}}"#,
            "/kjYRQC3JIXDRc3VXCucll2e4ZU=",
        ),
        // A Go client, which does not sign its token.
        (&[("topic", "orders"), ("SecurityToken", "tok-1")], "", "SlcS+z7qn7KuMOMnyLKOwMJj7Nk="),
        // A Java client of 5.x, which does not sign its zone.
        (&[("topic", "orders"), ("__ZONE_NAME", "z1")], "", "SlcS+z7qn7KuMOMnyLKOwMJj7Nk="),
    ];

    fn key() -> SigningKey {
        SigningKey::new("signpost-example", "not-a-real-secret")
    }

    fn request(fields: &[(&str, &str)], body: &str) -> RemotingCommand {
        let ext: ExtFields = fields.iter().copied().collect();
        RemotingCommand::request(105).with_ext(ext).with_body(body.to_owned())
    }

    /// Each text that differs from this one in one character.
    fn changed(text: &str) -> impl Iterator<Item = String> {
        let changed_at = move |(at, old): (usize, char)| {
            let new = if old == 'x' { 'y' } else { 'x' };
            format!("{}{new}{}", &text[..at], &text[at + old.len_utf8()..])
        };
        text.char_indices().map(changed_at)
    }

    #[test]
    fn requests_of_stock_clients_are_verified_and_changed_ones_are_not() {
        let key = key();
        for (fields, body, signature) in SIGNED {
            let mut signed = request(fields, body);
            signed.ext.insert(ACCESS_KEY, key.access_key());
            signed.ext.insert(SIGNATURE, signature);
            assert!(key.has_signed(&signed), "{signed:?}");
            assert!(!SigningKey::new(key.access_key(), "another").has_signed(&signed));
            assert!(!SigningKey::new("another", "not-a-real-secret").has_signed(&signed));
            for (name, value) in signed.ext.iter() {
                for value in changed(value) {
                    let mut forged = signed.clone();
                    forged.ext.insert(name, value);
                    let is_uncovered =
                        signature == SIGNED[0].2 && UNSIGNED_FIELDS.concat().contains(&name);
                    assert_eq!(key.has_signed(&forged), is_uncovered, "{forged:?}");
                }
            }
            for body in changed(body) {
                assert!(!key.has_signed(&signed.clone().with_body(body)));
            }
            assert!(!key.has_signed(&signed.clone().with_body(format!("{body}x"))));
        }
    }

    #[test]
    fn requests_are_signed_as_java_clients_do() {
        for (fields, body, signature) in &SIGNED[..6] {
            let mut signed = request(fields, body);
            // The second time nothing changes.
            for _ in 0..2 {
                key().sign(&mut signed);
                assert_eq!(signed.ext.get(SIGNATURE), Some(*signature), "{signed:?}");
                assert_eq!(access_key_of(&signed), Some("signpost-example"));
            }
        }
    }

    #[test]
    fn who_names_no_key_is_anonymous_and_has_signed_nothing() {
        let unsigned = request(&[("topic", "orders")], "");
        let empty = request(&[(ACCESS_KEY, ""), (SIGNATURE, "c2lnbmVk")], "");
        for request in [unsigned, empty] {
            assert_eq!(access_key_of(&request), None);
            assert!(!key().has_signed(&request));
        }
    }

    #[test]
    fn no_secret_is_shown() {
        let shown = format!("{:?}", key());
        assert!(shown.contains("signpost-example") && !shown.contains("not-a-real"), "{shown}");
    }

    proptest! {
        #[test]
        fn what_a_key_signs_it_verifies(
            fields in prop::collection::btree_map("[A-Za-z_]{1,4}|SecurityToken|__ZONE_NAME", ".{0,8}", 0..6),
            body in prop::collection::vec(any::<u8>(), 0..64), access_key in ".{1,8}", secret in ".{0,80}",
        ) {
            let key = SigningKey::new(access_key, &secret);
            let ext: ExtFields = fields.into_iter().collect();
            let mut signed = RemotingCommand::request(103).with_ext(ext).with_body(body);
            key.sign(&mut signed);
            prop_assert!(key.has_signed(&signed));
            signed.body = [&signed.body[..], b"and something else"].concat().into();
            prop_assert!(!key.has_signed(&signed));
        }
    }
}
