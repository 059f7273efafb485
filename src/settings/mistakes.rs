//! Values that can be parsed, but are not what their author means.

use std::ffi::OsString;
use std::path::Path;

use super::OptionValue;

/// The options that name a file which may hold a secret, and their aliases. A certificate's file often holds its key too.
const OF_SECRETS: &str =
    "tls-key key tls-cert cert tls-dir token-file secrets-key-file signing-key-file import";
/// No token or key that Signpost makes is shorter.
const SECRET_BYTES_MIN: usize = 32;
const ADVICE: &str = "the value is not shown, because it looks like a key or a token. Write it into a file, and give the file's name";

/// Whether this text looks like a private key or a token. Such a text is never printed.
pub(super) fn looks_secret(text: &str) -> bool {
    let word = text.trim().trim_matches(['"', '\'']);
    // Base64 has slashes, as a path has. Only its padding tells them apart.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_+=".contains(&byte);
    let is_token = word.bytes().all(|byte| is_plain(byte) || byte == b'/' && word.ends_with('='));
    // `LS0t…` is `-----BEGIN` in Base64, as Kubernetes shows it.
    let is_pem = word.contains("-----BEGIN") || word.starts_with("LS0tLS1CRUdJTi");
    is_pem || is_token && word.len() >= SECRET_BYTES_MIN
}

fn names_secret_file(option: &str) -> bool {
    OF_SECRETS.split(' ').any(|known| known == option)
}

/// Refuses the content of a file in place of its name. Any later message about that file would print it.
pub(super) fn content_for_name(OptionValue { option, value, .. }: &OptionValue) -> Option<String> {
    let is_content = || looks_secret(value) || value.to_ascii_lowercase().contains("secretkey");
    let is_secret = names_secret_file(option) && is_content() && !Path::new(value).exists();
    is_secret.then(|| format!("{option}: no such file; {ADVICE}"))
}

/// The same for PEM on the command line. clap would take it for an unknown option, and print it.
pub(super) fn pem_as_argument(args: &[OsString]) -> Option<String> {
    args.array_windows().find_map(|[name, value]| {
        let option = name.to_str()?.strip_prefix("--").filter(|it| names_secret_file(it))?;
        value.to_str()?.starts_with("-----BEGIN").then(|| format!("{option}: {ADVICE}"))
    })
}

/// Warns of a `~` that no shell has replaced. It is no error, because the first release has made such directories.
pub(super) fn unexpanded_home(OptionValue { option, value, .. }: &OptionValue) -> Option<String> {
    let is_path = option.ends_with("-dir") || option.ends_with("-file") || option == "journal";
    (is_path && value.starts_with("~/")).then(|| {
        format!("{option}: {value} is in a directory named ~, and not in the home directory: write the whole path")
    })
}
