//! Presents a failed run as text, as JSON and as one HTML file.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::suspects;
use super::timeline::{Content, Event, Kind, Place, Reason};
use super::trial::Trial;
use crate::output::json::printable;
use crate::output::terminal::masked;
use crate::units::pluralize;

const TEXT_EVENTS_MAX: usize = 60;
const TEXT_OUTPUT_LINES_MAX: usize = 25;
const TIMING: &str = "The fault plan repeats, but thread timing does not, so a run can still pass.";
const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;max-width:70rem;margin:2rem auto;padding:0 1rem}\
    :root{color-scheme:light dark}table{border-collapse:collapse;width:100%}\
    td,th{text-align:left;vertical-align:top;padding:.15rem .6rem;border-bottom:1px solid #8884}\
    pre{background:#8882;padding:.8rem;white-space:pre-wrap;overflow-wrap:anywhere}\
    .fault{background:#e003;font-weight:600}summary{cursor:pointer;margin:1rem 0}";

pub(super) struct Report<'a> {
    seed: Option<u64>,
    trial: &'a Trial,
    command: String,
    affected: BTreeMap<&'a Place, Reason>,
    /// The few messages whose events the short timeline shows in full.
    followed: Vec<&'a Place>,
}

impl<'a> Report<'a> {
    pub(super) fn new(seed: Option<u64>, trial: &'a Trial, command: String) -> Self {
        let affected = trial.timeline.affected_messages();
        let output = trial.outputs.first().map_or("", |(_, output)| output);
        let followed = suspects::choose(&trial.timeline, &affected, output);
        Self {
            seed,
            trial,
            command,
            affected,
            followed,
        }
    }

    pub(super) fn headline(&self) -> String {
        if let Some(mismatch) = &self.trial.mismatch {
            return format!("a workflow is not deterministic: {mismatch}");
        }
        let how = self.trial.status.map_or_else(
            || "timed out".into(),
            |it| format!("exited with status {it}"),
        );
        match self.trial.injected.0.len() {
            0 => format!("the check {how} without any fault"),
            count => format!("the check {how} under {}", pluralize(count as u64, "fault")),
        }
    }

    /// The timeline's faults, and the events of the messages that `is_shown` selects.
    fn select_events(&self, is_shown: impl Fn(&Place) -> bool) -> impl Iterator<Item = &Event> {
        let is_general = |event: &Event| matches!(event.kind, Kind::Fault | Kind::Note);
        self.trial
            .timeline
            .events
            .iter()
            .filter(move |it| is_general(it) || it.messages.iter().any(&is_shown))
    }

    /// Returns the faults, the events of the followed messages and the redeliveries of all other
    /// messages. If there are too many events, the least informative are omitted. Also returns the
    /// number omitted.
    fn short_timeline(&self) -> (Vec<&Event>, usize) {
        let rank = |event: &Event| {
            let followed = self
                .followed
                .iter()
                .position(|place| event.messages.contains(place));
            match (event.kind, followed) {
                (Kind::Fault, _) => Some((0, 0)),
                (Kind::Redelivered | Kind::Published, Some(nth)) => Some((1, nth)),
                (_, Some(nth)) => Some((2, nth)),
                (Kind::Note, None) => Some((3, 0)),
                (Kind::Redelivered, None) => Some((4, 0)),
                _ => None,
            }
        };
        let all = &self.trial.timeline.events;
        let mut ranked = Vec::from_iter(
            all.iter()
                .enumerate()
                .filter_map(|(at, it)| Some((rank(it)?, at))),
        );
        ranked.sort_unstable();
        let omitted = ranked.drain(ranked.len().min(TEXT_EVENTS_MAX)..).count();
        ranked.sort_unstable_by_key(|(_, at)| *at);
        (
            ranked.into_iter().map(|(_, at)| &all[at]).collect(),
            omitted,
        )
    }

    fn content_text(&self, place: &Place) -> String {
        let Some(Content { id, key, body, .. }) = self.trial.timeline.contents.get(place) else {
            return String::new();
        };
        let labels = [("id", id), ("key", key)]
            .into_iter()
            .filter(|(_, value)| !value.is_empty());
        let short = |text: &String| printable(text.as_bytes(), 60);
        labels.fold(short(body), |all, (name, value)| {
            format!("{all}  {name}: {}", short(value))
        })
    }

    pub(super) fn render_text(&self) -> String {
        let mut text = String::new();
        let is_relevant = |name: &String| name == "check" || self.trial.exited.contains(name);
        for (name, output) in self
            .trial
            .outputs
            .iter()
            .filter(|it| is_relevant(&it.0) && !it.1.trim().is_empty())
        {
            let lines = Vec::from_iter(output.lines());
            let _ = writeln!(text, "\nOutput of {name}:");
            for line in &lines[lines.len().saturating_sub(TEXT_OUTPUT_LINES_MAX)..] {
                let _ = writeln!(text, "  {line}");
            }
        }
        if !self.followed.is_empty() {
            text.push_str("\nAffected messages:\n");
        }
        for place in &self.followed {
            let _ = writeln!(text, "  {place}  {}", self.content_text(place));
        }
        if self.affected.len() > self.followed.len() {
            let _ = writeln!(
                text,
                "  and {} more in the report",
                self.affected.len() - self.followed.len()
            );
        }
        let (events, omitted) = self.short_timeline();
        let rows = Vec::from_iter(
            events
                .into_iter()
                .map(|event| event_cells(event, &self.followed)),
        );
        let width = rows
            .iter()
            .map(|[_, messages, _]| messages.chars().count())
            .max();
        text.push_str(width.map_or("", |_| "\nTimeline:\n"));
        for [time, messages, what] in &rows {
            let _ = writeln!(
                text,
                "  {time:>9}  {messages:0$}  {what}",
                width.unwrap_or(0)
            );
        }
        if omitted > 0 {
            let _ = writeln!(text, "  and {omitted} more in the report");
        }
        let _ = write!(text, "\nTo repeat it:\n  {}", self.command);
        if !self.trial.injected.0.is_empty() {
            let _ = write!(text, "\n{TIMING}");
        }
        masked(&text).into_owned()
    }

    pub(super) fn to_json(&self) -> Value {
        let Trial {
            injected,
            status,
            timeline,
            outputs,
            exited,
            ..
        } = self.trial;
        let messages = self.affected.iter().map(|(place, reason)| {
            json!({"message": place, "reason": reason, "content": timeline.contents.get(*place)})
        });
        json!({
            "passed": false,
            "seed": self.seed,
            "status": status,
            "timed_out": status.is_none(),
            "faults": Vec::from_iter(injected.0.iter().map(ToString::to_string)),
            "command": self.command,
            "affected": Vec::from_iter(messages),
            "timeline": Vec::from_iter(self.select_events(|place| self.affected.contains_key(place))),
            "events_omitted": timeline.omitted,
            "exited": exited,
            "mismatch": self.trial.mismatch,
            "output": BTreeMap::from_iter(outputs.iter().cloned()),
        })
    }

    fn render_html(&self) -> String {
        let headline = escape_html(&self.headline());
        let command = escape_html(&self.command);
        let mut html = format!(
            "<!doctype html>\n<html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\
             <title>quorate chaos: {headline}</title><style>{STYLE}</style>\n<h1>quorate chaos: {headline}</h1>\n\
             <h2>To repeat it</h2><pre>{command}</pre><p>{TIMING}</p>\n<h2>Timeline</h2>\n"
        );
        html += &self.render_html_table(self.select_events(|place| self.followed.contains(&place)));
        let _ = writeln!(
            html,
            "<details><summary>All {} affected messages</summary>",
            self.affected.len()
        );
        html +=
            &self.render_html_table(self.select_events(|place| self.affected.contains_key(place)));
        html += "</details>\n<details><summary>The first 10,000 events of all messages</summary>\n";
        html += &self.render_html_table(self.select_events(|_| true).take(10_000));
        html += "</details>\n";
        for (name, output) in self
            .trial
            .outputs
            .iter()
            .filter(|(_, output)| !output.is_empty())
        {
            let _ = writeln!(
                html,
                "<h2>Output of {name}</h2><pre>{}</pre>",
                escape_html(output)
            );
        }
        html + "</html>\n"
    }

    fn render_html_table<'e>(&self, events: impl Iterator<Item = &'e Event>) -> String {
        let mut html = "<table><tr><th>Time<th>Message<th>Event<th>Content</tr>\n".to_owned();
        for event in events {
            let class = if event.kind == Kind::Fault {
                " class=fault"
            } else {
                ""
            };
            let [time, messages, what] =
                event_cells(event, &self.followed).map(|cell| escape_html(&cell));
            let content = escape_html(
                &event
                    .messages
                    .first()
                    .map(|place| self.content_text(place))
                    .unwrap_or_default(),
            );
            let _ = writeln!(
                html,
                "<tr{class}><td>{time}<td>{messages}<td>{what}<td><code>{content}</code></tr>"
            );
        }
        html + "</table>\n"
    }

    /// Writes `report.json` and `report.html`, and returns the path of the latter.
    pub(super) fn write(&self, directory: &Path) -> io::Result<PathBuf> {
        std::fs::create_dir_all(directory)?;
        std::fs::write(
            directory.join("report.json"),
            format!("{:#}\n", self.to_json()),
        )?;
        let page = directory.join("report.html");
        std::fs::write(&page, self.render_html()).map(|()| page)
    }
}

/// The time, the messages and the text of an event.
fn event_cells(event: &Event, followed: &[&Place]) -> [String; 3] {
    let messages = match &event.messages[..] {
        [] => String::new(),
        [only] => only.to_string(),
        [first, others @ ..] => {
            let named = followed
                .iter()
                .copied()
                .find(|place| event.messages.contains(place))
                .unwrap_or(first);
            format!("{named} and {} more", others.len())
        }
    };
    let marker = if event.kind == Kind::Fault {
        "FAULT: "
    } else {
        ""
    };
    [
        format!("{}.{:03} s", event.at_ms / 1000, event.at_ms % 1000),
        messages,
        format!("{marker}{}", event.text),
    ]
}

fn escape_html(text: &str) -> String {
    masked(text)
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use quorate_machine::message::Message;

    use super::*;
    use crate::chaos::timeline::Timeline;

    #[test]
    fn the_printed_timeline_has_the_repeated_message_that_the_check_names() {
        let mut timeline = Timeline::new();
        let place = |position| Place::new("", "orders", position);
        for n in 1..=200 {
            let body = format!(r#"{{"order":"o-{n}"}}"#).into();
            timeline.record_content(
                &place(n),
                &Message {
                    body,
                    ..Message::default()
                },
            );
            timeline.add(Kind::Delivered, "delivered", vec![place(n)]);
        }
        timeline.add(Kind::Fault, "workers killed", (1..=6).map(place).collect());
        (7..=200).for_each(|n| timeline.add(Kind::Redelivered, "delivered again", vec![place(n)]));
        let trial = Trial {
            injected: Default::default(),
            status: Some(1),
            took: Default::default(),
            timeline,
            outputs: vec![(
                "check".into(),
                "AssertionError: order o-173 was charged twice".into(),
            )],
            exited: Vec::new(),
            mismatch: None,
        };
        let text = Report::new(None, &trial, String::new()).render_text();
        let rows = Vec::from_iter(text.lines().filter(|line| line.contains(" s  ")));
        let has = |words: [&str; 2]| {
            rows.iter()
                .any(|row| words.iter().all(|word| row.contains(word)))
        };
        assert!(
            has(["orders #173 ", "delivered again"]) && has(["orders #1 ", "FAULT"]),
            "{text}"
        );
        assert_eq!(rows.len(), TEXT_EVENTS_MAX);
    }
}
