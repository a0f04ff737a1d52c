//! Tests of the command line as a whole.

use super::*;
use clap::CommandFactory as _;

#[test]
fn cli_definition_passes_claps_debug_assertions() {
    Cli::command().debug_assert();
}

#[test]
fn parser_accepts_valid_and_rejects_invalid_usage() {
    for right in [
        "quorate queue create q --order total --lease 30s --backoff 1s..60s",
        "quorate publish q hello --key k --header a=b",
        "quorate publish q --file - --key-field /customer/id",
        "quorate publish q --file photo.jpg --format whole --id photo-7",
        "quorate read q --since 1h --to 2026-12-24T18:00:00Z --key k",
        "quorate copy a b --since 1h --to 9 --key k --rate 100",
        "quorate request q hello --timeout 10s",
        "quorate receive q --count 5 --wait 1s --body",
        "quorate queue create q --order key --max-attempts 3 --on-exhausted park-key --per-key-inflight 2",
        "quorate queue update q --lease 10s --ttl 0",
        "quorate sub create q audit --filter orders.> --filter-header a=b --from latest",
        "quorate sub seek q audit --to 2026-12-24T18:00:00Z",
        "quorate publish q hello --delay 5s --ttl 1h --priority 3",
        "quorate queue create q --route orders.> --route bills.*",
        "quorate queue update q --no-routes",
        "quorate route orders.eu.created hello --key k",
        "quorate parked redrive q --where key=k --where position=1..9 --rate 100 --dry-run",
        "quorate delayed reschedule q 7 --delay 1h",
        "quorate transact --ack q/audit:7:12 --publish next=hello --put order/7=reserved --require-version order/7=0",
        "quorate kv put order/7 reserved --if-version 0 --ttl 1h",
        "quorate kv wait order/7 --since 3 --for 1s",
        "quorate -o json stat q",
        "quorate stat q -o json --endpoint http://a:1,http://b:2",
        "quorate tls issue n1 --host a,10.0.0.1",
        "quorate bench pipeline --producers 8 --consumers 8 --size 1KiB --seconds 5",
    ] {
        // Options must follow the subcommand; placing them before it is a usage error.
        let parsed = Cli::try_parse_from(right.split(' '));
        assert_eq!(parsed.is_ok(), !right.starts_with("quorate -o"), "{right}");
    }
    for wrong in [
        "quorate publish q",
        "quorate publish q a --file b",
        "quorate tls issue app --client --host a",
        "quorate publish q a --delay 5s --at 2026-12-24T18:00:00Z",
        "quorate publish q a --priority 128",
        "quorate publish q a --format whole",
        "quorate read q --follow --to 9",
        "quorate receive q --retry --snooze 5s",
        "quorate copy a",
        "quorate queue create q --delay 5s",
        "quorate delayed reschedule q 7",
        "quorate parked redrive q --where body=x",
    ] {
        assert!(Cli::try_parse_from(wrong.split(' ')).is_err(), "{wrong}");
    }
}
