//! The settings for logging and backups. They are separate from `settings.rs`, because a fuzz
//! target compiles that file alone.

use std::sync::Arc;
use std::time::Duration;

use quorate_node::backups::Schedule;
use quorate_node::config::Invalid;

use super::log::{self, Log};
use super::settings::{Error, Settings, parse_millis, parse_number};
use crate::backup::place::Place;

impl Settings {
    /// What is logged, and how.
    pub fn log(&self) -> Result<Log, Error> {
        Ok(Log {
            levels: log::resolve_levels(self.text("log"))?,
            is_json: log::is_json(self.text("log-format"))?,
        })
    }

    /// The schedule of automatic backups, if they are enabled.
    pub fn backups(&self) -> Result<Option<Schedule>, Error> {
        let every = Duration::from_millis(parse_millis("backup-every", self.text("backup-every"))?);
        if every.as_secs() == 0 {
            return Err(Invalid {
                key: "backup-every",
                problem: "must be 1s or more".into(),
            }
            .into());
        }
        let keep = parse_number("backup-keep", self.text("backup-keep"))?;
        let rate = crate::units::parse_byte_rate(self.text("backup-rate"));
        let bytes_per_second = rate.map_err(|problem| Invalid {
            key: "backup-rate",
            problem,
        })?;
        Ok(self.place("backup-to")?.map(|folder| Schedule {
            store: Arc::new(folder),
            every,
            keep,
            bytes_per_second,
        }))
    }

    /// Parses a setting as a backup location; `None` if it is unset.
    pub fn place(&self, key: &'static str) -> Result<Option<Place>, Error> {
        match self.text(key) {
            "" => Ok(None),
            "-" => Err(Invalid {
                key,
                problem: "must be a path or s3://BUCKET/KEY".into(),
            }
            .into()),
            text => Ok(Some(
                text.parse()
                    .and_then(Place::checked)
                    .map_err(|problem| Invalid { key, problem })?,
            )),
        }
    }
}
