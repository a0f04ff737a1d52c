// Runs one load on a new topic with librdkafka, and prints a JSON line for each row that it measures. See ../README.md.
// Each record starts with its number. Nothing is printed unless every confirmed record arrives once, in order.
#include <err.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client.h"

// A load ends early at this size, which bounds the disk that it needs.
#define BYTES_MAX (1536ull << 20)
// Bodies repeat too rarely for the server to compress a batch.
#define POOL_BYTES (4 << 20)
#define TRIPS_MAX 200000

static struct target target;
static size_t size;
static double seconds;
static const char *window;
static char pool[POOL_BYTES];

// A moment, or the cost of a record.
struct sample {
    double time, cpu;
};

static struct sample sample(void) { return (struct sample){now(), server_cpu(&target)}; }

static struct sample per_record(struct sample began, uint64_t records) {
    struct sample ended = sample();
    return (struct sample){(ended.time - began.time) / records, (ended.cpu - began.cpu) / records};
}

static void print_rate(const char *row, struct sample cost) {
    printf("{\"row\": \"%s\", \"msgs_per_second\": %.0f, \"server_us\": %.3f}\n", row, 1 / cost.time, cost.cpu * 1e6);
}

static void send_number(struct client *producer, uint64_t number) {
    send_record(producer, number, pool + number % (POOL_BYTES / size) * size, size);
}

// Record 0 opens the connections, which is not measured.
static struct client *start_producer(bool is_idempotent, const char *linger_ms) {
    const char *settings[] = {"enable.idempotence", is_idempotent ? "true" : "false", "linger.ms", linger_ms,
                              "queue.buffering.max.messages", window, "socket.nagle.disable", "true", NULL};
    struct client *producer = open_producer(&target, settings);
    send_number(producer, 0);
    await_confirmations(producer);
    return producer;
}

static struct client *start_consumer(void) {
    // By default the client rests for a second whenever its queue is full.
    const char *settings[] = {"queued.min.messages", "10000000", "queued.max.messages.kbytes", "2000000",
                              "socket.nagle.disable", "true", NULL};
    struct client *consumer = open_consumer(&target, settings);
    expect_record(consumer, 0, size);
    return consumer;
}

// Produces for `seconds`, from the record `next` on. Returns the number of the following one.
static uint64_t produce(struct client *producer, uint64_t next) {
    double until = now() + seconds;
    do send_number(producer, next++);
    while (next % 64 || (now() < until && next * size < BYTES_MAX));
    return next;
}

static void expect_rest(struct client *consumer, uint64_t records) {
    for (uint64_t next = 1; next < records; next++) expect_record(consumer, next, size);
}

static void throughput(bool is_idempotent) {
    struct client *producer = start_producer(is_idempotent, "1");
    struct sample began = sample();
    uint64_t records = produce(producer, 1);
    await_confirmations(producer);
    struct sample produced = per_record(began, records - 1);

    struct client *consumer = start_consumer();
    began = sample();
    expect_rest(consumer, records);
    struct sample fetched = per_record(began, records - 1);

    print_rate(is_idempotent ? "idempotent" : "produce", produced);
    if (!is_idempotent) print_rate("fetch", fetched);
}

static int ascending(const void *left, const void *right) {
    double a = *(const double *)left, b = *(const double *)right;
    return (a > b) - (a < b);
}

static void round_trip(void) {
    static double trips[TRIPS_MAX];
    struct client *producer = start_producer(true, "0"), *consumer = start_consumer();
    struct sample began = sample();
    size_t count = 0;
    do {
        double sent_at = now();
        send_number(producer, count + 1);
        expect_record(consumer, count + 1, size);
        trips[count++] = now() - sent_at;
        await_confirmations(producer);
    } while (count < TRIPS_MAX && now() < began.time + seconds);
    struct sample cost = per_record(began, count);
    qsort(trips, count, sizeof *trips, ascending);
    printf("{\"row\": \"round-trip\", \"trips\": %zu, \"p50_ms\": %.3f, \"p99_ms\": %.3f, \"server_us\": %.1f}\n", count,
           trips[count / 2] * 1000, trips[count * 99 / 100] * 1000, cost.cpu * 1e6);
}

// Produces for `seconds` before the kill, and as long after it.
static void kill_leader(pid_t leader) {
    struct client *producer = start_producer(true, "1");
    uint64_t records = produce(producer, 1);
    if (kill(leader, SIGKILL)) err(1, "kill");
    producer->longest_pause = 0;
    records = produce(producer, records);
    await_confirmations(producer);
    expect_rest(start_consumer(), records);
    printf("{\"row\": \"kill-leader\", \"pause_ms\": %.0f}\n", producer->longest_pause * 1000);
}

static _Noreturn void usage(void) {
    errx(2, "usage: load version | load SERVERS PIDS TOPIC produce|idempotent|round-trip|kill-leader BYTES SECONDS WINDOW");
}

int main(int count, char **arguments) {
    if (count == 2 && !strcmp(arguments[1], "version")) return puts(rd_kafka_version_str()) == EOF;
    if (count != 8) usage();
    target.servers = arguments[1], target.topic = arguments[3];
    size = atoi(arguments[5]), seconds = atof(arguments[6]), window = arguments[7];
    int *ports = target.ports, *pids = target.pids;
    if (sscanf(target.servers, "%*[^:]:%d,%*[^:]:%d,%*[^:]:%d", ports, ports + 1, ports + 2) != NODES) usage();
    if (sscanf(arguments[2], "%d,%d,%d", pids, pids + 1, pids + 2) != NODES) usage();
    if (pids[0] < 2 || pids[1] < 2 || pids[2] < 2 || size < sizeof(uint64_t) || size > POOL_BYTES) usage();
    for (size_t i = 0; i < POOL_BYTES; i++) pool[i] = rand();

    pid_t leader = create_topic(&target);
    const char *load = arguments[4];
    if (!strcmp(load, "produce")) throughput(false);
    else if (!strcmp(load, "idempotent")) throughput(true);
    else if (!strcmp(load, "round-trip")) round_trip();
    else if (!strcmp(load, "kill-leader")) kill_leader(leader);
    else usage();
}
