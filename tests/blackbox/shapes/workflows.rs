//! The JSON output of `quorate workflow`.

use super::{Pinned, join_keys};

const REPORT: &str = "workflow:text id:text duplicate:bool";
const RUN: &str = "workflow:text id:text key:text state:text started_at:time ended_at:time|null waiting_for:text|null \
                   wakes_at:time|null error:text|null worker:text|null unread:number cancel_requested:bool";
pub(super) const ENTRY: &str = "number:number at:time kind:text name?:text value?:any argument?:text error?:text stack?:text \
                                attempt?:number duration_ms?:number queue?:text id?:text unread?:bool";

pub(super) fn shapes() -> Vec<Pinned> {
    let details =
        "result:any stack:text|null behind:text|null blocked:list-text timeline:list-@entry";
    vec![
        (
            "workflow create",
            "name:text created:bool".into(),
            &["workflow create refunds"],
        ),
        (
            "workflow start",
            REPORT.into(),
            &["workflow start checkout --id o-8"],
        ),
        (
            "workflow signal",
            REPORT.into(),
            &["workflow signal checkout o-7 payment true"],
        ),
        ("workflow list", RUN.into(), &["workflow list checkout"]),
        (
            "workflow show",
            join_keys(&[RUN, details]),
            &["workflow show checkout o-1", "workflow show checkout o-7"],
        ),
        (
            "workflow resume",
            "workflow:text resumed:number".into(),
            &["workflow resume checkout --all"],
        ),
        (
            "workflow cancel",
            REPORT.into(),
            &["workflow cancel checkout o-8"],
        ),
    ]
}
