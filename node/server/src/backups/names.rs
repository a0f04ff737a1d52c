//! The names of scheduled backups: the cluster's id, then the time. Because of the id, a new, empty
//! cluster never deletes the backups of the cluster that it replaces.

use jiff::Timestamp;

/// The suffix of a backup's name until it is complete.
pub const PARTIAL: &str = ".partial";
const SUFFIX: &str = ".backup";

/// The file name of a backup. Colons in the time are replaced, because some file systems reject
/// them.
pub(super) fn backup_name(time_ms: u64, prefix: &str) -> String {
    let time = i64::try_from(time_ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!(
        "{prefix}{}{SUFFIX}",
        format!("{:.3}", time.unwrap_or(Timestamp::MAX)).replace(':', "_")
    )
}

pub(super) fn parse_backup_time(name: &str, prefix: &str) -> Option<u64> {
    let time: Timestamp = name
        .strip_circumfix(prefix, SUFFIX)?
        .replace('_', ":")
        .parse()
        .ok()?;
    time.as_millisecond().try_into().ok()
}

/// The files to delete after a new backup: the oldest backups beyond the `keep` limit, and partial
/// files left by crashes.
pub(super) fn names_to_delete<'a>(
    names: &'a [String],
    prefix: &str,
    keep: usize,
) -> Vec<&'a String> {
    let mut whole: Vec<_> = names
        .iter()
        .filter_map(|name| Some((parse_backup_time(name, prefix)?, name)))
        .collect();
    whole.sort_unstable();
    whole.truncate(if keep == 0 {
        0
    } else {
        (whole.len() + 1).saturating_sub(keep)
    });
    let partial = names
        .iter()
        .filter(|name| name.starts_with(prefix) && name.ends_with(PARTIAL));
    whole
        .into_iter()
        .map(|(_, name)| name)
        .chain(partial)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_file_name_format_is_stable() {
        assert_eq!(
            backup_name(1_798_440_602_000, "a-"),
            "a-2026-12-28T06_50_02.000Z.backup"
        );
    }

    #[test]
    fn pruning_deletes_only_this_clusters_oldest_backups() {
        let names = [
            backup_name(3_500, "a-"),
            backup_name(2_000, "a-"),
            backup_name(1_000, "b-"),
            "a-by-hand.backup".into(),
            format!("{}.x{PARTIAL}", backup_name(4_000, "a-")),
        ];
        assert_eq!(parse_backup_time(&names[0], "a-"), Some(3_500));
        assert_eq!(
            names_to_delete(&names, "a-", 1),
            [&names[1], &names[0], &names[4]]
        );
        assert_eq!(names_to_delete(&names, "a-", 2), [&names[1], &names[4]]);
        for keep in [0, 3, 9] {
            assert_eq!(names_to_delete(&names, "a-", keep), [&names[4]]);
        }
    }
}
