/* A preloaded library that adds one offset to the wall clock and the monotonic clock of all processes of a test.
 *
 * The offset is a number of seconds in the shared file $AGING_CLOCK_FILE, so it changes for all of them at once.
 * libfaketime cannot do this: with a faked monotonic clock, it breaks Python's sleeps and timed locks.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* Declares `real`, the C library's function of this name. */
#define DECLARE_REAL(name)         \
    static __typeof__(name) *real; \
    if (!real) real = find_real(#name)

static void *find_real(const char *name) {
    /* x86-64 still has an older, incompatible version of the condition variables. */
    void *found = dlvsym(RTLD_NEXT, name, "GLIBC_2.3.2");
    return found ? found : dlsym(RTLD_NEXT, name);
}

static volatile int64_t *shared_offset_s;

__attribute__((constructor)) static void map_offset(void) {
    int file = open(getenv("AGING_CLOCK_FILE"), O_RDONLY);
    shared_offset_s = mmap(NULL, sizeof(int64_t), PROT_READ, MAP_SHARED, file, 0);
    if (shared_offset_s == MAP_FAILED) abort();
    close(file);
}

static int64_t offset_s(void) {
    if (!shared_offset_s) map_offset(); /* another library's constructor may run first */
    return *shared_offset_s;
}

static int measures_cpu_time(clockid_t clock) {
    return clock < 0 || clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID;
}

static struct timespec real_deadline(const struct timespec *deadline) {
    struct timespec converted = {deadline->tv_sec - offset_s(), deadline->tv_nsec};
    if (converted.tv_sec < 0) converted.tv_sec = 0;
    return converted;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    DECLARE_REAL(clock_gettime);
    int result = real(clock, now);
    if (result == 0 && !measures_cpu_time(clock)) now->tv_sec += offset_s();
    return result;
}

int gettimeofday(struct timeval *now, void *zone) {
    struct timespec precise;
    clock_gettime(CLOCK_REALTIME, &precise);
    TIMESPEC_TO_TIMEVAL(now, &precise);
    return 0;
}

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *until, struct timespec *left) {
    DECLARE_REAL(clock_nanosleep);
    struct timespec converted = flags & TIMER_ABSTIME ? real_deadline(until) : *until;
    return real(clock, flags, &converted, left);
}

int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    DECLARE_REAL(sem_timedwait);
    struct timespec converted = real_deadline(deadline);
    return real(semaphore, &converted);
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *deadline) {
    DECLARE_REAL(sem_clockwait);
    struct timespec converted = real_deadline(deadline);
    return real(semaphore, clock, &converted);
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    DECLARE_REAL(pthread_cond_timedwait);
    struct timespec converted = real_deadline(deadline);
    return real(condition, mutex, &converted);
}
