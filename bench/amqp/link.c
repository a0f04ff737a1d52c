#include "link.h"

#include <err.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>

enum { FRAME_HEADER_BYTES = 7, FIELDS_BYTES_MAX = 512 };

static int checked(int status, const char *action) {
    if (status < 0) errx(1, "%s: %s", action, amqp_error_string2(status));
    return status;
}

static void check_reply(amqp_rpc_reply_t reply, const char *action) {
    if (reply.reply_type == AMQP_RESPONSE_SERVER_EXCEPTION) unexpected(action, reply.reply);
    if (reply.reply_type != AMQP_RESPONSE_NORMAL) errx(1, "%s: %s", action, amqp_error_string2(reply.library_error));
}

void unexpected(const char *action, amqp_method_t method) {
    amqp_bytes_t text = amqp_cstring_bytes("");
    if (method.id == AMQP_CHANNEL_CLOSE_METHOD) text = ((amqp_channel_close_t *)method.decoded)->reply_text;
    if (method.id == AMQP_CONNECTION_CLOSE_METHOD) text = ((amqp_connection_close_t *)method.decoded)->reply_text;
    errx(1, "%s: unexpected %s %.*s", action, amqp_method_name(method.id), (int)text.len, (char *)text.bytes);
}

void *resize(void *memory, size_t bytes) {
    memory = realloc(memory, bytes);
    if (!memory) err(1, "allocate");
    return memory;
}

void link_check(struct link *link, const char *action) { check_reply(amqp_get_rpc_reply(link->state), action); }

void link_open(struct link *link, int port) {
    *link = (struct link){.state = amqp_new_connection()};
    amqp_socket_t *tcp = link->state ? amqp_tcp_socket_new(link->state) : NULL;
    if (!tcp) err(1, "allocate");
    checked(amqp_set_rpc_timeout(link->state, &(struct timeval){.tv_sec = TIMEOUT_SECONDS}), "set timeout");
    checked(amqp_socket_open(tcp, "127.0.0.1", port), "connect");
    check_reply(amqp_login(link->state, "/", 0, AMQP_DEFAULT_FRAME_SIZE, 0, AMQP_SASL_METHOD_PLAIN, "guest", "guest"),
                "log in");
    amqp_channel_open(link->state, CHANNEL);
    link_check(link, "channel.open");
}

void link_close(struct link *link) {
    check_reply(amqp_channel_close(link->state, CHANNEL, AMQP_REPLY_SUCCESS), "channel.close");
    check_reply(amqp_connection_close(link->state, AMQP_REPLY_SUCCESS), "connection.close");
    amqp_destroy_connection(link->state);
    free(link->output);
}

// Writes a big-endian number and returns its end.
static unsigned char *put(unsigned char *at, uint64_t value, int bytes) {
    while (bytes--) *at++ = value >> (8 * bytes);
    return at;
}

static void append_frame(struct link *link, int type, const void *payload, size_t bytes) {
    size_t end = link->length + FRAME_HEADER_BYTES + bytes + 1;
    if (end > link->capacity) {
        link->capacity = 2 * end;
        link->output = resize(link->output, link->capacity);
    }
    unsigned char *at = put(link->output + link->length, type, 1);
    at = put(at, CHANNEL, 2);
    at = put(at, bytes, 4);
    memcpy(at, payload, bytes);
    at[bytes] = AMQP_FRAME_END;
    link->length = end;
}

void link_method(struct link *link, amqp_method_number_t id, void *fields) {
    unsigned char payload[4 + FIELDS_BYTES_MAX], *at = put(payload, id, 4);
    at += checked(amqp_encode_method(id, fields, (amqp_bytes_t){FIELDS_BYTES_MAX, at}), "encode");
    append_frame(link, AMQP_FRAME_METHOD, payload, at - payload);
}

void link_publish(struct link *link, amqp_bytes_t queue, amqp_bytes_t body) {
    link_method(link, AMQP_BASIC_PUBLISH_METHOD, &(amqp_basic_publish_t){.routing_key = queue});
    unsigned char header[FIELDS_BYTES_MAX], *at = put(header, AMQP_BASIC_CLASS, 2);
    at = put(at, 0, 2);  // weight
    at = put(at, body.len, 8);
    at = put(at, AMQP_BASIC_DELIVERY_MODE_FLAG, 2);
    at = put(at, AMQP_DELIVERY_PERSISTENT, 1);
    append_frame(link, AMQP_FRAME_HEADER, header, at - header);
    append_frame(link, AMQP_FRAME_BODY, body.bytes, body.len);
}

bool link_flush(struct link *link) {
    if (link->length == 0) return true;
    ssize_t bytes = send(amqp_get_sockfd(link->state), link->output + link->written, link->length - link->written,
                         MSG_DONTWAIT | MSG_NOSIGNAL);
    if (bytes < 0 && errno != EAGAIN) err(1, "send");
    if (bytes > 0) link->written += bytes;
    if (link->written < link->length) return false;
    link->written = link->length = 0;
    return true;
}

void link_read(struct link *link, void (*handle)(void *, const amqp_frame_t *), void *context) {
    static unsigned char input[256 << 10];
    ssize_t bytes = recv(amqp_get_sockfd(link->state), input, sizeof input, MSG_DONTWAIT);
    if (bytes < 0 && errno != EAGAIN) err(1, "receive");
    if (bytes == 0) errx(1, "the broker closed the connection");
    for (ssize_t at = 0; at < bytes;) {
        amqp_frame_t frame;
        at += checked(amqp_handle_input(link->state, (amqp_bytes_t){bytes - at, input + at}, &frame), "decode");
        if (frame.frame_type == 0) continue;  // incomplete
        handle(context, &frame);
        amqp_maybe_release_buffers_on_channel(link->state, frame.channel);
    }
}
