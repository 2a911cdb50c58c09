// Preloaded into a program, this makes it go by the clock that clock.py keeps in the file $SLOW_CLOCK.
// It covers the calls with which Rust and tokio read the time and wait for it.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { MILLISECOND = 1000000, SECOND = 1000000000 };
// These are PR_FUTEX_HASH and PR_FUTEX_HASH_SET_SLOTS, which older headers lack.
enum { FUTEX_TABLE = 78, SET_SLOTS = 1 };

// From the real monotonic nanosecond `real` on, at which it shows `shown`, the clock is `percent` / 100 times slower.
struct stretch {
    int64_t real, shown, percent;
};

// Stretches are only appended, so readers need no lock.
static const struct {
    _Atomic int64_t count;
    int64_t wall_offset;
    struct stretch stretches[];
} *table;

static typeof(clock_gettime) *libc_clock_gettime;
static typeof(clock_nanosleep) *libc_clock_nanosleep;
static typeof(syscall) *libc_syscall;

__attribute__((constructor)) static void load(void) {
    libc_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    libc_clock_nanosleep = dlsym(RTLD_NEXT, "clock_nanosleep");
    libc_syscall = dlsym(RTLD_NEXT, "syscall");
    int file = open(getenv("SLOW_CLOCK") ?: "", O_RDONLY);
    table = mmap(NULL, lseek(file, 0, SEEK_END), PROT_READ, MAP_SHARED, file, 0);
    if (table == MAP_FAILED) {
        fputs("cannot read the file that $SLOW_CLOCK names\n", stderr);
        _exit(127);
    }
    close(file);
    // Since Linux 6.17 a process has a table of futexes that fits its processors, and not thousands of threads.
    prctl(FUTEX_TABLE, SET_SLOTS, 4096, 0, 0);
}

static int64_t to_nanoseconds(struct timespec time) {
    // A wait for ever must not overflow.
    if (time.tv_sec > INT32_MAX) time.tv_sec = INT32_MAX;
    return time.tv_sec * SECOND + time.tv_nsec;
}

static struct timespec to_timespec(int64_t time) {
    return (struct timespec){.tv_sec = time / SECOND, .tv_nsec = time % SECOND};
}

static int64_t real_now(void) {
    struct timespec time;
    libc_clock_gettime(CLOCK_MONOTONIC, &time);
    return to_nanoseconds(time);
}

static const struct stretch *stretch_at(int64_t real) {
    int64_t index = table->count - 1;
    while (index > 0 && table->stretches[index].real > real) index--;
    return &table->stretches[index];
}

static int64_t shown_now(void) {
    static _Atomic int64_t latest;
    int64_t real = real_now();
    const struct stretch *stretch = stretch_at(real);
    int64_t shown = stretch->shown + (real - stretch->real) * 100 / stretch->percent;

    // A stretch that was appended late must not turn the clock back.
    int64_t before = latest;
    while (before < shown) {
        if (atomic_compare_exchange_weak(&latest, &before, shown)) return shown;
    }
    return before;
}

// Returns how long to wait for `deadline`, in real time. It is a second at most, since the pace may change.
static int64_t next_wait(int64_t deadline) {
    int64_t left = deadline - shown_now();
    if (left <= 0) return 0;
    if (left >= SECOND) return SECOND;
    int64_t real = left * stretch_at(real_now())->percent / 100;
    return real < SECOND ? real : SECOND;
}

static int is_slowed(clockid_t clock) { return clock == CLOCK_MONOTONIC || clock == CLOCK_REALTIME; }

static int64_t offset_of(clockid_t clock) { return clock == CLOCK_REALTIME ? table->wall_offset : 0; }

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!is_slowed(clock)) return libc_clock_gettime(clock, time);
    *time = to_timespec(shown_now() + offset_of(clock));
    return 0;
}

// A signal does not end the sleep. Rust would only begin it again.
int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    if (!is_slowed(clock)) return libc_clock_nanosleep(clock, flags, time, left);
    int64_t origin = flags & TIMER_ABSTIME ? -offset_of(clock) : shown_now();
    int64_t deadline = origin + to_nanoseconds(*time);
    while (shown_now() < deadline) {
        struct timespec wait = to_timespec(next_wait(deadline));
        libc_clock_nanosleep(CLOCK_MONOTONIC, 0, &wait, NULL);
    }
    return 0;
}

int nanosleep(const struct timespec *time, struct timespec *left) {
    return clock_nanosleep(CLOCK_MONOTONIC, 0, time, left);
}

int epoll_wait(int epoll, struct epoll_event *events, int capacity, int milliseconds) {
    if (milliseconds <= 0) return epoll_pwait(epoll, events, capacity, milliseconds, NULL);
    int64_t deadline = shown_now() + (int64_t)milliseconds * MILLISECOND;
    for (;;) {
        int wait = (next_wait(deadline) + MILLISECOND - 1) / MILLISECOND;
        int ready = epoll_pwait(epoll, events, capacity, wait, NULL);
        if (ready != 0 || shown_now() >= deadline) return ready;
    }
}

// Condition variables and parked threads wait on a futex, with a monotonic deadline.
long syscall(long number, ...) {
    va_list arguments;
    va_start(arguments, number);
    long word = va_arg(arguments, long);
    long operation = va_arg(arguments, long);
    long expected = va_arg(arguments, long);
    const struct timespec *time = va_arg(arguments, const struct timespec *);
    long other_word = va_arg(arguments, long);
    long mask = va_arg(arguments, long);
    va_end(arguments);

    if (number != SYS_futex || (int)operation != FUTEX_WAIT_BITSET_PRIVATE || time == NULL) {
        return libc_syscall(number, word, operation, expected, time, other_word, mask);
    }
    int64_t deadline = to_nanoseconds(*time);
    for (;;) {
        struct timespec end = to_timespec(real_now() + next_wait(deadline));
        long result = libc_syscall(number, word, operation, expected, &end, other_word, mask);
        if (result != -1 || errno != ETIMEDOUT || shown_now() >= deadline) return result;
    }
}
