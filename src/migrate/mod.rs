//! `signpost migrate`: from stock name servers to Signpost, and back (docs/MIGRATION.md).
//!
//! | module | holds |
//! | --- | --- |
//! | `check` | asks all name servers, and asks again for what differs |
//! | `facts` | their answers in a form that can be compared (pure) |
//! | `compare` | what differs, and whether clients would notice (pure) |
//! | `report` | the verdict, and what to do next (pure) |
//! | `kv` | copies the KV configuration, in both directions |
//! | `kv_file` | reads and writes `kvConfig.json` |
//! | `server` | calls to one name server, over RocketMQ's protocol |

mod check;
mod compare;
mod facts;
mod kv;
mod kv_file;
mod report;
mod server;

use crate::cli::migrate::{MigrateAction, MigrateArgs};
use crate::failure::Failure;
use crate::output::Format;

/// The most letters that are shown of a name or a value.
const LETTERS_MAX: usize = 300;

/// Does what was asked for, and returns the exit code.
pub(crate) async fn run(options: &MigrateArgs, format: Format) -> Result<u8, Failure> {
    let target = &options.target;
    match &options.action {
        MigrateAction::Check(check) => check::run(check, target, format).await,
        MigrateAction::Kv(import) => kv::import(import, target, format).await,
        MigrateAction::KvBack(export) => kv::export(export, target, format).await,
    }
}

/// The beginning of a long text.
fn shortened(text: &str) -> String {
    match text.char_indices().nth(LETTERS_MAX) {
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], text.len()),
        None => text.to_owned(),
    }
}

/// A text from outside, without the characters that a terminal would obey.
fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        let sets_direction = matches!(letter, '\u{202A}'..='\u{202E}' | '\u{2066}'..='\u{2069}');
        match letter.is_control() || sets_direction {
            true => shown.extend(letter.escape_default()),
            false => shown.push(letter),
        }
    }
    shown
}

/// Both, for a text from outside that goes into a message.
fn excerpt(text: &str) -> String {
    printable(&shortened(text))
}
