// The load generator of bench/amqp.sh: one measurement on a new queue, in one thread.
// Prints a JSON line, or exits with status 1 if a check fails.

#include <err.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "link.h"

enum { BODY_BYTES = 1024, POOL_BODIES = 4096, NODES = 3, CLIENTS_MAX = 64, POLL_MS = 10 };
// For reading a backlog back, which is not timed.
enum { DRAIN_PREFETCH = 2000, DRAIN_ACK_EVERY = 500 };
// Flags of a sent message.
enum { CONFIRMED = 1, RECEIVED = 2 };

struct body {
    size_t publisher, sequence;
    unsigned char filler[BODY_BYTES - 2 * sizeof(size_t)];
};

struct counts {
    size_t sent, confirmed, received;
};

struct publisher {
    struct link link;
    struct counts counts;
    // Indexed by sequence number, which is the delivery tag minus one.
    unsigned char *flags;
    size_t capacity, confirmed_below;
};

struct consumer {
    struct link link;
    uint64_t tag;
    size_t unacknowledged, ack_every;
    // The lowest sequence number that may still arrive from each publisher.
    size_t next[CLIENTS_MAX];
    struct body body;
    size_t body_bytes;
};

// Times are in seconds.
struct sample {
    double wall, client, servers[NODES];
    size_t messages;
};

static struct {
    size_t leader_port, port, pids[NODES], warmup, seconds, publishers, window, consumers, prefetch, ack_every;
} options;

static struct publisher publishers[CLIENTS_MAX];
static struct consumer consumers[CLIENTS_MAX];
static size_t consumer_count;
static struct counts total;
// Bodies repeat too rarely for the server to compress a batch.
static struct body pool[POOL_BODIES];
static amqp_bytes_t queue;

// The value of the argument NAME=NUMBER.
static size_t option(char **arguments, const char *name, size_t min, size_t max) {
    size_t length = strlen(name);
    for (; *arguments; arguments++) {
        if (strncmp(*arguments, name, length) != 0 || (*arguments)[length] != '=') continue;
        char *text = *arguments + length + 1, *end;
        size_t value = strtoul(text, &end, 10);
        if (end != text && !*end && value >= min && value <= max) return value;
    }
    errx(2, "%s must be a number from %zu to %zu", name, min, max);
}

static void read_options(char **arguments) {
    options.leader_port = option(arguments, "leader-port", 1, UINT16_MAX);
    options.port = option(arguments, "port", 1, UINT16_MAX);
    options.pids[0] = option(arguments, "pid1", 1, INT_MAX);
    options.pids[1] = option(arguments, "pid2", 1, INT_MAX);
    options.pids[2] = option(arguments, "pid3", 1, INT_MAX);
    options.warmup = option(arguments, "warmup", 1, 3600);
    options.seconds = option(arguments, "seconds", 1, 3600);
    options.publishers = option(arguments, "publishers", 1, CLIENTS_MAX);
    options.window = option(arguments, "window", 1, UINT16_MAX);
    options.consumers = option(arguments, "consumers", 0, CLIENTS_MAX);
    options.prefetch = option(arguments, "prefetch", 1, UINT16_MAX);
    options.ack_every = option(arguments, "ack", 1, options.prefetch);
}

static double read_clock(clockid_t clock) {
    struct timespec time;
    if (clock_gettime(clock, &time) != 0) err(1, "read clock");
    return time.tv_sec + time.tv_nsec / 1e9;
}

static double now(void) { return read_clock(CLOCK_MONOTONIC); }

// --- Publishers

static void open_publisher(struct publisher *publisher) {
    link_open(&publisher->link, options.port);
    amqp_confirm_select(publisher->link.state, CHANNEL);
    link_check(&publisher->link, "confirm.select");
}

static bool may_publish(struct counts counts) {
    if (counts.sent - counts.confirmed >= options.window) return false;
    // Enough to fill every window and prefetch buffer, but not to build a backlog.
    size_t ahead_max = options.window + options.consumers * options.prefetch / options.publishers;
    return options.consumers == 0 || counts.sent - counts.received < ahead_max;
}

static void fill_window(struct publisher *publisher) {
    while (may_publish(publisher->counts)) {
        if (publisher->counts.sent == publisher->capacity) {
            publisher->capacity = 2 * publisher->capacity + options.window;
            publisher->flags = resize(publisher->flags, publisher->capacity);
        }
        struct body *outgoing = &pool[publisher->counts.sent % POOL_BODIES];
        outgoing->publisher = publisher - publishers;
        outgoing->sequence = publisher->counts.sent++;
        publisher->flags[outgoing->sequence] = 0;
        total.sent++;
        link_publish(&publisher->link, queue, (amqp_bytes_t){sizeof *outgoing, outgoing});
    }
}

// False if the message was confirmed before.
static bool confirm(struct publisher *publisher, size_t sequence) {
    if (publisher->flags[sequence] & CONFIRMED) return false;
    publisher->flags[sequence] |= CONFIRMED;
    publisher->counts.confirmed++;
    total.confirmed++;
    return true;
}

