"""Deliberate differences, keyed by their words in docs/from-rabbitmq.md. None may lose a message."""

import re
from collections.abc import Callable
from typing import Any, NamedTuple

from .compare import MESSAGES, Difference
from .programs import Program, Step, Table

LIMITS = ("x-max-length", "x-max-length-bytes")
BODY_BYTES_MAX = 10


def is_quorum(arguments: Table) -> bool:
    return arguments.get("x-queue-type") == "quorum"


def drops_head(arguments: Table) -> bool:
    return any(it in arguments for it in LIMITS) and arguments.get("x-overflow", "drop-head") == "drop-head"


def queue_in(text: str) -> str:
    return next(iter(re.findall(r"@\w+", text)), "")


def own_queue(it: Difference) -> Table:
    """The arguments of the queue that the step names."""
    return it.queues.get(queue_in(it.step.fields.get("queue") or it.step.fields.get("channel", "")), {})


def replies(it: Difference) -> tuple[int | None, int | None]:
    """RabbitMQ's error code, and Quorate's."""
    return it.expected.get("reply", [None])[0], it.found.get("reply", [None])[0]


def changed_arguments(it: Difference) -> set[str]:
    old, new = own_queue(it), it.step.fields.get("arguments", {})
    return {name for name in old.keys() | new.keys() if old.get(name) != new.get(name)}


def atomic_commit(it: Difference) -> bool:
    """Both brokers fail the commit, but RabbitMQ keeps the part that fitted."""
    return it.step.action == "commit" and replies(it) == (406, 406)


def refused_overflow(it: Difference) -> bool:
    overflow = it.step.fields.get("arguments", {}).get("x-overflow")
    return overflow == "reject-publish-dlx" and replies(it) == (None, 406)


def feature_of_other_type(it: Difference) -> bool:
    fields, queue = it.step.fields, own_queue(it)
    match it.step.action, replies(it):
        case "queue", (406, None):
            given = fields.get("arguments", {})
            retyped = fields["queue"] in it.queues and is_quorum(given) != is_quorum(queue)
            return retyped or ("x-max-priority" if is_quorum(given) else "x-delivery-limit") in given
        case "queue", (None, 406):
            return changed_arguments(it) == {"x-max-priority" if is_quorum(queue) else "x-delivery-limit"}
        case "get", (405, None):
            return is_quorum(queue) and "x-single-active-consumer" in queue
        case "consume", (540, None | 403):
            return is_quorum(queue) and "global_qos" in fields
        case "delete", (540, None | 406):
            return is_quorum(queue) and ("if_empty" in fields or "if_unused" in fields)
    return False


def number_as_text(it: Difference) -> bool:
    return replies(it) == (406, None) and it.step.fields.get("arguments", {}).get("x-max-length") == "1"


def omitted_zero_priority(it: Difference) -> bool:
    """After the rewrite, RabbitMQ cannot miss the argument in a redeclaration."""
    is_zero = own_queue(it).get("x-max-priority") == 0
    return is_zero and replies(it) == (None, 406) and changed_arguments(it) == {"x-max-priority"}


def preferred_standby(it: Difference) -> bool:
    queue = it.queues.get(queue_in(it.name), {})
    is_single = is_quorum(queue) and "x-single-active-consumer" in queue
    return is_single and it.name.startswith("delivery")


def exclusive_consumer(it: Difference) -> bool:
    return it.step.action == "consume" and replies(it) == (None, 403) and is_quorum(own_queue(it))


def phantom_consumers(it: Difference) -> bool:
    aspect, _, queue = it.name.partition(" ")
    return aspect == "consumers" and is_quorum(it.queues.get(queue, {})) and it.found.get(it.name) == 0


def exact_limit(it: Difference) -> bool:
    def overshot(name: str, arguments: Table) -> bool:
        ready = it.expected.get(f"ready {name}", 0)
        length, size = (arguments.get(limit, 2**32) for limit in LIMITS)
        # RabbitMQ may have delivered the refused message at once.
        return bool(ready > length or length == 0 or max(ready, 1) * BODY_BYTES_MAX > size)

    refused = it.found.get("confirm") == ["Basic.Nack"] and it.name == "confirm"
    refused |= it.step.action == "commit" and replies(it) == (None, 406)
    return refused and any(
        is_quorum(arguments) and arguments.get("x-overflow") == "reject-publish" and overshot(name, arguments)
        for name, arguments in it.queues.items()
    )


def is_high(message: Table) -> bool:
    return bool(message.get("priority", 0) > 4)


def first_other(it: Difference) -> tuple[Table, Table] | None:
    """RabbitMQ's and Quorate's message where they first differ, if a quorum queue has chosen them."""
    if it.name.split()[0] not in MESSAGES or not is_quorum(it.queues.get(queue_in(it.name), {})):
        return None
    pairs = zip(it.expected.get(it.name, []), it.found.get(it.name, []), strict=False)
    return next((pair for pair in pairs if pair[0]["body"] != pair[1]["body"]), None)


