/* Loaded into one member (LD_PRELOAD): disturbs its reads of value files while a file of one of these names exists in the
 * directory QUORATE_BAD_READS.
 *
 *   slow   each read takes 2 ms longer
 *   hang   reads do not return
 *   fail   one read fails with EIO, and deletes the file */

#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_value_file(int file) {
    char link[64], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/values/") != nullptr;
}

static const char *fault(char path[PATH_MAX], const char *name) {
    snprintf(path, PATH_MAX, "%s/%s", getenv("QUORATE_BAD_READS"), name);
    return path;
}

ssize_t pread64(int file, void *buffer, size_t count, off64_t offset) {
    char path[PATH_MAX];
    if (is_value_file(file)) {
        if (access(fault(path, "slow"), F_OK) == 0)
            usleep(2000);
        while (access(fault(path, "hang"), F_OK) == 0)
            usleep(10000);
        if (unlink(fault(path, "fail")) == 0) {
            errno = EIO;
            return -1;
        }
    }
    return syscall(SYS_pread64, file, buffer, count, offset);
}
