# A Markdown table from the lines of pair.sh: each program's median, and the ratios to the first program in the same run.

include "figures";

def figures:
  (if .row | endswith("-leader") then { "gap, ms": (.confirm_us.max / 1000) }
   elif .row == "one-in-flight" then { "confirm p50, µs": .confirm_us.p50 }
   elif .row | test("^pipeline-[0-9]") then { "end to end p50, µs": .end_to_end_us.p50, "p99, µs": .end_to_end_us.p99 }
   elif .row == "transact-2000" then { "commit p50, µs": .commit_us.p50, "p99, µs": .commit_us.p99 }
   elif .row == "pipeline" then { "msgs/s": .msgs_per_second, "end to end p99, µs": .end_to_end_us.p99 }
   else { "msgs/s": .msgs_per_second } end)
  + (if .cpu_us then { "CPU, µs/message": .cpu_us } else {} end);

$ARGS.positional as $names
| (["work", "figure"] + $names + [$names[1:][] | "\(.) : \($names[0])"] | row, (map("---") | row)),
  (group_by(.row)[]
   | .[0].row as $row
   | (group_by(.program) | map(sort_by(.run) | map(figures))) as $programs
   | ($programs[0][0] | keys_unsorted[]) as $figure
   | ($programs | map(map(.[$figure]))) as $of
   | [$row, $figure] + ($of | map(median | pretty)) + ($of[1:] | map([., $of[0]] | transpose | map(.[0] / .[1]) | cell))
   | row)