static void on_publisher_frame(void *context, const amqp_frame_t *frame) {
    struct publisher *publisher = context;
    if (frame->frame_type != AMQP_FRAME_METHOD) return;
    if (frame->payload.method.id != AMQP_BASIC_ACK_METHOD) unexpected("publish", frame->payload.method);
    const amqp_basic_ack_t *ack = frame->payload.method.decoded;
    size_t tag = ack->delivery_tag;
    if (tag == 0 || tag > publisher->counts.sent) errx(1, "tag %zu was confirmed but not sent", tag);
    if (!confirm(publisher, tag - 1)) errx(1, "tag %zu was confirmed twice", tag);
    while (ack->multiple && publisher->confirmed_below < tag) confirm(publisher, publisher->confirmed_below++);
}

// --- Consumers

static amqp_bytes_t consumer_tag(void) { return amqp_cstring_bytes("load"); }

static void add_consumer(size_t prefetch, size_t ack_every) {
    struct consumer *consumer = &consumers[consumer_count++];
    consumer->ack_every = ack_every;
    link_open(&consumer->link, options.port);
    amqp_basic_qos(consumer->link.state, CHANNEL, 0, prefetch, false);
    link_check(&consumer->link, "basic.qos");
    // A synchronous call could leave deliveries in the library's buffer.
    link_method(&consumer->link, AMQP_BASIC_CONSUME_METHOD,
                &(amqp_basic_consume_t){.queue = queue, .consumer_tag = consumer_tag()});
}

static void acknowledge(struct consumer *consumer) {
    if (consumer->unacknowledged == 0) return;
    link_method(&consumer->link, AMQP_BASIC_ACK_METHOD,
                &(amqp_basic_ack_t){.delivery_tag = consumer->tag, .multiple = consumer->unacknowledged > 1});
    consumer->unacknowledged = 0;
}

static void on_message(struct consumer *consumer) {
    size_t from = consumer->body.publisher, sequence = consumer->body.sequence;
    if (from >= options.publishers || sequence >= publishers[from].counts.sent ||
        memcmp(consumer->body.filler, pool[sequence % POOL_BODIES].filler, sizeof pool->filler) != 0)
        errx(1, "a body is corrupt");
    struct publisher *publisher = &publishers[from];
    if (publisher->flags[sequence] & RECEIVED) errx(1, "message %zu of publisher %zu arrived twice", sequence, from);
    if (sequence < consumer->next[from]) errx(1, "message %zu of publisher %zu is out of order", sequence, from);
    consumer->next[from] = sequence + 1;
    publisher->flags[sequence] |= RECEIVED;
    publisher->counts.received++;
    total.received++;
    if (++consumer->unacknowledged == consumer->ack_every) acknowledge(consumer);
}

static void on_consumer_frame(void *context, const amqp_frame_t *frame) {
    struct consumer *consumer = context;
    if (frame->frame_type == AMQP_FRAME_METHOD) {
        amqp_method_t method = frame->payload.method;
        if (method.id == AMQP_BASIC_CONSUME_OK_METHOD) return;
        if (method.id != AMQP_BASIC_DELIVER_METHOD) unexpected("consume", method);
        consumer->tag = ((amqp_basic_deliver_t *)method.decoded)->delivery_tag;
        consumer->body_bytes = 0;
    } else if (frame->frame_type == AMQP_FRAME_HEADER) {
        if (frame->payload.properties.body_size != BODY_BYTES) errx(1, "a body has the wrong size");
    } else if (frame->frame_type == AMQP_FRAME_BODY) {
        amqp_bytes_t part = frame->payload.body_fragment;
        if (part.len > BODY_BYTES - consumer->body_bytes) errx(1, "a body is longer than its header says");
        memcpy((char *)&consumer->body + consumer->body_bytes, part.bytes, part.len);
        consumer->body_bytes += part.len;
        if (consumer->body_bytes == BODY_BYTES) on_message(consumer);
    }
}

static void close_consumer(struct consumer *consumer) {
    acknowledge(consumer);
    for (double deadline = now() + TIMEOUT_SECONDS; !link_flush(&consumer->link); poll(NULL, 0, POLL_MS))
        if (now() > deadline) errx(1, "the broker does not read acknowledgements");
    amqp_basic_cancel(consumer->link.state, CHANNEL, consumer_tag());
    link_check(&consumer->link, "basic.cancel");
    if (amqp_frames_enqueued(consumer->link.state)) errx(1, "more messages arrived than were sent");
    link_close(&consumer->link);
}

// --- The measurement

static struct pollfd flush_and_watch(struct link *link) {
    return (struct pollfd){.fd = amqp_get_sockfd(link->state), .events = link_flush(link) ? POLLIN : POLLIN | POLLOUT};
}

