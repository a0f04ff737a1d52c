// Produces to a new topic with librdkafka, fetches it back, and prints one JSON line. See ../README.md.
#include <librdkafka/rdkafka.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

static uint64_t confirmed;
static double confirmed_at, longest_pause;

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void fail(const char *problem) {
    fprintf(stderr, "%s\n", problem);
    exit(1);
}

static void delivered(rd_kafka_t *client, const rd_kafka_message_t *message, void *unused) {
    (void)client, (void)unused;
    if (message->err) fail(rd_kafka_err2str(message->err));
    double time = now();
    if (confirmed++ && time - confirmed_at > longest_pause) longest_pause = time - confirmed_at;
    confirmed_at = time;
}

// `settings` has names and values in turn, and ends with NULL.
static rd_kafka_t *connect_as(rd_kafka_type_t type, const char *const *settings) {
    char problem[512];
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    for (; *settings; settings += 2)
        if (rd_kafka_conf_set(conf, settings[0], settings[1], problem, sizeof problem)) fail(problem);
    if (type == RD_KAFKA_PRODUCER) rd_kafka_conf_set_dr_msg_cb(conf, delivered);
    rd_kafka_t *client = rd_kafka_new(type, conf, problem, sizeof problem);
    if (!client) fail(problem);
    return client;
}

// Returns the rate. Each record starts with its number.
static double produce(const char *servers, const char *name, size_t size, double seconds, const char *window,
                      const char *idempotent) {
    const char *settings[] = {"bootstrap.servers", servers, "enable.idempotence", idempotent, "linger.ms", "1",
                              "queue.buffering.max.messages", window, "log_level", "0", NULL};
    rd_kafka_t *client = connect_as(RD_KAFKA_PRODUCER, settings);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(client, name, NULL);
    // Bodies repeat too rarely for the server to compress a batch.
    size_t bodies = (4 << 20) / size + 1;
    char *pool = malloc(bodies * size);
    for (size_t i = 0; i < bodies * size; i++) pool[i] = rand();
    double began = 0;
    for (uint64_t sent = 0; !began || sent % 64 || now() < began + seconds;) {
        char *body = pool + sent % bodies * size;
        memcpy(body, &sent, sizeof sent);
        if (!rd_kafka_produce(topic, 0, RD_KAFKA_MSG_F_COPY, body, size, NULL, 0, NULL)) sent++;
        else if (rd_kafka_last_error() == RD_KAFKA_RESP_ERR__QUEUE_FULL) rd_kafka_poll(client, 100);
        else fail(rd_kafka_err2str(rd_kafka_last_error()));
        // The first record creates the topic and the connections, which is not measured.
        if (!began) {
            if (rd_kafka_flush(client, 30000)) fail("the first record was not confirmed");
            began = now();
        }
    }
    if (rd_kafka_flush(client, 30000)) fail("some records were not confirmed");
    return confirmed / (confirmed_at - began);
}

// Returns the rate. Every confirmed record has to arrive once, in order.
static double fetch(const char *servers, const char *name, size_t size) {
    // By default the client rests for a second whenever its queue is full.
    const char *settings[] = {"bootstrap.servers", servers, "queued.min.messages", "10000000",
                              "queued.max.messages.kbytes", "1000000", "log_level", "0", NULL};
    rd_kafka_topic_t *topic = rd_kafka_topic_new(connect_as(RD_KAFKA_CONSUMER, settings), name, NULL);
    if (rd_kafka_consume_start(topic, 0, 0)) fail("the consumer did not start");
    double began = 0;
    for (uint64_t next = 0; next < confirmed; next++) {
        rd_kafka_message_t *message = rd_kafka_consume(topic, 0, 30000);
        if (!message || message->err || message->len != size || memcmp(message->payload, &next, sizeof next))
            fail("a record is missing, repeated or damaged");
        rd_kafka_message_destroy(message);
        if (!began) began = now();
    }
    return confirmed / (now() - began);
}

int main(int count, char **arguments) {
    if (count != 7 || atoi(arguments[3]) < 8) fail("usage: load SERVERS TOPIC BYTES SECONDS WINDOW true|false");
    const char *servers = arguments[1], *topic = arguments[2];
    size_t size = atoi(arguments[3]);
    double produced = produce(servers, topic, size, atof(arguments[4]), arguments[5], arguments[6]);
    double fetched = fetch(servers, topic, size);
    printf("{\"produce\": %.0f, \"fetch\": %.0f, \"pause_ms\": %.0f, \"librdkafka\": \"%s\"}\n", produced, fetched,
           longest_pause * 1000, rd_kafka_version_str());
}
