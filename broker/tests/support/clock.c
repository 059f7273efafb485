/* The wall clock of one process, set by the seconds in the file $CLOCK_FILE. Other clocks stay. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static long shift() {
    const char *path = getenv("CLOCK_FILE");
    char text[32] = {};
    int file = path ? open(path, O_RDONLY) : -1;
    if (file < 0) return 0;
    ssize_t bytes = read(file, text, sizeof text - 1);
    close(file);
    return bytes > 0 ? atol(text) : 0;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static typeof(clock_gettime) *_Atomic real;
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int outcome = real(clock, time);
    if (!outcome && clock == CLOCK_REALTIME) time->tv_sec += shift();
    return outcome;
}
