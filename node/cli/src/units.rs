//! Parses and formats durations, sizes and times.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_client::Start;

use super::clock::now;

/// Reads `500ms`, `5s`, `7d`, `1h 30m`.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    if text.contains('M') {
        return Err(format!(
            "{text:?} could be minutes or months; write 10m or 10months"
        ));
    }
    humantime::parse_duration(text).map_err(|_| {
        format!("a duration is a number with a unit, such as 500ms, 5s, 10m or 7d; {text:?} is not")
    })
}

/// Parses a lifetime, which must not be zero.
pub(super) fn parse_lifetime(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => {
            Err("the duration must be greater than 0; omit it to use the default".into())
        }
        duration => Ok(duration),
    }
}

/// Reads `FIRST..LAST`, two durations.
pub(super) fn parse_duration_range(text: &str) -> Result<(Duration, Duration), String> {
    let (first, last) = text
        .split_once("..")
        .ok_or_else(|| format!("{text:?} is not a duration range; write 1s..60s"))?;
    let first = duration(first)?;
    let last = duration(last)?;
    if first > last {
        return Err(format!(
            "the first duration of {text:?} must not be longer than the second"
        ));
    }
    Ok((first, last))
}

/// Reads a time such as `2026-12-24T18:00:00Z` or `2026-12-24T19:00:00+01:00`.
pub(super) fn parse_time(text: &str) -> Result<SystemTime, String> {
    let read = |text: &str| humantime::parse_rfc3339(text).ok();
    let bad = || {
        format!(
            "{text:?} is not a valid time; write 2026-12-24T18:00:00Z or 2026-12-24T19:00:00+01:00"
        )
    };
    if let Some(time) = read(text) {
        return Ok(time);
    }
    if read(&format!("{text}Z")).is_some() {
        return Err(format!(
            "{text:?} has no time zone; write {text}Z, or {text}+01:00"
        ));
    }
    let (local, offset) = text
        .len()
        .checked_sub(6)
        .and_then(|at| text.split_at_checked(at))
        .ok_or_else(bad)?;
    let (hours, minutes) = offset
        .strip_prefix(['+', '-'])
        .and_then(|offset| offset.split_once(':'))
        .ok_or_else(bad)?;
    let [hours, minutes] = [(hours, 24), (minutes, 60)].map(|(digits, end)| {
        let are_two = digits.len() == 2 && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits
            .parse::<u64>()
            .ok()
            .filter(|number| are_two && *number < end)
    });
    let ahead = Duration::from_secs(
        hours
            .zip(minutes)
            .map(|(h, m)| (h * 60 + m) * 60)
            .ok_or_else(bad)?,
    );
    let local = read(&format!("{local}Z")).ok_or_else(bad)?;
    let time = if offset.starts_with('+') {
        local.checked_sub(ahead)
    } else {
        local.checked_add(ahead)
    };
    time.ok_or_else(bad)
}

/// Parses a past time: a timestamp, or a duration ago such as `1h`.
pub(super) fn parse_past_time(text: &str) -> Result<SystemTime, String> {
    match duration(text) {
        Ok(ago) => Ok(now()
            .checked_sub(ago)
            .map_or(UNIX_EPOCH, |time| time.max(UNIX_EPOCH))),
        Err(_) => {
            parse_time(text).map_err(|problem| format!("{problem}, or a duration ago, such as 1h"))
        }
    }
}

/// The inclusive end of a range of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Last {
    /// This position.
    Position(u64),
    /// The last message published at or before this time.
    Time(SystemTime),
}

/// Parses the end of a range: a position, or a time in the past.
pub(super) fn parse_range_end(text: &str) -> Result<Last, String> {
    match text.parse() {
        Ok(position) => Ok(Last::Position(position)),
        Err(_) => parse_past_time(text).map(Last::Time).map_err(|_| {
            format!(
                "{text:?} is not a position, a time such as 2026-12-24T18:00:00Z, or a duration ago \
                 such as 1h"
            )
        }),
    }
}

/// Reads where a subscription begins: `earliest`, `latest`, a position, or a time in the past.
pub(super) fn parse_start(text: &str) -> Result<Start, String> {
    match text {
        "earliest" => Ok(Start::Earliest),
        "latest" => Ok(Start::Latest),
        number if number.bytes().all(|byte| byte.is_ascii_digit()) && !number.is_empty() => {
            number.parse().map(Start::Position).map_err(|e| format!("{text:?} is not a valid position: {e}"))
        }
        other => parse_past_time(other).map(Start::Time).map_err(|_| {
            format!(
                "{text:?} is not earliest, latest, a position, a time such as 2026-12-24T18:00:00Z, or a \
                 duration ago such as 1h"
            )
        }),
    }
}

/// Parses a size in bytes, such as `100`, `64KiB` or `10GiB`. `1kB` and `1MB` are powers of ten.
pub(super) fn size(text: &str) -> Result<u64, String> {
    let bad = || format!("{text:?} is not a valid size; write 100, 64KiB, 10GiB");
    let digits = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let number: u64 = number.parse().map_err(|_| bad())?;
    let factor: u64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kib" | "k" => 1 << 10,
        "mib" | "m" => 1 << 20,
        "gib" | "g" => 1 << 30,
        "tib" | "t" => 1 << 40,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        _ => return Err(bad()),
    };
    number
        .checked_mul(factor)
        .ok_or_else(|| format!("{text:?} is too large"))
}

/// Parses a rate limit for background work, in bytes per second; 0 means no limit.
pub(super) fn parse_byte_rate(text: &str) -> Result<u64, String> {
    match size(text)? {
        1..quorate_terms::limits::RATE_MIN => Err(format!(
            "{text:?} is too slow; write 64KiB or more, or 0 for no limit"
        )),
        rate => Ok(rate),
    }
}

