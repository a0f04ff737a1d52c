# How the tables print figures.

def median: sort | if length == 0 then null elif length % 2 == 1 then .[length / 2 | floor]
  else (.[length / 2 - 1] + .[length / 2]) / 2 end;

# 1234567 as 1,234,567.
def thousands: tostring | [while(length > 0; .[:-3]) | .[-3:]] | reverse | join(",");

# Three digits, or all of the whole number.
def pretty:
  if . >= 100 then round | thousands
  elif . >= 10 then . * 10 | round / 10 | tostring
  else . * 100 | round / 100 | tostring end;

def cell: if length == 0 then "–" elif length == 1 then .[0] | pretty
  else "\(median | pretty) (\(min | pretty)–\(max | pretty))" end;

def row: "| " + join(" | ") + " |";
