//! Finds the topics that a group member subscribes to. Each connection caches its regex results, so
//! it matches a pattern against each topic name only once.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError as Code;
use quorate_machine::command::Permission;
use quorate_service::Context;
use regex_lite::{Regex, RegexBuilder};
use twox_hash::XxHash3_128;

use crate::caller::{Caller, permit};
use crate::fault::Fault;
use crate::state::connection::Matches;
use crate::state::topics::{Topic, is_name};
use crate::topics;

/// Pairs of a regex size limit and a matching cost. The limits are tried in turn, because the regex
/// library does not report a pattern's compiled size. The cost is in work units (steps) per
/// [`NAME_BYTES_PER_STEP`] bytes of a topic name.
const SIZES: [(usize, usize); 3] = [(4 << 10, 1), (64 << 10, 16), (1 << 20, 256)];
const NAME_BYTES_PER_STEP: usize = 16;
/// A pattern up to this length is compiled without a separate thread, provided that it fits the
/// smallest limit in [`SIZES`].
const SHORT_BYTES_MAX: usize = 1 << 10;
const PATTERN_BYTES_MAX: usize = 64 << 10;
const CAPTURE_BYTES_MAX: usize = 128 << 20;

fn hash(text: &str) -> u128 {
    XxHash3_128::oneshot(text.as_bytes())
}

