# Markdown tables from the lines of kafka.sh: medians with their ranges, and ratios of medians.

include "figures";

def titles: { quorate: "Quorate", kafka: "Kafka", "kafka-sync": "Kafka with sync", native: "Native client" };

def loads:
  ({ row: "produce", name: "Produce" }, { row: "idempotent", name: "Idempotent produce" }, { row: "fetch", name: "Fetch" })
  | { row: "\(.row)-1k", name: "\(.name) 1 KiB" }, { row: "\(.row)-100", name: "\(.name) 100 B" };

def rates: loads | .name += ", messages/s" | .of = "msgs_per_second";

def times:
  { row: "round-trip", name: "Round trip, p50, ms", of: "p50_ms" },
  { row: "round-trip", name: "Round trip, p99, ms", of: "p99_ms" },
  { row: "kill-leader", name: "Pause when the leader is killed, ms", of: "pause_ms" };

def costs: loads, { row: "round-trip", name: "Round trip" } | .of = "server_us";

# The native client has one way to publish, which stands beside both kinds of produce.
def values_of($system; $figure):
  ($figure.row | if $system == "native" then sub("idempotent"; "produce") else . end) as $row
  | map(select(.verified and .system == $system and .row == $row) | .[$figure.of] | numbers);

def ratio($ours; $theirs):
  if $ours == [] or ($theirs | median // 0) == 0 then "–"
  else ($ours | median) / ($theirs | median) | if . < 0.1 then . * 1000 | round / 1000 else pretty end | "\(.) ×" end;

# Leaves out the systems and rows that were not measured.
def table($title; $candidates; figures):
  . as $lines
  | [$candidates[] | select(IN($lines[].system))] as $systems
  | (if $systems[0] == "quorate" then $systems[1:] else [] end) as $peers
  | [figures as $figure
     | select(any($lines[]; .row == $figure.row))
     | ($systems | map(. as $system | { key: ., value: ($lines | values_of($system; $figure)) }) | from_entries) as $of
     | select(any($of[]; length > 0))
     | [$figure.name, ($of[$systems[]] | cell), ($peers[] as $peer | ratio($of.quorate; $of[$peer]))]]
  | select(length > 0)
  | "", ([$title, titles[$systems[]], "Quorate : \(titles[$peers[]])"] | row, (map("---") | row)), (.[] | row);

table("librdkafka"; ["quorate", "kafka", "kafka-sync"]; rates, times),
table("Server CPU, µs/message"; ["quorate", "kafka", "kafka-sync"]; costs),
(select(any(.system == "native")) | table("librdkafka and the native client"; ["quorate", "native"]; rates)),
(.[] | select(.verified | not) | "\nFailed: \(.row) on \(.system), run \(.run)")