// One round of I/O on all connections. False if nothing happened for POLL_MS.
static bool turn(bool publishing) {
    struct pollfd sockets[2 * CLIENTS_MAX], *of_consumers = sockets + options.publishers;
    for (size_t i = 0; i < consumer_count; i++) of_consumers[i] = flush_and_watch(&consumers[i].link);
    for (size_t i = 0; i < options.publishers; i++) {
        if (publishing && link_flush(&publishers[i].link)) fill_window(&publishers[i]);
        sockets[i] = flush_and_watch(&publishers[i].link);
    }
    int ready = poll(sockets, options.publishers + consumer_count, POLL_MS);
    if (ready < 0) err(1, "poll");
    for (size_t i = 0; i < options.publishers; i++)
        if (sockets[i].revents & ~POLLOUT) link_read(&publishers[i].link, on_publisher_frame, &publishers[i]);
    for (size_t i = 0; i < consumer_count; i++)
        if (of_consumers[i].revents & ~POLLOUT) link_read(&consumers[i].link, on_consumer_frame, &consumers[i]);
    return ready > 0;
}

// Applies the load and samples the counters at its end.
static struct sample run_for(size_t seconds) {
    for (double end = now() + seconds; now() < end;) turn(true);
    struct sample sample = {
        .wall = now(),
        .client = read_clock(CLOCK_PROCESS_CPUTIME_ID),
        .messages = options.consumers ? total.received : total.confirmed,
    };
    for (int i = 0; i < NODES; i++) {
        clockid_t clock;
        if (clock_getcpuclockid(options.pids[i], &clock) != 0) errx(1, "node %d is not running", i + 1);
        sample.servers[i] = read_clock(clock);
    }
    return sample;
}

// Waits until every sent message is confirmed and received.
static void drain(void) {
    if (consumer_count == 0) add_consumer(DRAIN_PREFETCH, DRAIN_ACK_EVERY);
    for (double active = now(); total.confirmed < total.sent || total.received < total.sent;) {
        if (turn(false)) active = now();
        if (now() - active > TIMEOUT_SECONDS)
            errx(1, "stalled: %zu sent, %zu confirmed, %zu received", total.sent, total.confirmed, total.received);
    }
}

static amqp_table_entry_t text_argument(const char *name, const char *value) {
    return (amqp_table_entry_t){amqp_cstring_bytes(name), {AMQP_FIELD_KIND_UTF8, {.bytes = amqp_cstring_bytes(value)}}};
}

static void declare_queue(struct link *link) {
    amqp_table_entry_t arguments[] = {
        text_argument("x-queue-type", "quorum"),
        text_argument("x-queue-leader-locator", "client-local"),
        {amqp_cstring_bytes("x-quorum-initial-group-size"), {AMQP_FIELD_KIND_I32, {.i32 = NODES}}},
    };
    amqp_table_t table = {sizeof arguments / sizeof *arguments, arguments};
    amqp_queue_declare(link->state, CHANNEL, queue, false, /* durable */ true, false, false, table);
    link_check(link, "queue.declare");
}

// Closing the consumers has returned any message whose acknowledgement was lost.
static void delete_empty_queue(struct link *link) {
    amqp_queue_delete_ok_t *deleted = amqp_queue_delete(link->state, CHANNEL, queue, false, false);
    link_check(link, "queue.delete");
    if (deleted->message_count > 0) errx(1, "%u messages were left in the queue", deleted->message_count);
}

static void report(struct sample from, struct sample to) {
    size_t messages = to.messages - from.messages;
    if (messages == 0) errx(1, "no message completed in the measured interval");
    printf("{\"verified\":true,\"sent\":%zu,\"msgs_per_second\":%.1f,\"client_us\":%.3f,\"node_us\":[", total.sent,
           messages / (to.wall - from.wall), (to.client - from.client) * 1e6 / messages);
    for (int i = 0; i < NODES; i++) printf("%s%.3f", i ? "," : "", (to.servers[i] - from.servers[i]) * 1e6 / messages);
    puts("]}");
}

int main(int count, char **arguments) {
    (void)count;
    read_options(arguments);
    char name[32];
    snprintf(name, sizeof name, "load-%d", getpid());
    queue = amqp_cstring_bytes(name);
    for (size_t i = 0; i < sizeof pool; i++) ((unsigned char *)pool)[i] = rand();

    struct link leader;
    link_open(&leader, options.leader_port);
    declare_queue(&leader);
    for (size_t i = 0; i < options.consumers; i++) add_consumer(options.prefetch, options.ack_every);
    for (size_t i = 0; i < options.publishers; i++) open_publisher(&publishers[i]);

    struct sample from = run_for(options.warmup);
    struct sample to = run_for(options.seconds);

    drain();
    for (size_t i = 0; i < consumer_count; i++) close_consumer(&consumers[i]);
    for (size_t i = 0; i < options.publishers; i++) link_close(&publishers[i].link);
    delete_empty_queue(&leader);
    link_close(&leader);
    report(from, to);
}
