//! Durations and times as they are shown; ranges, addresses and peers as they are written.

use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};
use signpost_options::{parse_duration, parse_host_port};
pub(crate) use signpost_tls::address::{host_of, ip_of, is_every_address, is_loopback};

/// A whole number of the largest unit that fits, which [`parse_duration`] reads back: `1500ms` rather than `1.5s`.
pub(crate) fn exact_duration(duration: Duration) -> String {
    let micros = duration.as_micros();
    match micros {
        0 => "0s".to_owned(),
        _ if micros.is_multiple_of(3_600_000_000) => format!("{}h", micros / 3_600_000_000),
        _ if micros.is_multiple_of(60_000_000) => format!("{}m", micros / 60_000_000),
        _ if micros.is_multiple_of(1_000_000) => format!("{}s", micros / 1_000_000),
        _ if micros.is_multiple_of(1_000) => format!("{}ms", micros / 1_000),
        _ => format!("{micros}us"),
    }
}

/// For people, three digits or so: `850 µs`, `12.3 ms`, `4.51 s`, `2 min 5 s`.
pub(crate) fn readable_duration(duration: Duration) -> String {
    let seconds = duration.as_secs_f64();
    match seconds {
        _ if seconds < 0.001 => format!("{} µs", duration.as_micros()),
        _ if seconds < 0.1 => format!("{:.1} ms", seconds * 1e3),
        _ if seconds < 1.0 => format!("{:.0} ms", seconds * 1e3),
        _ if seconds < 10.0 => format!("{seconds:.2} s"),
        _ if seconds < 60.0 => format!("{seconds:.1} s"),
        _ => format!("{} min {} s", duration.as_secs() / 60, duration.as_secs() % 60),
    }
}

/// A time in ms since 1970 as RFC 3339 has it, in UTC: `2026-02-28T23:59:59.999Z`.
pub(crate) fn utc_time(since_1970_ms: i64) -> String {
    let nearest =
        if since_1970_ms < 0 { DateTime::<Utc>::MIN_UTC } else { DateTime::<Utc>::MAX_UTC };
    let time = DateTime::from_timestamp_millis(since_1970_ms).unwrap_or(nearest);
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// `MIN..MAX`, such as `150ms..250ms`.
pub(crate) fn parse_duration_range(text: &str) -> Result<Range<Duration>, String> {
    let (min, max) = text.split_once("..").ok_or("expected MIN..MAX, such as 150ms..250ms")?;
    let (min, max) = (parse_duration(min)?, parse_duration(max)?);
    if min.is_zero() || max <= min {
        return Err("expected MIN..MAX with MIN above 0 and MAX above MIN".to_owned());
    }
    Ok(min..max)
}

/// The port of a `host:port`.
pub(crate) fn port_of(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(_, port)| port)
}

/// The names or addresses in these lists, which may be written as RocketMQ's users do: `a:1;b:1`.
pub(crate) fn listed<'a>(given: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let separator = |letter: char| letter.is_whitespace() || matches!(letter, ',' | ';');
    let parts = given.into_iter().flat_map(|text| text.split(separator));
    parts.filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// One entry of `--peers`: `1=host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerEntry {
    pub(crate) id: u64,
    /// `host:port` of its peers' port.
    pub(crate) address: String,
}

impl FromStr for PeerEntry {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const EXPECTED: &str =
            "expected NODE-ID=host:port, such as 1=name-1.example:7876,2=name-2.example:7876";
        let (id, address) = text.trim().split_once('=').ok_or(EXPECTED)?;
        let id = id.trim().parse().ok().filter(|id| *id > 0).ok_or(EXPECTED)?;
        Ok(PeerEntry { id, address: parse_host_port(address.trim())? })
    }
}

/// All entries by number. Fails if a number or an address is given twice. That is surely a mistake, and the cluster
/// could not bootstrap with it.
pub(crate) fn peers_by_id(entries: &[PeerEntry]) -> Result<BTreeMap<u64, String>, String> {
    let mut peers: BTreeMap<u64, String> = BTreeMap::new();
    for PeerEntry { id, address } in entries {
        if let Some((other, _)) = peers.iter().find(|(_, known)| is_same_address(known, address)) {
            return Err(format!("peers: {address} is given for both {other} and {id}"));
        }
        if peers.insert(*id, address.clone()).is_some() {
            return Err(format!("peers: replica {id} is given twice"));
        }
    }
    Ok(peers)
}

