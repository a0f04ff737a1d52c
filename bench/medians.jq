# Merges the Markdown tables of several runs, each given as an array of lines. A cell that differs
# between the runs is taken from the run with the median value.

def value: gsub(","; "") | scan("[0-9]+(?:\\.[0-9]+)?") | tonumber;

def middle: if unique | length == 1 then .[0] else sort_by(first(value))[length / 2 | floor] end;

transpose[] | map(split("|")) | transpose | map(middle) | join("|")
