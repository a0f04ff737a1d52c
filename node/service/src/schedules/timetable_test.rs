use jiff::civil::date;

use super::*;

/// The next `count` occurrences after `from`, in Berlin's time zone.
fn next_occurrences(cron: &str, from: jiff::civil::DateTime, count: usize) -> Vec<String> {
    let timetable = Timetable::parse(cron, "Europe/Berlin").expect("lawful");
    let mut at = u64::try_from(
        from.in_tz("Europe/Berlin")
            .unwrap()
            .timestamp()
            .as_millisecond(),
    )
    .unwrap();
    let mut next = || {
        at = timetable.after(at).expect("there is a next one");
        Timestamp::from_millisecond(i64::try_from(at).unwrap())
            .unwrap()
            .to_string()
    };
    (0..count).map(|_| next()).collect()
}

#[test]
fn daily_schedule_follows_daylight_saving_time() {
    // In winter Berlin is an hour ahead of UTC, in summer two.
    let before = date(2026, 3, 27).at(12, 0, 0, 0);
    let wanted = [
        "2026-03-28T03:30:00Z",
        "2026-03-29T02:30:00Z",
        "2026-03-30T02:30:00Z",
    ];
    assert_eq!(next_occurrences("30 4 * * *", before, 3), wanted);
}

#[test]
fn time_skipped_by_dst_fires_right_after_the_gap() {
    // On 2026-03-29 no clock of Berlin shows 02:30: after 01:59 it is 03:00.
    let before = date(2026, 3, 28).at(12, 0, 0, 0);
    assert_eq!(
        next_occurrences("30 2 * * *", before, 2),
        ["2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"]
    );
}

#[test]
fn time_repeated_by_dst_fires_once() {
    // On 2026-10-25 it is 02:30 in Berlin at 00:30 and at 01:30 UTC.
    let before = date(2026, 10, 24).at(12, 0, 0, 0);
    assert_eq!(
        next_occurrences("30 2 * * *", before, 2),
        ["2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"]
    );
}

#[test]
fn cron_lists_and_ranges_handle_dst_like_single_times() {
    for cron in ["30 2,14 * * *", "30 2-3 * * *"] {
        assert_eq!(
            next_occurrences(cron, date(2026, 3, 28).at(23, 0, 0, 0), 1),
            ["2026-03-29T01:00:00Z"],
            "{cron}"
        );
        let autumn = next_occurrences(cron, date(2026, 10, 24).at(23, 0, 0, 0), 2);
        assert!(
            autumn[0] == "2026-10-25T00:30:00Z" && autumn[1] != "2026-10-25T01:30:00Z",
            "{autumn:?}"
        );
    }
}

#[test]
fn hourly_schedule_continues_through_both_dst_changes() {
    let spring = date(2026, 3, 29).at(0, 45, 0, 0);
    let wanted = [
        "2026-03-29T00:30:00Z",
        "2026-03-29T01:30:00Z",
        "2026-03-29T02:30:00Z",
    ];
    assert_eq!(next_occurrences("30 * * * *", spring, 3), wanted);
    let autumn = date(2026, 10, 25).at(1, 45, 0, 0);
    let wanted = [
        "2026-10-25T00:30:00Z",
        "2026-10-25T01:30:00Z",
        "2026-10-25T02:30:00Z",
    ];
    assert_eq!(next_occurrences("30 * * * *", autumn, 3), wanted);
}

#[test]
fn parse_error_names_the_invalid_field() {
    let field = |cron: &str, zone: &str| match Timetable::parse(cron, zone) {
        Err(Refusal::Invalid { field, .. }) => field,
        other => panic!("{:?}", other.err()),
    };
    assert_eq!(field("61 * * * *", ""), "cron");
    assert_eq!(field("", ""), "cron");
    assert_eq!(field(&"*,".repeat(101), ""), "cron");
    assert_eq!(field("* * * * *", "Europe/Atlantis"), "time_zone");
    let never = Timetable::parse("0 0 30 2 *", "").expect("it can be read");
    assert_eq!(never.after(0), None, "there is no such day");
}
