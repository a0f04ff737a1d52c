"""Deliberate differences, keyed by their words in docs/from-rabbitmq.md. None may lose a message."""

import re
from collections import Counter
from collections.abc import Callable
from itertools import pairwise
from typing import Any, NamedTuple

from .compare import END, MESSAGES, Difference
from .programs import Program, Step, Table

LIMITS = ("x-max-length", "x-max-length-bytes")
BODY_BYTES_MAX = 10
REROUTING = ("bind", "unbind", "exchange", "delete_exchange", "delete")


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


def delivered(seen: Table, queue: str) -> list[Table]:
    """To all consumers of the queue."""
    return [message for name in seen if name.startswith(f"delivery {queue}/") for message in seen[name]]


def kept(seen: Table, queue: str) -> int:
    return len(delivered(seen, queue)) + int(seen.get(f"ready {queue}", 0))


def bodies(messages: list[Table]) -> Counter[str]:
    return Counter(message["body"] for message in messages)


def are_permuted(left: list[Table], right: list[Table]) -> bool:
    return len(left) == len(right) and all(left.count(it) == right.count(it) for it in left)


def consumes(it: Difference, queue: str) -> list[Table]:
    """The fields of the steps that have started a consumer of the queue."""
    started = [step.fields for step, seen in it.history if step.action == "consume" and "reply" not in seen]
    return [fields for fields in started if queue_in(fields["channel"]) == queue]


def rerouting(it: Difference) -> int | None:
    """The first step that changed the topology after a publish of the open transaction."""
    first, is_open = None, False
    for at, (step, seen) in enumerate(it.history):
        if step.fields.get("channel", "").endswith("/tx"):
            if step.action in ("commit", "rollback", "close") or "reply" in seen:
                first, is_open = None, False
            is_open |= step.action == "publish" and "reply" not in seen
        elif is_open and first is None and step.action in REROUTING and "reply" not in seen:
            first = at
    return first


def routed_at_commit(it: Difference) -> bool:
    """A queue may get fewer messages than in RabbitMQ only if it was unbound before the commit."""
    if it.step.action != "commit" or rerouting(it) is None or replies(it) not in ((None, None), (406, None)):
        return False
    gains = [kept(it.found, queue) - kept(it.expected, queue) for queue in it.queues]
    if any(step.action == "unbind" for step, _ in it.history[rerouting(it) :]):
        return any(gains)
    returns = bodies(it.found.get("return", [])) <= bodies(it.expected.get("return", []))
    return returns and min(gains) >= 0 and max(gains) > 0


def commit_by_priority(it: Difference) -> bool:
    queue = queue_in(it.name)
    if it.step.action != "commit" or not it.name.startswith("delivery"):
        return False
    expected, found = it.expected.get(it.name, []), it.found.get(it.name, [])
    highest = int(it.queues.get(queue, {}).get("x-max-priority", 0))
    # Requeues follow the commit.
    arrived = [message for message in expected if "redelivered" not in message]
    arrived.sort(key=lambda message: -min(message.get("priority", 0), highest))
    return highest > 0 and found == arrived + [message for message in expected if "redelivered" in message]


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
        case "consume", (403, None):
            is_single = not is_quorum(queue) and "x-single-active-consumer" in queue
            return is_single and "exclusive" in fields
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
    name = queue_in(it.name)
    queue = it.queues.get(name, {})
    if "x-single-active-consumer" not in queue or not it.name.startswith("delivery"):
        return False
    if is_quorum(queue):
        return True
    # A classic queue looks at priorities only to choose a successor.
    served = [{it for it in seen if it.startswith(f"delivery {name}/")} for seen in (it.expected, it.found)]
    return it.step.action in ("close", "cancel", "end") and all(served) and served[0] != served[1]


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


def requeue_to_back(it: Difference) -> bool:
    pair = first_other(it)
    is_unlimited = it.queues.get(queue_in(it.name), {}).get("x-delivery-limit") == -1
    return is_unlimited and pair is not None and "redelivered" in pair[1] and "redelivered" not in pair[0]


def spared_requeue(it: Difference) -> bool:
    if it.step == END:
        return spared_at_end(it)
    queue = queue_in(it.step.fields.get("channel", ""))
    requeues = it.step.fields.get("requeue") or it.step.action in ("recover", "close", "commit")
    return bool(requeues) and drops_head(own_queue(it)) and kept(it.found, queue) > kept(it.expected, queue)


def spared_at_end(it: Difference) -> bool:
    """The end closes the channels in turn, so the consumers of later ones get what earlier ones held."""
    queue = queue_in(it.name)
    if not it.name.startswith("delivery") or not drops_head(it.queues.get(queue, {})):
        return False
    expected, found = delivered(it.expected, queue), delivered(it.found, queue)
    spared = bodies([message for message in found if "redelivered" in message]) - bodies(expected)
    left = [bodies(seen.get(f"content {queue}", [])) for seen in (it.expected, it.found)]
    return bool(spared) and left[0] <= left[1]


