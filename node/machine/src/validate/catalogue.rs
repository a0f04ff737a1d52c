//! Validates the commands that change or copy the catalogue.

use prost::Message as _;

use super::field::{at_most, invalid};
use crate::command::{ClosePlacement, Floor, Layout, PlaceNamespace, SyncCatalogue};
use crate::limits::{GRANTS_MAX, LAYOUT_BYTES_MAX, SYNC_RECORDS_MAX};
use crate::names::Name;
use crate::reply::Refusal;

/// The limit for ids, positions and tokens. It is far above any real value, and far from
/// overflowing.
const NUMBER_MAX: u64 = 1 << 62;

pub(crate) fn layout(layout: &Layout) -> Result<(), Refusal> {
    at_most(
        "layout",
        layout.encoded_len() as u64,
        LAYOUT_BYTES_MAX as u64,
        "bytes",
    )
}

pub(crate) fn place_namespace(command: &PlaceNamespace) -> Result<(), Refusal> {
    check_name(&command.name)
}

pub(crate) fn close_placement(command: &ClosePlacement) -> Result<(), Refusal> {
    check_name(&command.name)?;
    check_floor(command.ended_at.unwrap_or_default())
}

pub(crate) fn sync_catalogue(command: &SyncCatalogue) -> Result<(), Refusal> {
    at_most(
        "records",
        command.records() as u64,
        SYNC_RECORDS_MAX as u64,
        "records",
    )?;
    check_number("revision", command.revision)?;
    at_most("numbers_from", command.numbers_from, NUMBER_MAX, "")?;
    for copy in &command.users {
        super::user::user(&copy.name, copy.user.as_ref())?;
        check_number("id", copy.id)?;
        check_number("revision", copy.revision)?;
    }
    for heir in &command.heirs {
        at_most(
            "grants",
            heir.grants.len() as u64,
            GRANTS_MAX as u64,
            "grants",
        )?;
    }
    for placement in &command.placements {
        check_name(&placement.name)?;
        check_number("revision", placement.revision)?;
        check_floor(placement.floor)?;
        if placement.shards.len() > 1 || placement.shards.contains(&0) {
            return invalid("shards", "must be one data shard");
        }
    }
    command.layout.as_ref().map_or(Ok(()), layout)
}

fn check_name(name: &str) -> Result<(), Refusal> {
    if Name::stored_namespace("name", name)? == Name::DEFAULT {
        return invalid("name", "the default namespace is always in shard 0");
    }
    Ok(())
}

fn check_number(field: &'static str, number: u64) -> Result<(), Refusal> {
    if (1..=NUMBER_MAX).contains(&number) {
        Ok(())
    } else {
        invalid(field, "must be from 1 to 2^62")
    }
}

fn check_floor(
    Floor {
        position,
        token,
        version,
    }: Floor,
) -> Result<(), Refusal> {
    at_most("floor", position.max(token).max(version), NUMBER_MAX, "")
}
