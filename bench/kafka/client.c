#include "client.h"

#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static double read_clock(clockid_t clock) {
    struct timespec time;
    if (clock_gettime(clock, &time)) err(1, "clock_gettime");
    return time.tv_sec + time.tv_nsec / 1e9;
}

double now(void) { return read_clock(CLOCK_MONOTONIC); }

double server_cpu(const struct target *target) {
    double seconds = 0;
    for (int i = 0; i < NODES; i++) {
        clockid_t clock;
        if (clock_getcpuclockid(target->pids[i], &clock)) errx(1, "node %d is not running", i + 1);
        seconds += read_clock(clock);
    }
    return seconds;
}

static void delivered(rd_kafka_t *handle, const rd_kafka_message_t *message, void *opaque) {
    (void)handle;
    struct client *producer = opaque;
    if (message->err) errx(1, "a record was refused: %s", rd_kafka_err2str(message->err));
    double time = now(), pause = time - producer->confirmed_at;
    if (producer->confirmed++ && pause > producer->longest_pause) producer->longest_pause = pause;
    producer->confirmed_at = time;
}

static void configure(rd_kafka_conf_t *conf, const char *const *settings) {
    char problem[512];
    for (; *settings; settings += 2)
        if (rd_kafka_conf_set(conf, settings[0], settings[1], problem, sizeof problem)) errx(1, "%s", problem);
}

static struct client *open_client(rd_kafka_type_t type, const struct target *target, const char *const *settings) {
    char problem[512];
    struct client *client = calloc(1, sizeof *client);
    if (!client) err(1, "calloc");
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    configure(conf, (const char *[]){"bootstrap.servers", target->servers, "log_level", "0", NULL});
    configure(conf, settings);
    if (type == RD_KAFKA_PRODUCER) {
        configure(conf, (const char *[]){"acks", "all", NULL});
        rd_kafka_conf_set_opaque(conf, client);
        rd_kafka_conf_set_dr_msg_cb(conf, delivered);
    }
    client->handle = rd_kafka_new(type, conf, problem, sizeof problem);
    if (!client->handle) errx(1, "%s", problem);
    client->topic = rd_kafka_topic_new(client->handle, target->topic, NULL);
    if (!client->topic) errx(1, "%s", rd_kafka_err2str(rd_kafka_last_error()));
    return client;
}

struct client *open_producer(const struct target *target, const char *const *settings) {
    return open_client(RD_KAFKA_PRODUCER, target, settings);
}

struct client *open_consumer(const struct target *target, const char *const *settings) {
    struct client *consumer = open_client(RD_KAFKA_CONSUMER, target, settings);
    if (rd_kafka_consume_start(consumer->topic, 0, 0)) errx(1, "the consumer did not start");
    return consumer;
}

void send_record(struct client *producer, uint64_t number, char *body, size_t size) {
    memcpy(body, &number, sizeof number);
    while (rd_kafka_produce(producer->topic, 0, RD_KAFKA_MSG_F_COPY, body, size, NULL, 0, NULL)) {
        rd_kafka_resp_err_t error = rd_kafka_last_error();
        if (error != RD_KAFKA_RESP_ERR__QUEUE_FULL) errx(1, "%s", rd_kafka_err2str(error));
        if (!rd_kafka_poll(producer->handle, 100) && now() > producer->confirmed_at + TIMEOUT_MS / 1000)
            errx(1, "the confirmations have stopped");
    }
}

void await_confirmations(struct client *producer) {
    if (rd_kafka_flush(producer->handle, TIMEOUT_MS)) errx(1, "some records were not confirmed");
}

void expect_record(struct client *consumer, uint64_t number, size_t size) {
    rd_kafka_message_t *message = rd_kafka_consume(consumer->topic, 0, TIMEOUT_MS);
    if (!message || message->err || message->len != size || memcmp(message->payload, &number, sizeof number))
        errx(1, "record %ju is missing, repeated or damaged", (uintmax_t)number);
    rd_kafka_message_destroy(message);
}

// The port of the partition's leader, or 0 unless all replicas are in sync.
static int leader_port(const struct rd_kafka_metadata *metadata) {
    if (metadata->topic_cnt != 1 || metadata->topics->partition_cnt != 1) return 0;
    const struct rd_kafka_metadata_partition *partition = metadata->topics->partitions;
    if (partition->isr_cnt != NODES) return 0;
    for (int i = 0; i < metadata->broker_cnt; i++)
        if (metadata->brokers[i].id == partition->leader) return metadata->brokers[i].port;
    return 0;
}

// Asks the node at `port`, until it names a leader.
static int await_leader_port(const struct target *target, int port) {
    char server[32];
    snprintf(server, sizeof server, "127.0.0.1:%d", port);
    struct client *client = open_producer(target, (const char *[]){"bootstrap.servers", server, NULL});
    int leader = 0;
    for (double until = now() + TIMEOUT_MS / 1000; !leader; usleep(20000)) {
        if (now() > until) errx(1, "%s has no leader with %d replicas in sync", target->topic, NODES);
        const struct rd_kafka_metadata *metadata;
        if (rd_kafka_metadata(client->handle, 0, client->topic, &metadata, 1000)) continue;
        leader = leader_port(metadata);
        rd_kafka_metadata_destroy(metadata);
    }
    rd_kafka_topic_destroy(client->topic);
    rd_kafka_destroy(client->handle);
    free(client);
    return leader;
}

pid_t create_topic(const struct target *target) {
    // A producer fails its records if it meets a node that has not yet heard of the topic.
    int leader = 0;
    for (int i = 0; i < NODES; i++) leader = await_leader_port(target, target->ports[i]);
    for (int i = 0; i < NODES; i++)
        if (target->ports[i] == leader) return target->pids[i];
    errx(1, "the leader's port %d is not one of %s", leader, target->servers);
}