def dropped_other(it: Difference) -> bool:
    """In another order, a quorum queue's limit drops other messages. That may show only later."""
    queue = it.queues.get(queue_in(it.name).removesuffix("dead"), {})
    # The numbers of messages can differ only through their sizes.
    as_many = "other messages" in it.kind or "another order" in it.kind
    return it.parts and is_quorum(queue) and drops_head(queue) and (as_many or "x-max-length-bytes" in queue)


def strict_priority(it: Difference) -> bool:
    pair = first_other(it)
    return dropped_other(it) or (pair is not None and is_high(pair[1]) and not is_high(pair[0]))


def requeue_order(it: Difference) -> bool:
    pair = first_other(it)
    return dropped_other(it) or (pair is not None and all("redelivered" in message for message in pair))


def spared_requeue(it: Difference) -> bool:
    def kept(seen: Table) -> int:
        queue = queue_in(it.step.fields["channel"])
        delivered = sum(len(seen[name]) for name in seen if name.startswith(f"delivery {queue}/"))
        return delivered + int(seen.get(f"ready {queue}", 0))

    requeues = it.step.fields.get("requeue") or it.step.action in ("recover", "close", "commit")
    return bool(requeues) and drops_head(own_queue(it)) and kept(it.found) > kept(it.expected)


def without_step(program: Program, it: Difference) -> Program:
    return program[: it.at] + program[it.at + 1 :]


def without_priorities(program: Program, _: Difference) -> Program:
    return [Step(action, without(fields, "priority")) for action, fields in program]


def without_consumer_priorities(program: Program, _: Difference) -> Program:
    return [
        Step(action, without(fields, "arguments") if is_preferred(fields) else fields)
        for action, fields in program
    ]


def is_preferred(fields: Table) -> bool:
    return "x-priority" in fields.get("arguments", {})


def with_classic_queue(program: Program, it: Difference) -> Program:
    def changed(fields: Table) -> Table:
        if fields.get("queue") != queue_in(it.name).removesuffix("dead"):
            return fields
        return fields | {"arguments": without(fields["arguments"], "x-queue-type", "x-delivery-limit")}

    return [
        Step(action, changed(fields) if action == "queue" and "arguments" in fields else fields)
        for action, fields in program
    ]


def with_plain_overflow(program: Program, _: Difference) -> Program:
    def changed(fields: Table) -> Table:
        if fields.get("arguments", {}).get("x-overflow") != "reject-publish-dlx":
            return fields
        return fields | {"arguments": fields["arguments"] | {"x-overflow": "reject-publish"}}

    return [Step(action, changed(fields)) for action, fields in program]


def without(table: Table, *names: str) -> Table:
    return {name: value for name, value in table.items() if name not in names}


def as_text(value: Any) -> Any:
    """`n` is the only header that programs give both numbers and text."""
    if isinstance(value, dict):
        return {name: str(it) if name == "n" else as_text(it) for name, it in value.items()}
    return [as_text(it) for it in value] if isinstance(value, list) else value


def without_zero_priority(value: Any) -> Any:
    if not isinstance(value, dict) or value.get("arguments", {}).get("x-max-priority") != 0:
        return value
    return value | {"arguments": without(value["arguments"], "x-max-priority")}


class Excuse(NamedTuple):
    """Accepts a difference. The program without its cause must then agree."""

    explains: Callable[[Difference], bool]
    avoid: Callable[[Program, Difference], Program] = without_step


EXCUSES = {
    "**`tx.commit` is atomic** across queues, acknowledgements included.": Excuse(atomic_commit),
    "**`x-overflow: reject-publish-dlx` is refused.**": Excuse(refused_overflow, with_plain_overflow),
    "**Both queue types accept every feature.**": Excuse(feature_of_other_type),
    "**A quorum queue enforces an exclusive consumer.**": Excuse(exclusive_consumer),
    "**A quorum queue counts only its active and waiting consumers.**": Excuse(phantom_consumers),
    "**`reject-publish` is exact.**": Excuse(exact_limit),
    "**`drop-head` spares a requeued message that a consumer takes at once.**": Excuse(spared_requeue),
    "**A quorum queue's priorities are strict.**": Excuse(strict_priority, without_priorities),
    "**A requeued message keeps its place in a quorum queue**": Excuse(requeue_order, with_classic_queue),
    "**The oldest single active consumer stays active**": Excuse(
        preferred_standby, without_consumer_priorities
    ),
    "**A number in an argument may be text**": Excuse(number_as_text),
    "**`x-max-priority: 0` means no priorities.**": Excuse(omitted_zero_priority),
}
# A rewrite makes RabbitMQ act as Quorate should.
REWRITES: dict[str, Callable[[Any], Any]] = {
    '**Headers exchanges compare values as text**, so `1` matches `"1"`.': as_text,
    "**`x-max-priority: 0` means no priorities.**": without_zero_priority,
}


def excuse(program: Program, difference: Difference) -> str | None:
    for guide, (explains, avoid) in EXCUSES.items():
        if "failure" in difference.found or not explains(difference):
            continue
        if not difference.parts or avoid(program, difference) != program:
            return guide
    return None


def rewritten(value: Any) -> Any:
    for rewrite in REWRITES.values():
        value = rewrite(value)
    return value


def for_rabbitmq(program: Program) -> Program:
    return [Step(step.action, rewritten(step.fields)) for step in program]
