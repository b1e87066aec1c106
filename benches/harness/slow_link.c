/* slow_link NANOSECONDS LISTEN_PORT TARGET_PORT: a TCP proxy on loopback that delays each direction.
 *
 * Each byte on standard input resets all connections. The proxy exits at the end of its input. */

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "deadline.h"

/* Further connections wait in the listener's backlog. */
#define SOCKETS_MAX 512
/* A socket is not read while this much of its data is queued. */
#define QUEUED_BYTES_MAX (16 << 20)

/* Data in transit. An empty chunk marks the end of the stream. */
struct chunk {
    struct chunk *next;
    int64_t due;
    size_t size, sent;
    char data[];
};

/* A socket and the data that was read from it. The other side of sides[i] is sides[i ^ 1]. */
static struct side {
    int socket;
    bool ended;
    size_t queued_bytes;
    struct chunk *first, *last;
} sides[SOCKETS_MAX];
static int count;

static struct sockaddr_in loopback(const char *port) {
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(atoi(port)), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

static void pop(struct side *side) {
    struct chunk *chunk = side->first;
    side->first = chunk->next;
    side->queued_bytes -= chunk->size;
    free(chunk);
}

/* Closes the pair of sides that begins at `first`, and moves the last pair into its place. */
static void disconnect(int first, bool reset) {
    for (int i = first + 1; i >= first; i--) {
        setsockopt(sides[i].socket, SOL_SOCKET, SO_LINGER, &(struct linger){reset, 0}, sizeof(struct linger));
        close(sides[i].socket);
        while (sides[i].first) pop(&sides[i]);
        sides[i] = sides[--count];
    }
}

static void accept_connection(int listener, struct sockaddr_in target) {
    int pair[] = {accept(listener, nullptr, nullptr), socket(AF_INET, SOCK_STREAM, 0)};
    for (int i = 0; i < 2; i++) {
        setsockopt(pair[i], IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
        sides[count++] = (struct side){.socket = pair[i]};
    }
    if (pair[0] < 0 || connect(pair[1], (struct sockaddr *)&target, sizeof target)) disconnect(count - 2, true);
}

static void receive(struct side *side, int64_t due) {
    static char buffer[1 << 16];
    ssize_t size = recv(side->socket, buffer, sizeof buffer, MSG_DONTWAIT);
    if (size < 0 && errno == EAGAIN) return;
    if (size < 0) size = 0;
    struct chunk *chunk = malloc(sizeof *chunk + size);
    if (!chunk) err(1, "malloc");
    *chunk = (struct chunk){.due = due, .size = size};
    memcpy(chunk->data, buffer, size);
    if (side->first) side->last->next = chunk;
    else side->first = chunk;
    side->last = chunk;
    side->queued_bytes += size;
    side->ended = size == 0;
}

/* Forwards the data of sides[i] that is due. Returns false if the connection has ended. */
static bool forward(int i) {
    for (struct chunk *chunk; (chunk = sides[i].first) && chunk->due <= now();) {
        if (chunk->size == 0) return false;
        ssize_t sent = send(sides[i ^ 1].socket, chunk->data + chunk->sent, chunk->size - chunk->sent,
                            MSG_DONTWAIT | MSG_NOSIGNAL);
        if (sent < 0) {
            /* If the receiver's buffer is full, retry in a millisecond. */
            chunk->due = now() + SECOND / 1000;
            return errno == EAGAIN;
        }
        chunk->sent += sent;
        if (chunk->sent == chunk->size) pop(&sides[i]);
    }
    return true;
}

int main(int argc, char **argv) {
    if (argc != 4) errx(2, "usage: slow_link NANOSECONDS LISTEN_PORT TARGET_PORT");
    int64_t delay = atoll(argv[1]);
    struct sockaddr_in address = loopback(argv[2]);
    int listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, SOMAXCONN))
        err(1, "cannot listen on port %s", argv[2]);
    prctl(PR_SET_TIMERSLACK, 1);

    for (;;) {
        struct pollfd files[SOCKETS_MAX + 2], *input = &files[count], *incoming = &files[count + 1];
        int64_t deadline = NEVER;
        for (int i = 0; i < count; i++) {
            bool paused = sides[i].ended || sides[i].queued_bytes >= QUEUED_BYTES_MAX;
            files[i] = (struct pollfd){paused ? -1 : sides[i].socket, POLLIN, 0};
            if (sides[i].first && sides[i].first->due < deadline) deadline = sides[i].first->due;
        }
        *input = (struct pollfd){STDIN_FILENO, POLLIN, 0};
        *incoming = (struct pollfd){count < SOCKETS_MAX ? listener : -1, POLLIN, 0};
        poll_until(files, count + 2, deadline);

        for (int i = 0; i < count; i++)
            if (files[i].revents) receive(&sides[i], now() + delay);
        for (int i = count - 2; i >= 0; i -= 2)
            if (!forward(i) || !forward(i + 1)) disconnect(i, false);
        if (incoming->revents) accept_connection(listener, loopback(argv[3]));
        if (input->revents) {
            if (read(STDIN_FILENO, &(char){0}, 1) <= 0) return 0;
            while (count) disconnect(0, true);
        }
    }
}
