//! Prints the output of `quorate cluster version`: the data format versions that each member
//! supports.

use quorate_client::{MemberVersions, Versions};
use serde_json::{Value, json};

use crate::Failure;
use crate::output::Format;
use crate::output::frame::Frame;
use crate::output::table::table;

/// Prints the format versions that each member reads and writes.
pub(super) fn print(seen: &Versions, format: Format) -> Result<(), Failure> {
    let mut frame = Frame::streaming(format);
    let mut out = table(&["NAME", "ID", "READS", "WRITES", "ACTIVE"]);
    for member in &seen.members {
        match format {
            Format::Json => frame.json(&to_json(member, seen.active))?,
            Format::Table => {
                let reads = match member.reads_from == member.reads_to {
                    true => member.reads_to.to_string(),
                    false => format!("{} to {}", member.reads_from, member.reads_to),
                };
                out.add_row([
                    member.name.clone(),
                    member.id.to_string(),
                    reads,
                    member.writes.to_string(),
                    seen.active.to_string(),
                ]);
            }
        }
    }
    if format == Format::Table {
        frame.table(&out)?;
    }
    frame.write()
}

pub(crate) fn to_json(member: &MemberVersions, active: u32) -> Value {
    json!({
        "name": member.name,
        "id": member.id,
        "reads_from": member.reads_from,
        "reads_to": member.reads_to,
        "writes": member.writes,
        "active": active,
    })
}
