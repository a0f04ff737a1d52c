//! Prints the data that a stopped node's shard has not yet relayed to other partitions.

use bytes::Bytes;
use quorate_machine::command::{Cargo, Join, StepOutcome};
use quorate_machine::read::{self, Outbound, ReadError};
use quorate_machine::store::Read;
use serde_json::{Map, Value, json};

use super::contents;
use crate::Failure;
use crate::output::json::put_bytes;
use crate::output::print_json;

/// The outboxes that hold messages, or steps of fan-ins and events.
pub(super) fn read_data_outboxes(rows: &impl Read) -> Result<Vec<Outbound>, ReadError> {
    let mut all = read::outboxes(rows, None)?;
    all.retain(|outbox| outbox.cargo != Cargo::Definitions);
    Ok(all)
}

/// Prints everything in transit for a namespace, or only the messages for one queue.
pub(super) fn print(rows: &impl Read, namespace: &str, queue: Option<&str>) -> Result<(), Failure> {
    let is_wanted = |outbox: &Outbound| {
        outbox.namespace == namespace && queue.is_none_or(|name| name == outbox.queue)
    };
    read_data_outboxes(rows)?
        .into_iter()
        .filter(is_wanted)
        .try_for_each(|outbox| print_outbox(rows, &outbox))
}

fn print_outbox(rows: &impl Read, outbox: &Outbound) -> Result<(), Failure> {
    let mut next = 0;
    loop {
        let numbers =
            read::parcel_numbers(rows, &outbox.key, next..u64::MAX).map_err(ReadError::from)?;
        let parcels = read::relay(rows, outbox, outbox.target, &numbers)
            .map_err(ReadError::from)?
            .parcels;
        let Some(last) = parcels.last() else {
            return Ok(());
        };
        next = last.number + 1;
        for mut parcel in parcels {
            for length in parcel.lengths {
                let mut object = parcel_json(outbox, parcel.messages.split_to(length as usize))?;
                if let Some(address) = &parcel.address {
                    object.insert(
                        "for_workflow".into(),
                        json!({
                        "kind": format!("{:?}", address.kind()).to_lowercase(),
                        "run": address.run,
                        "name": address.name,
                        }),
                    );
                }
                print_json(&Value::Object(object))?;
            }
        }
    }
}

fn parcel_json(outbox: &Outbound, encoded: Bytes) -> Result<Map<String, Value>, Failure> {
    let mut object = Map::new();
    object.insert("from_partition".into(), outbox.source.into());
    if outbox.cargo == Cargo::Outcomes {
        let StepOutcome { caller, entry, .. } = prost::Message::decode(encoded)
            .map_err(|why| Failure::new(format!("an outcome in transit: {why}"), ""))?;
        object.insert("workflow".into(), caller.workflow.into());
        object.insert("outcome_of".into(), entry.name.into());
        object.insert("error".into(), entry.error.into());
        put_bytes(&mut object, "result", &entry.value);
        return Ok(object);
    }
    let (queue, message) = if outbox.cargo == Cargo::Joins {
        let join = <Join as prost::Message>::decode(encoded)
            .map_err(|why| Failure::new(format!("a step in transit: {why}"), ""))?;
        let step = if join.removes {
            "removal".into()
        } else {
            format!("{:?}", join.kind()).to_lowercase()
        };
        object.insert("step".into(), step.into());
        object.insert("name".into(), join.key.into());
        object.insert("index".into(), join.index.into());
        object.insert("event".into(), join.event.into());
        (join.queue, join.message)
    } else {
        (outbox.queue.clone(), encoded)
    };
    object.insert("queue".into(), queue.into());
    // A relayed message gets its position and time only on arrival.
    let mut fields = contents::message_fields(0, 0, message)?;
    fields.retain(|name, _| name != "position" && name != "published_at");
    object.extend(fields);
    Ok(object)
}
