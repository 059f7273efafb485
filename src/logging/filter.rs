//! What to log, as people write it: `info`, `WARNING`, `info,signpost_namesrv=debug`.
//!
//! `tracing-subscriber` treats every word that is not a level as a module name. It then logs everything from that
//! module and nothing from the others. So a misspelt level would silence the program.

use tracing_subscriber::EnvFilter;

/// From the quietest to the loudest.
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// Unambiguous aliases of the levels.
const ALSO: [(&str, &str); 5] = [
    ("none", "off"),
    ("err", "error"),
    ("warning", "warn"),
    ("information", "info"),
    ("all", "trace"),
];
/// Crates whose names have no `_`. For all other crates, the `_` shows that the name is not a misspelt level.
const CRATES: [&str; 10] =
    ["signpost", "axum", "h2", "hyper", "mio", "openraft", "sled", "tokio", "tower", "want"];
/// openraft's `info` lines are meant for its own developers.
const OPENRAFT: &str = "openraft";

/// Reads a filter.
/// An error names the part that is wrong, and the nearest level.
pub(super) fn read(text: &str) -> Result<EnvFilter, String> {
    let directives = directives(text)?.join(",");
    EnvFilter::try_new(&directives).map_err(|error| format!("log filter {text:?}: {error}"))
}

fn directives(text: &str) -> Result<Vec<String>, String> {
    let plain: String = text.chars().map(half_width).collect();
    let mut directives = Vec::new();
    let mut overall = None;
    for part in plain.split([',', ';']).map(str::trim).filter(|part| !part.is_empty()) {
        // The form with spans has a grammar of its own, and cannot be a misspelt level.
        if part.contains('[') {
            directives.push(part.to_owned());
            continue;
        }
        // A crate's name may have `-` where its modules have `_`.
        let part = &*part.replace('-', "_");
        match part.rsplit_once('=') {
            Some((target, word)) => {
                let level = level(word).ok_or_else(|| no_level(word))?;
                directives.push(format!("{}={level}", target.trim()));
            }
            None => match level(part) {
                Some(level) => overall = Some(level),
                None if is_module(part) => directives.push(part.to_owned()),
                None => return Err(no_level(part)),
            },
        }
    }
    if directives.is_empty() && overall.is_none() {
        return Err(format!("log filter {text:?}: expected such as info or info,openraft=warn"));
    }
    let names_openraft = directives.iter().any(|directive| directive.starts_with(OPENRAFT));
    if matches!(overall, Some("warn" | "info")) && !names_openraft {
        directives.push(format!("{OPENRAFT}=error"));
    }
    // A user who asks for one module's lines still wants the errors of all other modules.
    directives.insert(0, overall.unwrap_or("error").to_owned());
    Ok(directives)
}

/// The level that a word stands for, if that is clear.
fn level(word: &str) -> Option<&'static str> {
    let word = bare(word).to_ascii_lowercase();
    let also = ALSO.iter().find(|(name, _)| *name == word).map(|(_, level)| *level);
    let number = || LEVELS.get(word.parse::<usize>().ok()?).copied();
    LEVELS.into_iter().find(|level| *level == word).or(also).or_else(number)
}

fn no_level(word: &str) -> String {
    let lower = bare(word).to_ascii_lowercase();
    let nearest = LEVELS.into_iter().min_by_key(|level| strsim::damerau_levenshtein(level, &lower));
    let nearest = nearest.unwrap_or("info");
    let levels = LEVELS.join(", ");
    format!("there is no log level {word:?}; the nearest is {nearest} (levels are {levels})")
}

/// Strips characters that may have been pasted with the word: quotes, a full stop.
fn bare(word: &str) -> &str {
    word.trim_matches(|letter: char| letter.is_whitespace() || "\"'`.“”‘’".contains(letter))
}

fn is_module(word: &str) -> bool {
    let name = word.split("::").next().unwrap_or(word);
    CRATES.contains(&name) || name.contains('_') || word.contains("::")
}

/// Input methods for Chinese and Japanese write ASCII in full width, too.
fn half_width(letter: char) -> char {
    match letter {
        '\u{3000}' => ' ',
        '\u{FF01}'..='\u{FF5E}' => {
            char::from_u32(u32::from(letter) - 0xFF01 + 0x21).unwrap_or(letter)
        }
        _ => letter,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_clear_is_taken() {
        for (text, filter) in [
            ("info", "info,openraft=error"),
            ("INFO", "info,openraft=error"),
            ("info.", "info,openraft=error"),
            ("“info”", "info,openraft=error"),
            ("ｉｎｆｏ", "info,openraft=error"),
            ("3", "info,openraft=error"),
            ("Warning", "warn,openraft=error"),
            ("debug", "debug"),
            ("off", "off"),
            ("info, signpost_raft = DEBUG ,", "info,signpost_raft=debug,openraft=error"),
            ("info;openraft=info", "info,openraft=info"),
            ("signpost_raft=trace", "error,signpost_raft=trace"),
            ("signpost-raft=trace", "error,signpost_raft=trace"),
            ("signpost-raft", "error,signpost_raft"),
            ("hyper", "error,hyper"),
            ("signpost_broker::store", "error,signpost_broker::store"),
            ("[span{a=1}]=debug", "error,[span{a=1}]=debug"),
        ] {
            assert_eq!(directives(text).expect(text).join(","), filter, "{text}");
            read(text).expect(text);
        }
    }

    #[test]
    fn what_is_not_is_refused_with_the_nearest_level() {
        for (text, nearest) in [
            ("inof", "info"),
            ("eror", "error"),
            ("verbose", "error"),
            ("tracing", "trace"),
            ("signpost_raft=debgu", "debug"),
            ("info,wran", "warn"),
        ] {
            let said = directives(text).expect_err(text);
            assert!(said.contains(&format!("the nearest is {nearest} ")), "{text}: {said}");
        }
        for text in ["", " , ", "=", "a=b=c="] {
            assert!(read(text).is_err(), "{text:?}");
        }
    }
}
