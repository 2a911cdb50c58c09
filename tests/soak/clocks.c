// Preloaded into an agent, this shifts its wall clock by the seconds in the file $SOAK_CLOCK, which may change at any time.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *ahead_s;
static typeof(clock_gettime) *libc_clock_gettime;

__attribute__((constructor)) static void load(void) {
    int file = open(getenv("SOAK_CLOCK") ?: "", O_RDONLY);
    if (file < 0) return;
    void *mapped = mmap(NULL, sizeof *ahead_s, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) ahead_s = mapped;
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    // Another library may ask before `load` has run.
    if (!libc_clock_gettime) libc_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    int result = libc_clock_gettime(clock, time);
    if (result == 0 && ahead_s && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) time->tv_sec += *ahead_s;
    return result;
}
