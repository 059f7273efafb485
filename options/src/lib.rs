//! How the options of the services are written: durations, sizes, addresses and switches.
//!
//! Each service declares its options once, in its own crate, as the struct that it is started with. The program adds
//! them to its command line, its environment variables and its configuration files.

use std::ops::RangeFrom;
use std::time::Duration;

use clap::builder::{BoolishValueParser, RangedU64ValueParser};
use clap::{Arg, ArgAction, Args, Command};

/// `250ms`, `1.5s`, `2m`, `1h`: a number with its unit, never without one.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    const EXPECTED: &str = "expected a number with a unit (us, ms, s, m or h), such as 250ms or 2m";
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let seconds_per_unit = match unit.trim_start() {
        "us" => 1e-6,
        "ms" => 1e-3,
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        _ => return Err(EXPECTED.to_owned()),
    };
    let number: f64 = number.parse().map_err(|_| EXPECTED.to_owned())?;
    let too_long = || "this is longer than a duration can be".to_owned();
    let duration =
        Duration::try_from_secs_f64(number * seconds_per_unit).map_err(|_| too_long())?;
    // Whole microseconds: 0.3s is 300ms, not 299.999999ms.
    let micros = u64::try_from((duration + Duration::from_nanos(500)).as_micros());
    Ok(Duration::from_micros(micros.map_err(|_| too_long())?))
}

/// `512`, `64KiB`, `16MiB`, `1GiB`: a number of bytes.
pub fn parse_bytes<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    const EXPECTED: &str = "expected a number of bytes, or one with KiB, MiB or GiB";
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let bytes_per_unit: u64 = match unit.trim_start() {
        "" | "B" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => return Err(EXPECTED.to_owned()),
    };
    let number: u64 = number.parse().map_err(|_| EXPECTED.to_owned())?;
    let bytes = number.checked_mul(bytes_per_unit).and_then(|bytes| T::try_from(bytes).ok());
    bytes.ok_or("this is more than 64 bits can count".to_owned())
}

/// A number of things: a whole number of at least `least.start`.
pub fn count(least: RangeFrom<u32>) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(u64::from(least.start)..=u64::from(u32::MAX))
}

/// `host:port`, as a string: names are resolved when they are used.
pub fn parse_host_port(text: &str) -> Result<String, String> {
    const EXPECTED: &str = "expected host:port, such as name-1.example:7876 or [::1]:7876";
    let text = text.trim();
    if text.contains(';') {
        return Err(format!("{EXPECTED}; a comma, not a semicolon, stands between several"));
    }
    if text.contains('/') {
        return Err(format!("{EXPECTED}, without http:// and without a path"));
    }
    let (host, port) = text.rsplit_once(':').ok_or(EXPECTED)?;
    let bracketed = host.strip_circumfix('[', ']');
    let is_name = host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
    let is_v6 = bracketed.is_some_and(|v6| v6.parse::<std::net::Ipv6Addr>().is_ok());
    if host.is_empty() || !(is_name || is_v6) || port.parse::<u16>().is_err() {
        return Err(EXPECTED.to_owned());
    }
    Ok(text.to_owned())
}

/// A group of options with all their default values.
///
/// # Panics
/// If one of them has no default.
pub fn defaults<T: Args>() -> T {
    let read = T::augment_args(Command::new("defaults")).get_matches_from(["defaults"]);
    T::from_arg_matches(&read).expect("each option has a default")
}

/// A boolean option. Declare it as `#[arg(long, switch = false)]`.
pub trait Switch {
    /// Accepts `--name` and `--name=false`. Unlike a plain flag it has a value, so that the command
    /// line can also turn off what the file or the environment has turned on.
    fn switch(self, default: bool) -> Self;
}

impl Switch for Arg {
    fn switch(self, default: bool) -> Self {
        self.value_name("BOOL")
            .num_args(0..=1)
            .require_equals(true)
            .default_value(if default { "true" } else { "false" })
            .default_missing_value("true")
            .value_parser(BoolishValueParser::new())
            .action(ArgAction::Set)
            .hide_possible_values(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_with_their_unit_only() {
        for (text, millis) in [
            ("120s", 120_000),
            ("250ms", 250),
            ("0.3s", 300),
            ("2m", 120_000),
            ("1h", 3_600_000),
            (" 5 s ", 5_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        assert_eq!(parse_duration("1500us"), Ok(Duration::from_micros(1500)));
        for text in ["", "120", "s", "-1s", "1d", "1e3s", "1.2.3s", "1s..2s", "9e99h", "1 0s"] {
            assert!(parse_duration(text).is_err(), "{text:?} must be refused");
        }
        let endless = "9".repeat(40) + "h";
        assert!(parse_duration(&endless).is_err());
    }

    #[test]
    fn sizes_are_read_in_binary_units() {
        for (text, bytes) in [("512", 512), ("64KiB", 65_536), ("1 GiB", 1 << 30), ("0B", 0)] {
            assert_eq!(parse_bytes(text), Ok(bytes as u64), "{text}");
        }
        for text in ["", "1GB", "KiB", "-1", "1.5MiB", "99999999999999999999", "99999999999999GiB"]
        {
            assert!(parse_bytes::<u64>(text).is_err(), "{text:?} must be refused");
        }
    }
}
