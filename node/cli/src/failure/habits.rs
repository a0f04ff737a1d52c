//! Recognizes commands and options from other brokers and suggests the Quorate equivalent.
//!
//! Suggestions based on similar spelling would mislead. They would offer `delete` for `declare`,
//! and `--park` for `--ack`.

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::Failure;
use crate::options::Options;

/// Subcommands and options familiar from other brokers, each with the hint to show when the parser
/// rejects it.
const HABITS: &[(&[&str], &str)] = &[
    (&["produce", "send", "enqueue"], "use `quorate publish`"),
    (
        &["consume", "subscribe", "dequeue"],
        "use `quorate receive`",
    ),
    (
        &["ack", "--ack"],
        "`quorate receive` acknowledges each message by default",
    ),
    (
        &["nack", "reject", "--nack", "--requeue"],
        "`quorate receive --retry` reports a message as failed",
    ),
    (&["declare"], "use `create`, as in `quorate queue create`"),
    (
        &["create", "list", "delete"],
        "the noun comes first, as in `quorate queue create`",
    ),
    (
        &["topic", "topics", "stream", "--topic"],
        "a topic is a queue here: see `quorate queue`",
    ),
    (&["list_queues", "queues"], "use `quorate queue list`"),
    (
        &["bind", "--exchange", "--routing-key"],
        "bind a queue with `quorate queue create --route`, then publish to a subject with `quorate route`",
    ),
    (
        &["group", "consumer-groups", "--group"],
        "a consumer group is a subscription here: see `quorate sub create` and `quorate receive --sub`",
    ),
    (
        &[
            "dlq",
            "dead-letter",
            "--dlq",
            "--dead-letter",
            "--dead-letter-exchange",
        ],
        "a dead letter is parked in its queue: see `quorate parked list` and `quorate queue create --forward`",
    ),
    (
        &["--partitions", "--partition"],
        "`quorate queue create --partitions` sets the number of partitions; commands about messages, such as \
         `quorate peek --partition`, can choose one",
    ),
    (
        &["--replication-factor", "--replicas"],
        "omit it: a queue is stored on every replica of its shard; see `quorate shard list`",
    ),
    (
        &["--durable", "--persistent"],
        "omit it: every queue and every message is durable",
    ),
    (&["--prefetch"], "use `quorate receive --credit`"),
    (
        &["--from-beginning", "--offset"],
        "`quorate read --from` reads stored messages; `quorate sub seek` moves a subscription",
    ),
    (
        &["--bootstrap-server", "--broker-list"],
        "specify the nodes with --endpoint",
    ),
    (
        &["--order"],
        "the order is fixed at creation: see `quorate queue create --order` and `quorate sub create --order`",
    ),
];

/// A failure with a better hint, if clap's error is about a word in `HABITS` or a misplaced option.
pub(crate) fn explain(error: &clap::Error) -> Option<Failure> {
    let (context, kind) = match error.kind() {
        ErrorKind::InvalidSubcommand => (ContextKind::InvalidSubcommand, "subcommand"),
        ErrorKind::UnknownArgument => (ContextKind::InvalidArg, "option"),
        _ => return None,
    };
    let ContextValue::String(word) = error.get(context)? else {
        return None;
    };
    // If the rejected word may contain a secret, report the error without quoting the word. clap's
    // own error would print it.
    if ["://", "password=", "whsec_"]
        .iter()
        .any(|mark| word.contains(mark))
    {
        return Some(Failure::usage(
            "unexpected URL or password among the arguments",
            "give it as the value of its option, such as --endpoint, --postgres or --to, in quotes",
        ));
    }
    if let Some(option) = misplaced_option(word, error) {
        let action = format!("put it after the subcommand, as in `quorate queue list {option} …`");
        return Some(Failure::usage(
            format!("`{option}` comes before the subcommand"),
            action,
        ));
    }
    // An unexpected word without dashes is just an extra argument, such as an unquoted body.
    if word.starts_with("--") != (context == ContextKind::InvalidArg) {
        return None;
    }
    let (_, advice) = HABITS
        .iter()
        .find(|(words, _)| words.contains(&word.as_str()))?;
    Some(Failure::usage(
        format!("this command has no {kind} `{word}`"),
        *advice,
    ))
}

/// Returns `word` if it is a connection or output option that was placed before the subcommand.
fn misplaced_option<'a>(word: &'a str, error: &clap::Error) -> Option<&'a str> {
    let options = <Options as clap::Args>::augment_args(clap::Command::new("options"));
    let is_it = |arg: &clap::Arg| {
        arg.get_long()
            .is_some_and(|long| word == format!("--{long}"))
            || arg
                .get_short()
                .is_some_and(|short| word == format!("-{short}"))
    };
    let needs_subcommand = error
        .get(ContextKind::Usage)?
        .to_string()
        .contains("<COMMAND>");
    (needs_subcommand && options.get_arguments().any(is_it)).then_some(word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::command;

    fn hint_for_command(line: &str) -> Option<String> {
        explain(&command().try_get_matches_from(line.split(' ')).unwrap_err())
            .map(|failure| failure.action)
    }

    #[test]
    fn commands_and_options_from_other_brokers_get_a_usage_hint() {
        for (words, wanted) in HABITS {
            for word in *words {
                let subcommand = if word.starts_with("--") {
                    "quorate queue list"
                } else {
                    "quorate"
                };
                assert_eq!(
                    hint_for_command(&format!("{subcommand} {word}")).as_deref(),
                    Some(*wanted),
                    "{word}"
                );
            }
        }
        assert!(hint_for_command("quorate receive q --group=billing").is_some());
    }

    #[test]
    fn option_before_the_subcommand_gets_a_hint_to_move_it() {
        for line in [
            "quorate -o json queue list",
            "quorate queue --endpoint x list",
        ] {
            assert!(
                hint_for_command(line)
                    .is_some_and(|advice| advice.contains("after the subcommand")),
                "{line}"
            );
        }
    }

    #[test]
    fn ordinary_typos_get_no_custom_usage_hint() {
        for line in [
            "quorate queu list",
            "quorate publish q please send",
            "quorate stat q --outptu json",
        ] {
            assert_eq!(hint_for_command(line), None, "{line}");
        }
    }

    #[test]
    fn every_suggested_subcommand_and_option_exists() {
        let root = command();
        let quoted = HABITS
            .iter()
            .flat_map(|(_, advice)| advice.split('`').skip(1).step_by(2));
        for line in quoted.filter_map(|line| line.strip_prefix("quorate ")) {
            let (verbs, option) = line.split_once(" --").unwrap_or((line, ""));
            let subcommand = verbs
                .split(' ')
                .try_fold(&root, |subcommand, word| subcommand.find_subcommand(word))
                .expect(line);
            // Only the first word is the option's name; its value may follow.
            if let Some(long) = option.split_whitespace().next() {
                assert!(
                    subcommand
                        .get_arguments()
                        .any(|arg| arg.get_long() == Some(long)),
                    "{line}"
                );
            }
        }
    }
}