def dealt_otherwise(it: Difference) -> bool:
    """The same messages reach the same consumers in the same numbers."""
    queue = queue_in(it.name)
    requeues = it.step.action == "recover" or (it.step.fields.get("requeue") and "multiple" in it.step.fields)
    served = [
        {name: len(seen[name]) for name in seen if name.startswith(f"delivery {queue}/")}
        for seen in (it.expected, it.found)
    ]
    if not requeues or it.name not in served[0] or len(served[0]) < 2 or served[0] != served[1]:
        return False
    return are_permuted(delivered(it.expected, queue), delivered(it.found, queue))


def died_together(it: Difference) -> bool:
    """Only the dead letters of one step change places."""
    queue = queue_in(it.name)
    if not it.name.startswith("content") or not queue.endswith("dead"):
        return False
    expected, found = it.expected.get(it.name, []), it.found.get(it.name, [])
    counts = [0, *(seen[f"ready {queue}"] for _, seen in it.history if f"ready {queue}" in seen), len(found)]
    end = len(found)
    for before, after in reversed(list(pairwise(counts))):
        start = max(0, end - max(0, after - before))
        if not are_permuted(expected[start:end], found[start:end]):
            return False
        end = start
    return len(expected) == len(found) and expected[:end] == found[:end]


def surplus_of_channel(it: Difference) -> bool:
    """Each further consumer of a channel with a `global` prefetch may hold back that many messages."""
    aspect, _, queue = it.name.partition(" ")
    if aspect != "ready":
        return False
    started = consumes(it, queue) + [it.step.fields] * (it.step.action == "consume")
    channels = Counter(fields["channel"] for fields in started)
    limited = [fields for fields in started if "global_qos" in fields]
    most = sum(fields["prefetch"] * (channels[fields["channel"]] - 1) for fields in limited)
    return bool(0 < it.expected.get(it.name, 0) - it.found.get(it.name, 0) <= most)


def without_step(program: Program, it: Difference) -> Program:
    return program[: it.at] + program[it.at + 1 :]


def without_requeue(program: Program, it: Difference) -> Program:
    if it.step != END:
        return without_step(program, it)
    started = [step.fields["channel"] for step in program if step.action == "consume"]
    cancels = [Step("cancel", {"channel": channel}) for channel in started]
    return program if program[-len(cancels) :] == cancels else program + cancels


def with_earlier_commit(program: Program, it: Difference) -> Program:
    at = rerouting(it)
    return [*program[:at], it.step, *program[at:]]


def without_global_prefetch(program: Program, _: Difference) -> Program:
    return [Step(action, without(fields, "global_qos")) for action, fields in program]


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
    return without_arguments(program, it, "x-queue-type", "x-delivery-limit")


def with_delivery_limit(program: Program, it: Difference) -> Program:
    return without_arguments(program, it, "x-delivery-limit")


def without_dead_letters(program: Program, it: Difference) -> Program:
    return without_arguments(program, it, "x-dead-letter-exchange", "x-dead-letter-routing-key")


def without_arguments(program: Program, it: Difference, *names: str) -> Program:
    def changed(fields: Table) -> Table:
        if fields.get("queue") != queue_in(it.name).removesuffix("dead"):
            return fields
        return fields | {"arguments": without(fields["arguments"], *names)}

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


def without_repeated_bcc(value: Any) -> Any:
    """The message still has the same routing keys."""
    if not isinstance(value, dict) or not {"CC", "BCC"} <= value.get("headers", {}).keys():
        return value
    headers = value["headers"]
    others = [key for key in headers["BCC"] if key not in (value["key"], *headers["CC"])]
    return value | {"headers": headers | {"BCC": others}}


class Excuse(NamedTuple):
    """Accepts a difference. The program without its cause must then agree."""

    explains: Callable[[Difference], bool]
    avoid: Callable[[Program, Difference], Program] = without_step


EXCUSES = {
    "**`tx.commit` is atomic** across queues, acknowledgements included.": Excuse(atomic_commit),
    "**A transaction is routed at its commit.**": Excuse(routed_at_commit, with_earlier_commit),
    "**A commit's messages arrive together**": Excuse(commit_by_priority, without_priorities),
    "**`x-overflow: reject-publish-dlx` is refused.**": Excuse(refused_overflow, with_plain_overflow),
    "**Both queue types accept every feature.**": Excuse(feature_of_other_type),
    "**A quorum queue enforces an exclusive consumer.**": Excuse(exclusive_consumer),
    "**A quorum queue counts only its active and waiting consumers.**": Excuse(phantom_consumers),
    "**`reject-publish` is exact.**": Excuse(exact_limit),
    "**`drop-head` spares a requeued message that a consumer takes at once.**": Excuse(
        spared_requeue, without_requeue
    ),
    "**A quorum queue's priorities are strict.**": Excuse(strict_priority, without_priorities),
    "**A requeued message keeps its place in a quorum queue**": Excuse(requeue_order, with_classic_queue),
    "With `x-delivery-limit: -1`, it puts them at the back": Excuse(requeue_to_back, with_delivery_limit),
    "**Messages that several consumers requeue at once**": Excuse(dealt_otherwise),
    "**Messages that die together**": Excuse(died_together, without_dead_letters),
    "**A channel at its `global` prefetch gives surplus messages back.**": Excuse(
        surplus_of_channel, without_global_prefetch
    ),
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
    "**`x-death` lists the routing key first**": without_repeated_bcc,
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
