//! Reads signing keys from RocketMQ's files: `tools.yml` and `plain_acl.yml`, whose lines are YAML, and `broker.conf` of
//! 5.x, which has a key as JSON.
//!
//! An error names the line, but never quotes it: it may hold a secret.

use std::io;
use std::path::Path;
use std::sync::Arc;

use serde_json::Value;
use signpost_client::types::SigningKey;
use signpost_remoting::signature::SHIPPED_SECRET;

use crate::failure::{Failure, about_option};
use crate::text;

/// The largest key file that is read.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The setting of `broker.conf` that holds a key.
const BROKERS_OWN_KEY: &str = "innerClientAuthenticationCredentials";

/// What a file has said of one key so far: AccessKey and SecretKey.
type Pair = [Option<String>; 2];

/// Reads the key in the file that this option names. The name `-` means stdin.
pub(crate) fn read(
    option: &str,
    file: &Path,
    access_key: Option<&str>,
) -> Result<SigningKey, Failure> {
    let text = match file.as_os_str() == "-" {
        true => text::read_from(io::stdin().lock(), FILE_BYTES_MAX),
        false => text::read(file, FILE_BYTES_MAX),
    };
    let key = text.and_then(|text| signing_key(&text, access_key));
    key.map_err(|why| about_option(option, file.display(), why))
}

/// The key of `--import` that is to prove who calls the name cluster. A key that everybody has proves nothing, and is
/// refused. `broker-key` skips this check, because each broker decides which keys it accepts.
pub(crate) fn read_proof(file: &Path, access_key: Option<&str>) -> Result<SigningKey, Failure> {
    let key = read("import", file, access_key)?;
    if key.secret_key.reveal() == SHIPPED_SECRET {
        let why =
            "has the secret that RocketMQ is shipped with, and everybody knows it: set another one";
        return Err(about_option("import", file.display(), format!("{} {why}", key.access_key)));
    }
    Ok(key)
}

/// The key of `--signing-key-file`, with which requests are signed. `None` means that they are not signed.
pub(crate) fn read_signer(
    file: Option<&Path>,
) -> Result<Option<Arc<signpost_remoting::SigningKey>>, Failure> {
    let Some(file) = file else { return Ok(None) };
    let SigningKey { access_key, secret_key } = read("signing-key-file", file, None)?;
    Ok(Some(Arc::new(signpost_remoting::SigningKey::new(access_key, secret_key.reveal()))))
}

/// The key in a text; if it has several, the one with the wanted AccessKey.
fn signing_key(text: &str, wanted: Option<&str>) -> Result<SigningKey, String> {
    let mut keys = signing_keys(text)?;
    keys.retain(|key| wanted.is_none_or(|wanted| key.access_key == wanted));
    let names: Vec<&str> = keys.iter().map(|key| &*key.access_key).collect();
    match (&keys[..], wanted) {
        ([], Some(wanted)) => Err(format!("it has no accessKey {wanted}")),
        ([], None) => Err("it has no lines `accessKey: …` and `secretKey: …`".to_owned()),
        ([key], _) => Ok(key.clone()),
        _ => Err(format!(
            "it has several keys: keep only one in the file. With --import, choose by --access-key: {}",
            names.join(", ")
        )),
    }
}

fn signing_keys(text: &str) -> Result<Vec<SigningKey>, String> {
    let mut pairs: Vec<Pair> = Vec::new();
    if text.trim_start().starts_with('{') {
        pairs.push(pair_in_json(text)?);
    } else {
        for (n, line) in text.lines().enumerate() {
            read_line(line.trim(), &mut pairs).map_err(|why| format!("line {}: {why}", n + 1))?;
        }
    }
    let key = |pair: Pair| match pair {
        [Some(access_key), Some(key)] => Ok(SigningKey { access_key, secret_key: key.into() }),
        [Some(access_key), None] => Err(format!("accessKey {access_key} has no secretKey")),
        [None, _] => Err("a secretKey has no accessKey".to_owned()),
    };
    pairs.into_iter().map(key).collect()
}

/// Adds what a line says of a key. Other lines are ignored.
fn read_line(line: &str, pairs: &mut Vec<Pair>) -> Result<(), String> {
    let item = line.strip_prefix("- ").map(str::trim_start);
    let line = item.unwrap_or(line);
    let Some((name, value)) = line.split_once([':', '=']) else { return Ok(()) };
    let at = match name.trim() {
        "accessKey" => 0,
        "secretKey" => 1,
        BROKERS_OWN_KEY => return pair_in_json(value).map(|pair| pairs.push(pair)),
        _ => return Ok(()),
    };
    let value = scalar(value.trim())?;
    let is_continued = |last: &mut Pair| item.is_none() && last[at].is_none();
    let mut pair = pairs.pop_if(is_continued).unwrap_or_default();
    pair[at] = Some(value);
    pairs.push(pair);
    Ok(())
}

fn pair_in_json(text: &str) -> Result<Pair, String> {
    let object: Value = serde_json::from_str(text).map_err(|_| "this is no JSON object")?;
    Ok(["accessKey", "secretKey"].map(|name| object[name].as_str().map(str::to_owned)))
}