/// Formats a size, such as `1536` as `1.5 KiB`.
pub(super) fn human_size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut value = bytes as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1023.95 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

/// Milliseconds since 1970 as RFC 3339 with milliseconds.
pub(super) fn rfc3339(ms: u64) -> String {
    match UNIX_EPOCH.checked_add(Duration::from_millis(ms)) {
        // humantime writes years up to 9999.
        Some(time) if ms < 253_402_300_800_000 => {
            humantime::format_rfc3339_millis(time).to_string()
        }
        _ => format!("{ms} ms since 1970"),
    }
}

/// Formats a count with its noun: `1 message`, `2 messages`.
pub(super) fn pluralize(n: u64, one: &str) -> String {
    if n == 1 {
        format!("1 {one}")
    } else {
        format!("{n} {one}s")
    }
}

/// Converts to whole milliseconds, the unit in JSON output.
pub(super) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a duration, in whole seconds from 1 s on: 90.5 s as `1m 30s`.
pub(super) fn format_age(age: Duration) -> String {
    let ms = ms(age);
    let coarse = if ms >= 1000 { ms - ms % 1000 } else { ms };
    humantime::format_duration(Duration::from_millis(coarse)).to_string()
}

/// Parses `name=value`.
pub(super) fn parse_header(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.into(), value.into())),
        _ => Err("a header must have the form name=value".into()),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn parses_durations_and_ranges() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("7d"), Ok(Duration::from_secs(7 * 86_400)));
        assert_eq!(duration("0"), Ok(Duration::ZERO));
        assert!(
            parse_lifetime("0").is_err()
                && parse_lifetime("0s").is_err()
                && parse_lifetime("1ms").is_ok()
        );
        assert!(duration("5").is_err() && duration("soon").is_err() && duration("-5s").is_err());
        assert_eq!(
            parse_duration_range("1s..1m"),
            Ok((Duration::from_secs(1), Duration::from_secs(60)))
        );
        assert!(parse_duration_range("2s..1s").is_err() && parse_duration_range("1s").is_err());
    }

    #[test]
    fn parses_timestamps_with_time_zones() {
        let noon = parse_time("2026-12-24T12:00:00Z");
        assert!(noon.is_ok());
        for same in [
            "2026-12-24T13:00:00+01:00",
            "2026-12-24T06:30:00-05:30",
            "2026-12-24T12:00:00.000+00:00",
        ] {
            assert_eq!(parse_time(same), noon, "{same}");
        }
        for bad in [
            "",
            "é",
            "+01:00",
            "noon",
            "2026-12-24",
            "2026-12-24T12:00:00",
            "2026-12-24T12:00:00+1:00",
            "2026-12-24T12:00:00+24:00",
            "2026-12-24T12:00:00+01:60",
            "2026-12-24T12:00:00 01:00",
            "2026-12-24T12:00:00é1:00",
            "2026-12-24T12:00:00++1:00",
        ] {
            assert!(parse_time(bad).is_err(), "{bad}");
        }
        assert!(duration("5M").is_err() && duration("5months").is_ok());
    }

    #[test]
    fn parses_start_positions() {
        assert_eq!(parse_start("earliest"), Ok(Start::Earliest));
        assert_eq!(parse_start("latest"), Ok(Start::Latest));
        assert_eq!(parse_start("17"), Ok(Start::Position(17)));
        let noon = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        assert_eq!(parse_start("2023-11-14T22:13:20Z"), Ok(Start::Time(noon)));
        assert!(
            parse_start("").is_err()
                && parse_start("-1").is_err()
                && parse_start("99999999999999999999999").is_err()
        );
    }

    #[test]
    fn past_time_can_be_given_as_a_duration() {
        let hour = Duration::from_secs(3600);
        let before = now() - hour;
        let ago = parse_past_time("1h").unwrap();
        assert!(before <= ago && ago <= now() - hour, "{ago:?}");
        assert_matches!(parse_start("1h"), Ok(Start::Time(time)) if time >= ago);
        assert_matches!(parse_range_end("1h"), Ok(Last::Time(time)) if time >= ago);
        assert_eq!(parse_range_end("17"), Ok(Last::Position(17)));
        assert_eq!(
            parse_range_end("2023-11-14T22:13:20Z"),
            parse_past_time("2023-11-14T22:13:20Z").map(Last::Time)
        );
        assert_eq!(
            parse_past_time("10000000years"),
            Ok(UNIX_EPOCH),
            "before there was anything"
        );
        assert!(
            parse_past_time("soon").is_err()
                && parse_range_end("").is_err()
                && parse_range_end("earliest").is_err()
        );
    }

    #[test]
    fn parses_byte_sizes() {
        assert_eq!(size("100"), Ok(100));
        assert_eq!(size("64KiB"), Ok(65_536));
        assert_eq!(size("10GiB"), Ok(10 << 30));
        assert_eq!(size("1kB"), Ok(1_000));
        for bad in ["", "KiB", "1.5KiB", "-1", "1XB", "99999999999TiB"] {
            assert!(size(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn formats_human_readable_sizes_and_times() {
        assert_eq!(human_size(1023), "1023 B");
        assert_eq!(human_size(1536), "1.5 KiB");
        assert_eq!(human_size(1 << 30), "1.0 GiB");
        assert_eq!(rfc3339(1_700_000_000_123), "2023-11-14T22:13:20.123Z");
        assert_eq!(rfc3339(u64::MAX), format!("{} ms since 1970", u64::MAX));
        assert_eq!(format_age(Duration::from_millis(90_500)), "1m 30s");
    }
}
