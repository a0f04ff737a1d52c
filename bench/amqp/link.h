// An AMQP connection with one channel, to a broker on loopback. Every error ends the program.
//
// librabbitmq makes a system call for each frame that it sends. Under load, a link therefore uses only the library's
// codec, and does its own buffered I/O.

#pragma once

#include <stdbool.h>
#include <stddef.h>

#if __has_include(<rabbitmq-c/amqp.h>)
#include <rabbitmq-c/amqp.h>
#include <rabbitmq-c/tcp_socket.h>
#else
#include <amqp.h>
#include <amqp_tcp_socket.h>
#endif

enum { CHANNEL = 1, TIMEOUT_SECONDS = 30 };

struct link {
    amqp_connection_state_t state;
    unsigned char *output;
    size_t written, length, capacity;
};

// realloc that does not fail.
void *resize(void *memory, size_t bytes);

void link_open(struct link *link, int port);
void link_close(struct link *link);
// Checks the reply to the library's last synchronous call.
void link_check(struct link *link, const char *action);

// These two only append to the output.
void link_method(struct link *link, amqp_method_number_t id, void *fields);
void link_publish(struct link *link, amqp_bytes_t queue, amqp_bytes_t body);

// Writes without blocking. True if no output is left.
bool link_flush(struct link *link);
// Reads once without blocking, and passes each complete frame to `handle`.
void link_read(struct link *link, void (*handle)(void *, const amqp_frame_t *), void *context);

// Reports an unexpected method, with the broker's reason if it has one.
_Noreturn void unexpected(const char *action, amqp_method_t method);
