// Clients of a cluster of three local processes. Any error ends the program.
#pragma once
#include <librdkafka/rdkafka.h>
#include <stdint.h>
#include <sys/types.h>

enum { NODES = 3, TIMEOUT_MS = 60000 };

// The one partition that a load uses, and the cluster that has it.
struct target {
    const char *servers, *topic;
    int ports[NODES];
    pid_t pids[NODES];
};

struct client {
    rd_kafka_t *handle;
    rd_kafka_topic_t *topic;
    // Of a producer. Times are in seconds.
    uint64_t confirmed;
    double confirmed_at, longest_pause;
};

double now(void);

// The CPU seconds that the three servers have used.
double server_cpu(const struct target *target);

// Waits until every node reports the partition with three replicas in sync. Returns the leader's process.
pid_t create_topic(const struct target *target);

// `settings` has names and values in turn, and ends with NULL.
struct client *open_producer(const struct target *target, const char *const *settings);
struct client *open_consumer(const struct target *target, const char *const *settings);

// Writes `number` to the start of `body`, and queues a copy. Waits while the window is full.
void send_record(struct client *producer, uint64_t number, char *body, size_t size);

void await_confirmations(struct client *producer);

// Waits for the next record, which must have this number and size.
void expect_record(struct client *consumer, uint64_t number, size_t size);
