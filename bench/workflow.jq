# A Markdown table from the lines of workflow.sh: each system at the concurrency with its highest median rate.

include "figures";

def rates: map(.msgs_per_second);
def costs: map(.cores * 1e6 / .msgs_per_second);
def latencies: map((.commit_us // .end_to_end_us).p50 | values / 1000);

def concurrency:
  if .setting == 0 then ""
  elif .system | IN("quorate", "baseline") then ", depth \(.setting)"
  else ", \(.setting) workers" end;

def ratio($ours; figure):
  if $ours and .[0].system != "quorate" then ($ours | figure | median) / (figure | median) | pretty else "–" end;

(map(select(.verified)) | group_by([.system != "quorate", .system, .row]) | map(group_by(.setting) | max_by(rates | median))) as $best
| (["Row", "System", "Messages/s", "p50, ms", "Server CPU, µs/message", "Rate, Quorate : this", "CPU, Quorate : this"]
   | row, (map("---") | row)),
  (($rows | split(" ")[]) as $row
   | ($best | map(select(.[0] | .system == "quorate" and .row == ($row | rtrimstr("-batched")))) | first) as $ours
   | $best[]
   | select(.[0].row == $row)
   | [$row, (.[0] | .system + concurrency), (rates, latencies, costs | cell), ratio($ours; rates), ratio($ours; costs)]
   | row),
  (.[] | select(.verified | not) | "\nFailed: \(.row) on \(.system)\(concurrency), run \(.run)")
