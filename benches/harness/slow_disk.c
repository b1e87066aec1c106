/* slow_disk FILE PROGRAM [ARGUMENT...]: runs a program, and delays each of its fsync and fdatasync calls.
 *
 * FILE holds the delay in nanoseconds as a native 64-bit number, and may be overwritten at any time. A seccomp filter
 * suspends the calls until a child process lets them continue. Unlike LD_PRELOAD, this also works for Go programs, which
 * do not call libc. The program keeps the process id, so it can be signalled and measured directly. Needs Linux 5.19. */

#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "deadline.h"

/* Further concurrent flushes wait in the kernel for a free slot. */
#define FLUSHES_MAX 256

static void delay_flushes(int listener, int delay_file) {
    struct { uint64_t id; int64_t due; } flushes[FLUSHES_MAX];
    int count = 0;
    for (;;) {
        int64_t deadline = NEVER, delay;
        for (int i = count - 1; i >= 0; i--) {
            if (flushes[i].due <= now()) {
                struct seccomp_notif_resp response = {.id = flushes[i].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
                ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
                flushes[i] = flushes[--count];
            } else if (flushes[i].due < deadline) {
                deadline = flushes[i].due;
            }
        }
        struct pollfd ready = {.fd = listener, .events = POLLIN};
        struct seccomp_notif call = {0};
        if (poll_until(&ready, count < FLUSHES_MAX, deadline) <= 0) continue;
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call)) continue;
        if (pread(delay_file, &delay, sizeof delay, 0) != sizeof delay) errx(1, "cannot read the delay");
        flushes[count].id = call.id;
        flushes[count++].due = now() + delay;
    }
}

int main(int argc, char **argv) {
    if (argc < 3) errx(2, "usage: slow_disk FILE PROGRAM [ARGUMENT...]");
    int delay_file = open(argv[1], O_RDONLY | O_CLOEXEC);
    if (delay_file < 0) err(1, "%s", argv[1]);

    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    /* Without the second flag, each of Go's preemption signals would restart the delay. */
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) err(1, "cannot install the seccomp filter");

    pid_t program = getpid(), child = fork();
    if (child < 0) err(1, "fork");
    if (child > 0) {
        execvp(argv[2], argv + 2);
        err(1, "%s", argv[2]);
    }
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    prctl(PR_SET_TIMERSLACK, 1);
    if (getppid() == program) delay_flushes(listener, delay_file);
}
