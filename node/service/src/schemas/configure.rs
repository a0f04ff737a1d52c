//! The settings of a subject, and their defaults for a namespace.

use quorate_machine::command::{Act, Permission};

use super::Level;
use super::registry::{Registry, Result, permit, permit_admin};
use crate::{Context, Service};

/// The schema registry settings of a subject or a namespace. A subject inherits unset ones from its
/// namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The compatibility level that a new version must meet.
    pub level: Option<Level>,
    /// Which changes are accepted.
    pub mode: Option<Mode>,
}

impl Config {
    /// These settings, with `defaults` for those that are unset.
    #[must_use]
    pub fn or(self, defaults: Self) -> Self {
        Self {
            level: self.level.or(defaults.level),
            mode: self.mode.or(defaults.mode),
        }
    }
}

/// Which changes a subject accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Accepts registrations and deletions.
    #[default]
    ReadWrite,
    /// Accepts neither registrations nor deletions.
    ReadOnly,
    /// Accepts imports and deletions.
    Import,
}

impl Mode {
    /// The name in Confluent's API.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::Import => "IMPORT",
        }
    }

    /// The mode with this [name](Self::name), in any case.
    pub fn from_name(name: &str) -> Option<Self> {
        let all = [Self::ReadWrite, Self::ReadOnly, Self::Import];
        all.into_iter()
            .find(|mode| mode.name().eq_ignore_ascii_case(name))
    }
}

impl Service {
    /// Changes the settings of a subject, or of the namespace. Returns the earlier ones.
    ///
    /// # Errors
    /// See [`SchemaError`](super::SchemaError).
    pub async fn configure_schemas(
        &self,
        context: &Context,
        subject: Option<&str>,
        change: impl FnOnce(&mut Config),
    ) -> Result<Config> {
        let mut registry = Registry::lock(self, context).await?;
        let defaults = registry.state.config.to_config();
        let Some(name) = subject else {
            permit_admin(context)?;
            let mut config = defaults;
            change(&mut config);
            if config != defaults {
                registry.state.config = config.into();
                registry.commit(Vec::new()).await?;
                registry.audit(Act::ConfigureSchemas, "").await;
            }
            return Ok(defaults);
        };
        let mut row = registry.subject(name)?;
        let before = row.config.to_config();
        let mut config = before;
        change(&mut config);
        // A request that only sets the level that the subject already inherits needs just `publish`
        // permission, because KafkaJS sets the level whenever it registers a subject.
        let only_repeats_level = config.mode == before.mode
            && before.level.is_none()
            && config.level == Some(registry.level(&row));
        if let Err(denied) = permit(context, Permission::Manage, name) {
            let is_harmless =
                only_repeats_level && permit(context, Permission::Publish, name).is_ok();
            return is_harmless.then_some(before).ok_or(denied);
        }
        if config != before {
            row.config = config.into();
            let puts = vec![registry.put_subject(&row)?];
            match row.is_empty() {
                true => registry.commit_deletion(puts).await?,
                false => registry.commit(puts).await?,
            }
            registry.audit(Act::ConfigureSchemas, name).await;
        }
        Ok(before)
    }
}