/// The existing topics that have these names or match the pattern, sorted.
pub(super) async fn find_subscribed_topics(
    caller: &Caller,
    context: &Context,
    names: &[String],
    pattern: &str,
) -> Result<Vec<Topic>, Fault> {
    let mut found = Vec::new();
    for name in names {
        caller.charge_steps(1).await?;
        permit(context, Permission::Consume, name)?;
        match is_name(name)
            .then(|| caller.service().log(context, name))
            .transpose()
            .map_err(Fault::from)
        {
            Err(fault) if fault.code == Code::UnknownTopicOrPartition => {}
            log => found.extend(log?.as_ref().map(Topic::of)),
        }
    }
    if !pattern.is_empty() {
        let mut all = topics::list(caller.service(), context, None).await?;
        all.retain(|topic| permit(context, Permission::Consume, &topic.name).is_ok());
        let mut known = std::mem::take(&mut *caller.peer.matches.lock());
        let done = known.match_new_names(caller, pattern, &all).await;
        found.extend(
            all.into_iter()
                .filter(|topic| known.by_name.get(&hash(&topic.name)) == Some(&true)),
        );
        *caller.peer.matches.lock() = known;
        done?;
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    found.dedup_by(|one, other| one.name == other.name);
    Ok(found)
}

impl Matches {
    /// Matches the pattern against the topic names that are not cached yet. If the request's work
    /// budget runs out, the client's retry continues with the remaining names.
    async fn match_new_names(
        &mut self,
        caller: &Caller,
        pattern: &str,
        all: &[Topic],
    ) -> Result<(), Fault> {
        let is_known = self.pattern == hash(pattern) && self.by_name.len() <= 2 * all.len();
        let new = Vec::from_iter(
            all.iter()
                .filter(|it| !is_known || !self.by_name.contains_key(&hash(&it.name))),
        );
        if is_known && new.is_empty() {
            return Ok(());
        }
        let (regex, steps) =
            match (pattern.len() <= SHORT_BYTES_MAX).then(|| compile(pattern, &SIZES[..1])) {
                Some(Ok(small)) => small,
                _ if !caller.move_to_waiting_budget() => {
                    return Err(Code::CoordinatorLoadInProgress.into());
                }
                _ => {
                    let pattern = pattern.to_owned();
                    run_blocking(caller, move || compile(&pattern, &SIZES)).await??
                }
            };
        if !is_known {
            *self = Self {
                pattern: hash(pattern),
                by_name: BTreeMap::new(),
            };
        }
        for Topic { name, .. } in new {
            let is_match = if steps == 1 {
                regex.is_match(name)
            } else {
                // Match with a clone of the regex, so that its large cache is freed when the thread
                // ends.
                let regex = regex.clone();
                let name = name.clone();
                run_blocking(caller, move || regex.is_match(&name)).await?
            };
            self.by_name.insert(hash(name), is_match);
            let spent = caller
                .charge_steps(steps * name.len().div_ceil(NAME_BYTES_PER_STEP))
                .await;
            spent.or(Err(Code::CoordinatorLoadInProgress))?;
        }
        Ok(())
    }
}

/// Compiles or matches a large pattern on a separate thread, since regex work cannot yield.
async fn run_blocking<T: Send + 'static>(
    caller: &Caller,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Fault> {
    let permit = caller
        .gateway
        .budgets()
        .pattern_threads
        .share(&*caller.owner)
        .acquire(1)
        .await;
    let done = caller
        .service()
        .run_blocking(move || (work(), permit))
        .await;
    Ok(done.ok_or(Code::CoordinatorLoadInProgress)?.0)
}

fn compile(pattern: &str, sizes: &[(usize, usize)]) -> Result<(Regex, usize), Fault> {
    let mut problem = "the pattern is too long".to_owned();
    for (bytes, steps) in sizes
        .iter()
        .copied()
        .filter(|_| pattern.len() <= PATTERN_BYTES_MAX)
    {
        let build = |text: &str| RegexBuilder::new(text).size_limit(bytes).build();
        // librdkafka wraps each pattern in a capture group. Make those groups non-capturing,
        // because captures take memory.
        let plain = escape_quoted(pattern).replace("|(^", "|(?:^");
        // Compile the pattern unanchored first. The group added for the anchors would make an
        // invalid pattern such as `a)|(b` valid.
        match build(&plain).and_then(|_| build(&format!("^(?:{plain})$"))) {
            // Limit the capture groups, because matching stores every group's position for each
            // regex state.
            Ok(regex) if regex.captures_len() * bytes > CAPTURE_BYTES_MAX => {
                return Err(Fault::new(
                    Code::InvalidRegularExpression,
                    "too many groups; write them as (?:…)",
                ));
            }
            Ok(regex) => return Ok((regex, steps)),
            Err(error) => problem = error.to_string(),
        }
    }
    Err(Fault::new(Code::InvalidRegularExpression, problem))
}

/// Replaces each `\Q…\E` section with escaped text. Java's `Pattern.quote` writes such sections,
/// and `regex_lite` does not support them.
fn escape_quoted(mut pattern: &str) -> String {
    let mut plain = String::new();
    while let Some((before, after)) = pattern.split_once('\\') {
        plain.push_str(before);
        if let Some(quoted) = after.strip_prefix('Q') {
            let (text, rest) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            plain.push_str(&regex_lite::escape(text));
            pattern = rest;
        } else {
            let (escaped, rest) = after.split_at(after.ceil_char_boundary(1));
            plain.extend(["\\", escaped]);
            pattern = rest;
        }
    }
    plain + pattern
}

#[cfg(test)]
mod tests {
    #[test]
    fn hundreds_of_patterns_from_librdkafka_are_accepted() {
        let each = Vec::from_iter((0..500).map(|nth| format!("(^service-{nth}-events.*)")));
        let (regex, _) = super::compile(&each.join("|"), &super::SIZES).unwrap();
        assert!(regex.is_match("service-499-events") && !regex.is_match("service-500-events"));
    }

    #[test]
    fn unbalanced_parentheses_are_refused() {
        assert!(super::compile("(a)|(b)", &super::SIZES).is_ok());
        assert!(super::compile("a)|(b", &super::SIZES).is_err());
    }

    #[test]
    fn quoted_text_is_escaped() {
        assert_eq!(super::escape_quoted(r"\Qa.b\E\d\\Q.\Q."), r"a\.b\d\\Q.\.");
        assert_eq!(super::escape_quoted(r"a\"), r"a\");
    }
}
