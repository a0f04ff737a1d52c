# Markdown tables from the lines of a comparison: medians, with the least and the greatest, and ratios of medians.

include "figures";

def ms: if . == null then null else . / 1000 end;

# What stands in the first table: a row of the measurement, its name, its unit, and whether more is better.
def figures: [
  { row: "publish-1k", name: "Publish 1 KiB", unit: "messages/s" },
  { row: "publish-100", name: "Publish 100 B", unit: "messages/s" },
  { row: "publish-16k", name: "Publish 16 KiB", unit: "messages/s" },
  { row: "pipeline", name: "Pipeline", unit: "messages/s" },
  { row: "pipeline", name: "Pipeline, p99 latency", unit: "ms", of: ["end_to_end_us", "p99"] },
  { row: "pipeline-2000", name: "Pipeline at 2,000/s, p50 latency", unit: "ms", of: ["end_to_end_us", "p50"] },
  { row: "pipeline-2000", name: "Pipeline at 2,000/s, p99 latency", unit: "ms", of: ["end_to_end_us", "p99"] },
  { row: "one-in-flight", name: "One publish in flight, p50 latency", unit: "ms", of: ["confirm_us", "p50"] },
  { row: "kill-leader", name: "Gap when the leader is killed", unit: "ms", of: ["gap_ms"] },
  { row: "silent-leader", name: "Gap when the leader is unresponsive", unit: "ms", of: ["gap_ms"] },
  { row: "drain", name: "Drain a backlog", unit: "messages/s" }
];

def figure($of): if $of == null then .msgs_per_second elif $of == ["gap_ms"] then .gap_ms else getpath($of) | ms end;

def costs: [
  { row: "publish-1k", name: "Publish 1 KiB" },
  { row: "publish-100", name: "Publish 100 B" },
  { row: "publish-16k", name: "Publish 16 KiB" },
  { row: "pipeline", name: "Pipeline" },
  { row: "pipeline-2000", name: "Pipeline at 2,000/s" },
  { row: "one-in-flight", name: "One publish in flight" },
  { row: "drain", name: "Drain a backlog" }
];

# The lines that count: a run that failed or lost something has no rate.
def good($source; $row; $broker):
  map(select(.source == $source and .row == $row and .broker == $broker and .failed == null and .verified == true));

($peers | split(" ")) as $peers
| ($peers - ["quorate"]) as $rivals
| (if ($peers | index("quorate")) then $rivals else [] end) as $compared
| . as $lines
| ([$lines[].row] | unique) as $measured
| def table($rows; get; $last):
    $rows[] | select(.row | IN($measured[])) | . as $r
    | ([$peers[] | { key: ., value: (. as $peer | $lines | good("rivals"; $r.row; $peer) | map(get | numbers)) }] | from_entries)
      as $of
    | [$r.name + (if $r.unit then ", " + $r.unit else "" end)] + [$peers[] | $of[.] | cell]
      + [$compared[] as $rival | ($of.quorate | median) as $ours | ($of[$rival] | median) as $theirs
         | if $ours == null or $theirs == null or $theirs == 0 then "–" else ($ours / $theirs | pretty) + " ×" end]
      + (if $last then [$lines | good("bench"; $r.row; "quorate") | map(get | numbers) | cell] else [] end)
    | row;
  def head($first; $more):
    ([$first] + $peers + [$compared[] | "quorate : \(.)"] + $more) | row, (map("---") | row);
  any($lines[]; .source == "bench") as $check
| head("Workload"; if $check then ["`quorate bench`"] else [] end),
  (figures[] as $f | table([$f]; figure($f.of); $check)),
  "",
  head("Server CPU, µs per message"; []),
  (costs[] as $c | table([$c]; .cpu.server_seconds_per_million; false)),
  "",
  ($lines | map(select(.source == "rivals") | .cpu.foreign_cores | numbers) | median
    | if . == null then empty else "Other programs used \(pretty) cores meanwhile (median of all rows)." end),
  ($lines | map(select(.row == "disk")) | select(length > 0)
    | "The disk wrote \(map(.new) | cell) MB/s to new files, and \(map(.again) | cell) when overwriting."),
  ($lines[] | select(.failed != null or .verified != true)
    | "\n* not counted: run \(.run), \(.broker), \(.row) (\(.source)): \(.failed // .error // "\(.missing // "some") messages missing")")
