// A library for LD_PRELOAD that makes a process behave as on a busy host: some syncs of files are slow, the thread
// that writes the log lags, and a thread that wakes another is preempted by it. See `run` beside this file.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <linux/futex.h>
#include <pthread.h>
#include <spawn.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

// Lines that follow each other within this time are delayed once, so that the log does not fall ever further behind.
constexpr long BURST_MS = 20;
// A thread pauses for at most a tenth of its time, so that tests under load still end.
constexpr long TIME_PER_PREEMPTION = 10;
// This many pauses may come in a row before that limit applies.
constexpr long PREEMPTIONS_IN_ADVANCE = 10;

// The C library's function of this name. It is looked up at first use, because other libraries start before this one.
#define ORIGINAL(name) ({ static typeof(name) *_Atomic found; found ? found : (found = dlsym(RTLD_NEXT, #name)); })

static unsigned stall_ms, stall_percent, preempt_ms, preempt_percent;

static unsigned setting(const char *name, unsigned fallback) {
    const char *value = getenv(name);
    return value ? (unsigned)atoi(value) : fallback;
}

[[gnu::constructor]] static void read_settings() {
    stall_ms = setting("STALL_MS", 400);
    stall_percent = setting("STALL_PERCENT", 5);
    preempt_ms = setting("PREEMPT_MS", 5);
    preempt_percent = setting("PREEMPT_PERCENT", 30);
}

static long now_ms() {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void pause_for(unsigned ms) {
    struct timespec left = {ms / 1000, ms % 1000 * 1000000L};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {}
}

static unsigned random_below(unsigned bound) {
    unsigned dice;
    return getrandom(&dice, sizeof dice, 0) == sizeof dice ? dice % bound : 0;
}

static int sync_slowly(long call, int file) {
    if (random_below(100) < stall_percent) {
        pause_for(random_below(stall_ms + 1));
    }
    return (int)syscall(call, file);
}

// Follows a call that may have woken another thread or process, and returns that call's result.
static long preempt_after(long result) {
    static thread_local long paid_off_at;
    int error = errno;
    long now = now_ms(), cost = preempt_ms * TIME_PER_PREEMPTION;
    if (paid_off_at < now + cost * PREEMPTIONS_IN_ADVANCE && random_below(100) < preempt_percent) {
        paid_off_at = (paid_off_at > now ? paid_off_at : now) + cost;
        pause_for(preempt_ms);
    }
    errno = error;
    return result;
}

int fsync(int file) { return sync_slowly(SYS_fsync, file); }

int fdatasync(int file) { return sync_slowly(SYS_fdatasync, file); }

ssize_t write(int file, const void *bytes, size_t count) {
    static thread_local char thread[16];
    static thread_local long stalled_at;
    if (!thread[0]) {
        prctl(PR_GET_NAME, thread);
    }
    // src/logging/queue.rs gives its thread this name.
    if (strcmp(thread, "log") == 0 && now_ms() - stalled_at > BURST_MS) {
        pause_for(stall_ms);
        stalled_at = now_ms();
    }
    return preempt_after(syscall(SYS_write, file, bytes, count));
}

ssize_t writev(int file, const struct iovec *parts, int count) {
    return preempt_after(ORIGINAL(writev)(file, parts, count));
}

ssize_t send(int socket, const void *bytes, size_t count, int flags) {
    return preempt_after(ORIGINAL(send)(socket, bytes, count, flags));
}

// Until its exec, a new process keeps the ports and file locks that other threads close. This prolongs that time.
int posix_spawnp(pid_t *pid, const char *program, const posix_spawn_file_actions_t *actions,
                 const posix_spawnattr_t *attributes, char *const words[], char *const environment[]) {
    pid_t holder = fork();
    if (holder == 0) {
        pause_for(preempt_ms);
        _exit(0);
    }
    while (holder > 0 && waitpid(holder, nullptr, 0) < 0 && errno == EINTR) {}
    return ORIGINAL(posix_spawnp)(pid, program, actions, attributes, words, environment);
}

// Java wakes threads with this.
int pthread_cond_signal(pthread_cond_t *condition) {
    return (int)preempt_after(ORIGINAL(pthread_cond_signal)(condition));
}

// Rust wakes threads with this. Like the C library, it passes on six arguments, however many the caller gave.
long syscall(long call, ...) {
    long words[6];
    va_list given;
    va_start(given);
    for (int n = 0; n < 6; n++) {
        words[n] = va_arg(given, long);
    }
    va_end(given);
    long result = ORIGINAL(syscall)(call, words[0], words[1], words[2], words[3], words[4], words[5]);
    return call == SYS_futex && ((int)words[1] & FUTEX_CMD_MASK) == FUTEX_WAKE ? preempt_after(result) : result;
}