/// Whether these are two spellings of one `host:port`. Names are not resolved.
fn is_same_address(one: &str, other: &str) -> bool {
    let plain = |address: &str| {
        let host = host_of(address);
        let ip = ip_of(host).map(|ip| ip.to_canonical());
        (ip.ok_or_else(|| host.to_ascii_lowercase()), port_of(address).parse::<u16>())
    };
    plain(one) == plain(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        // As `date -u -d @SECONDS` has them.
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_709_251_199_999, "2024-02-29T23:59:59.999Z"),
            (1_709_251_200_000, "2024-03-01T00:00:00.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (1_798_761_599_000, "2026-12-31T23:59:59.000Z"),
        ] {
            assert_eq!(utc_time(ms), text);
        }
        assert!(utc_time(i64::MAX).ends_with('Z') && utc_time(i64::MIN).ends_with('Z'));
        assert!(utc_time(i64::MAX).starts_with('+') && utc_time(i64::MIN).starts_with('-'));
    }

    #[test]
    fn the_exact_form_is_read_back() {
        for micros in [0, 1, 999, 1_000, 1_500_000, 60_000_000, 90_000_000, 7_200_000_000] {
            let duration = Duration::from_micros(micros);
            assert_eq!(parse_duration(&exact_duration(duration)), Ok(duration));
        }
        assert_eq!(exact_duration(Duration::from_millis(1500)), "1500ms");
        assert_eq!(exact_duration(Duration::from_secs(120)), "2m");
    }

    #[test]
    fn people_get_three_digits() {
        for (micros, shown) in [
            (850, "850 µs"),
            (12_340, "12.3 ms"),
            (312_000, "312 ms"),
            (4_512_000, "4.51 s"),
            (31_400_000, "31.4 s"),
            (125_000_000, "2 min 5 s"),
        ] {
            assert_eq!(readable_duration(Duration::from_micros(micros)), shown);
        }
    }

    #[test]
    fn ranges_have_two_ends_in_order() {
        let range = parse_duration_range("150ms..0.25s").expect("a range");
        assert_eq!((range.start.as_millis(), range.end.as_millis()), (150, 250));
        for text in ["150ms", "250ms..150ms", "0ms..10ms", "1s..1s", "..", "1..2", "1s...2s"] {
            assert!(parse_duration_range(text).is_err(), "{text:?} must be refused");
        }
    }

    #[test]
    fn peers_name_each_replica_once() {
        let read = |list: &str| {
            peers_by_id(&Vec::from_iter(list.split(',').map(|text| text.parse().expect(text))))
        };
        let peers = read("1=a:7876, 2 = [::1]:7876 ,3=c.svc:7876").expect("three peers");
        assert_eq!(peers[&2], "[::1]:7876");
        for text in ["", "1", "a:1", "0=a:1", "1=a", "1=:1", "1=a:70000", "x=a:1", "1=http://a:1"] {
            assert!(text.parse::<PeerEntry>().is_err(), "{text:?} must be refused");
        }
        assert!(read("1=a:1,1=b:1").is_err() && read("1=a:1,2=a:2,3=b:1").is_ok());
        for (one, same) in [
            ("a:1", "a:1"),
            ("a:1", "A:01"),
            ("[fd00::1]:1", "[FD00:0::1]:1"),
            ("10.0.0.1:1", "[::ffff:10.0.0.1]:1"),
        ] {
            let error = read(&format!("1={one},2={same}")).expect_err(same);
            assert!(error.contains("given for both 1 and 2"), "{error}");
        }
    }

    #[test]
    fn lists_have_the_separators_of_rocketmq_too() {
        for given in [&["a:1;b:1"][..], &["a:1", " b:1 ", ""], &["a:1, b:1,"], &["a:1\nb:1"]] {
            let given: Vec<String> = given.iter().map(ToString::to_string).collect();
            assert_eq!(listed(&given), ["a:1", "b:1"], "{given:?}");
        }
        for (wrong, said) in [("1=a:1;2=b:1", "a comma"), ("1=http://a:1", "without http://")] {
            let error = wrong.parse::<PeerEntry>().expect_err(wrong);
            assert!(error.contains(said), "{error}");
        }
    }

    #[test]
    fn hosts_keep_their_brackets() {
        assert!(is_loopback("[::1]") && is_loopback("127.0.1.1") && is_loopback("localhost"));
        assert!(!is_loopback("10.0.0.1") && !is_loopback("name-1.example"));
        assert_eq!(host_of("[::1]:8876"), "[::1]");
        assert_eq!(host_of("0.0.0.0:8876"), "0.0.0.0");
    }
}
