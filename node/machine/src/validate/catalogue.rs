//! Validates the commands that change or copy the catalogue.

use prost::Message as _;

use super::field::{at_most, invalid};
use crate::command::{
    ClosePlacement, EndSplit, Floor, Import, Layout, PlaceNamespace, Placement, SyncCatalogue,
};
use crate::limits::{
    GRANTS_MAX, IMPORT_ROWS_MAX, LAYOUT_BYTES_MAX, REASON_BYTES_MAX, SPLIT_NAMESPACES_MAX,
    SYNC_RECORDS_MAX,
};
use crate::names::Name;
use crate::reply::Refusal;
use crate::tables::ownership::can_move;
use crate::tables::row::Ids;

/// The limit for ids, positions and tokens. It is far above any real value, and far from
/// overflowing.
const NUMBER_MAX: u64 = 1 << 62;

pub(crate) fn check_layout(layout: &Layout) -> Result<(), Refusal> {
    if let Some(split) = &layout.split {
        let count = split.placements.len() as u64;
        at_most(
            "namespaces",
            count,
            SPLIT_NAMESPACES_MAX as u64,
            "namespaces",
        )?;
        split.placements.iter().try_for_each(check_placement)?;
    }
    at_most(
        "layout",
        layout.encoded_len() as u64,
        LAYOUT_BYTES_MAX as u64,
        "bytes",
    )
}

pub(crate) fn check_place_namespace(command: &PlaceNamespace) -> Result<(), Refusal> {
    check_placed_namespace_name(&command.name)
}

pub(crate) fn check_close_placement(command: &ClosePlacement) -> Result<(), Refusal> {
    check_placed_namespace_name(&command.name)?;
    check_floor(command.ended_at.unwrap_or_default())
}

pub(crate) fn check_sync_catalogue(command: &SyncCatalogue) -> Result<(), Refusal> {
    at_most(
        "records",
        command.records() as u64,
        SYNC_RECORDS_MAX as u64,
        "records",
    )?;
    check_number("revision", command.revision)?;
    at_most("numbers_from", command.numbers_from, NUMBER_MAX, "")?;
    for copy in &command.users {
        super::user::check_user(&copy.name, copy.user.as_ref())?;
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
    command.placements.iter().try_for_each(check_placement)?;
    command.layout.as_ref().map_or(Ok(()), check_layout)
}

fn check_placement(placement: &Placement) -> Result<(), Refusal> {
    check_placed_namespace_name(&placement.name)?;
    check_number("revision", placement.revision)?;
    check_floor(placement.floor)?;
    if placement.shards.len() > 1 || placement.shards.contains(&0) {
        return invalid("shards", "must be one data shard");
    }
    Ok(())
}

fn check_placed_namespace_name(name: &str) -> Result<(), Refusal> {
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

pub(crate) fn check_import(command: &Import) -> Result<(), Refusal> {
    let rows = command.rows.len() as u64;
    at_most("rows", rows, IMPORT_ROWS_MAX as u64, "rows")?;
    if Ids::decode(command.counters.clone()).is_err() {
        return invalid("counters", "cannot be decoded");
    }
    match command.rows.iter().all(|row| can_move(&row.key)) {
        true => Ok(()),
        false => invalid("rows", "must belong to namespaces"),
    }
}

pub(crate) fn check_end_split(command: &EndSplit) -> Result<(), Refusal> {
    let reason = command.outcome.reason.len() as u64;
    at_most("reason", reason, REASON_BYTES_MAX as u64, "bytes")
}
