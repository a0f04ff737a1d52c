# A Markdown table from the lines of amqp.sh.

include "figures";

def rates: map(.msgs_per_second);
def costs: map(.node_us | add);
def cores: map(((.node_us | add) + .client_us) * .msgs_per_second / 1e6);

def ratio($ours; figure):
  if $ours and .[0].system != "quorate" then ($ours | figure | median) / (figure | median) | pretty else "–" end;

(["Row", "System", "Messages/s", "Server CPU, µs/message", "Client CPU, µs/message", "Busy cores",
  "Rate, Quorate : this", "CPU, Quorate : this"] | row, (map("---") | row)),
(map(select(.verified)) | group_by(.row != "publish")[] | group_by(.system)
 | (map(select(.[0].system == "quorate")) | first) as $ours
 | .[]
 | [.[0].row, .[0].system, (rates, costs, map(.client_us), cores | cell), ratio($ours; rates), ratio($ours; costs)]
 | row),
(.[] | select(.verified | not) | "\nFailed: \(.row) on \(.system), run \(.run)")
