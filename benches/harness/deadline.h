/* Deadlines in nanoseconds on the monotonic clock. */

#include <poll.h>
#include <stdint.h>
#include <time.h>

#define SECOND 1000000000LL
#define NEVER INT64_MAX

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

static int poll_until(struct pollfd *files, int count, int64_t deadline) {
    int64_t left = deadline - now();
    if (left < 0) left = 0;
    struct timespec timeout = {left / SECOND, left % SECOND};
    return ppoll(files, count, deadline == NEVER ? nullptr : &timeout, nullptr);
}
