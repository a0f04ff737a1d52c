# Draws the charts of docs/performance.md from the Markdown tables of all.sh, in the current directory.

# A table's rows that match a pattern. Column 1 is empty, and a cell keeps only its first number.
rows(file, pattern) = sprintf("< grep -E '%s' %s.md | sed -E 's/ \\([^|]*//g; s/([0-9]),([0-9])/\\1\\2/g'", pattern, file)
numbers(file) = rows(file, '^\| [0-9]')
set datafile separator "|"
set terminal svg size 760,400 font "sans-serif,13" background "white"
set encoding utf8
set border 3
set tics nomirror
set grid ytics linecolor "#dddddd"
set linetype 1 linecolor "#0072b2" linewidth 2 pointtype 7 pointsize 0.6
set linetype 2 linecolor "#d55e00" linewidth 2 pointtype 5 pointsize 0.6
set linetype 3 linecolor "#009e73" linewidth 2 pointtype 9 pointsize 0.6

set output "throughput.svg"
set key outside right top
set style data histograms
set style fill solid noborder
set xrange [-0.5:4.6]
set yrange [0:*]
set ylabel "Thousand messages per second"
set xtics ("Publish\n1 KiB" 0, "Publish\n100 B" 1, "Publish\n16 KiB" 2, "Pipeline" 3, "Drain" 4) scale 0
brokers = "Quorate RabbitMQ NATS"
plot for [i = 1:3] rows("compare", 'messages/s') using (column(2 + i) / 1000) linetype i title word(brokers, i)

set output "latency.svg"
set style data linespoints
set logscale xy
set autoscale
set xlabel "Offered load, messages per second"
set ylabel "Publish to receipt, ms"
set xtics (250, 1000, 4000, "16,000" 16000, "64,000" 64000) scale 1
set xrange [200:80000]
plot for [i = 1:3] for [p = 0:1] numbers("latency") using 2:(column(1 + 2 * i + p)) \
    linetype i dashtype 1 + p title word(brokers, i) . " " . word("p50 p99", 1 + p)

set output "scale-out.svg"
set key inside top left
unset logscale
set xrange [2.5:9.5]
set yrange [0:3.2]
set xtics (3, 6, 9)
set xlabel "Nodes"
set ylabel "Rate, relative to three nodes"
plot [3:9] x / 3 with lines linecolor "#999999" dashtype 2 title "Linear", \
    numbers("rate") using 2:4 linetype 1 title "A queue per node", \
    numbers("queue") using 2:4 linetype 2 title "One partitioned queue", \
    numbers("transact") using 2:4 linetype 3 title "Transactions on it"