/// A value in YAML that stands on one line.
fn scalar(text: &str) -> Result<String, String> {
    let value = match text.chars().next() {
        // A double-quoted YAML string can be read as JSON.
        Some('"') => {
            let mut values = serde_json::Deserializer::from_str(text).into_iter::<String>();
            values.next().and_then(Result::ok)
        }
        Some('\'') => {
            // YAML writes a quote as two quotes. No key has one, so such a value is refused.
            let quoted = text[1..].split_once('\'').filter(|(_, rest)| !rest.starts_with('\''));
            quoted.map(|(value, _)| value.to_owned())
        }
        // A comment begins after a blank or a tab.
        Some(first) if !"&*!|>%@`{[#".contains(first) => {
            let comment = [" #", "\t#"].iter().filter_map(|mark| text.find(mark)).min();
            Some(text[..comment.unwrap_or(text.len())].trim_end().to_owned())
        }
        _ => None,
    };
    value.filter(|value| !value.is_empty()).ok_or("expected a value on this line".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Has the structure of the `plain_acl.yml` that RocketMQ 4.9 ships.
    const PLAIN_ACL: &str = "\
# a comment with accessKey: nobody
globalWhiteRemoteAddresses:
  - 10.10.103.*

accounts:
  - accessKey: RocketMQ
    secretKey: 12345678
    whiteRemoteAddress:
    admin: false
    topicPerms:
      - topicA=DENY
      - topicB=PUB|SUB

  - accessKey: operator
    secretKey: 'not-a-real:secret'
    # it could access all resources
    admin: true
";

    fn read(text: &str) -> Result<(String, String), String> {
        let key = signing_key(text, None)?;
        Ok((key.access_key, key.secret_key.reveal().to_owned()))
    }

    #[test]
    fn a_key_is_read_from_each_of_rocketmqs_files() {
        let expected = Ok(("ak".to_owned(), "s3cret#1".to_owned()));
        for text in [
            "# licence\n\n\naccessKey: ak\nsecretKey: s3cret#1\n    \n",
            "## suggested format\n\n- accessKey: ak\n  secretKey: s3cret#1   # rotated\n  admin: true\n",
            "secretKey: \"s3cret#1\"\r\naccessKey: 'ak'\r\n",
            "accessKey=ak\nsecretKey=s3cret#1\n",
            "rocketmq:\n  config:\n    accessKey: ak\t# prod\n    secretKey: s3cret#1\n",
            "{\"accessKey\":\"ak\",\"secretKey\":\"s3cret#1\"}",
            "brokerName=a\ninnerClientAuthenticationCredentials={\"accessKey\":\"ak\",\"secretKey\":\"s3cret#1\"}\n",
        ] {
            assert_eq!(read(text), expected, "{text}");
        }
    }

    #[test]
    fn of_several_keys_one_is_chosen() {
        let said = read(PLAIN_ACL).expect_err("two of them");
        assert!(said.ends_with("--access-key: RocketMQ, operator"), "{said}");
        let key = signing_key(PLAIN_ACL, Some("operator")).expect("there");
        assert_eq!(key.secret_key.reveal(), "not-a-real:secret");
        let said = signing_key(PLAIN_ACL, Some("nobody")).expect_err("a comment");
        assert!(said.contains("nobody"), "{said}");
    }

    #[test]
    fn the_secret_that_everybody_knows_proves_nothing() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        for (text, access_key) in [
            ("accessKey: rocketmq2\nsecretKey: 12345678\n", "rocketmq2"),
            ("accessKey: me\nsecretKey: 12345678", "me"),
            (PLAIN_ACL, "RocketMQ"),
        ] {
            std::fs::write(&file, text).expect("written");
            let said = read_proof(file.path(), Some(access_key)).expect_err("shipped").message;
            assert!(said.contains("everybody knows it"), "{said}");
        }
        read_proof(file.path(), Some("operator")).expect("the last file has another secret for it");
    }

    #[test]
    fn errors_name_lines_and_never_secrets() {
        for (text, named) in [
            ("", "no lines"),
            ("accessKey: ak\n", "ak has no secretKey"),
            ("secretKey: hidden\n", "has no accessKey"),
            ("- accessKey: ak\n- secretKey: hidden\n  accessKey: b\n", "ak has no secretKey"),
            ("accessKey: ak\nsecretKey: |\n  hidden\n", "line 2"),
            ("accessKey: ak\nsecretKey: \"hidden\n", "line 2"),
            ("accessKey: ak\nsecretKey:\n", "line 2"),
            ("accessKey: ak\nsecretKey: 'hidden''part'\n", "line 2"),
            ("{\"accessKey\":\"ak\",\"secretKey\":\"hidden\"", "no JSON"),
            ("{\"accessKey\":\"ak\",\"secretKey\":5}", "ak has no secretKey"),
        ] {
            let said = read(text).expect_err(text);
            assert!(said.contains(named) && !said.contains("hidden"), "{text}: {said}");
        }
    }
}
