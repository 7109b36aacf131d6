/* Preloaded into a process, shifts its time of day. The target of the symbolic link that
 * HOLDFAST_TEST_CLOCK names is the shift in seconds. Steady clocks are left alone, as on a machine
 * whose clock is set.
 *
 * PostgreSQL reads the time in signal handlers, so reading it must not allocate or lock. That
 * rules out libfaketime: it reads a changing shift with fopen, which corrupts the heap when the
 * signal has interrupted malloc. */

#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const char *shift_link;

__attribute__((constructor)) static void find_link(void) {
    /* A copy, because PostgreSQL writes its process title over the environment. */
    const char *link = getenv("HOLDFAST_TEST_CLOCK");
    shift_link = link ? strdup(link) : NULL;
}

static long shift_seconds(void) {
    char text[24] = {0};
    if (!shift_link || readlink(shift_link, text, sizeof text - 1) < 0)
        return 0;
    return strtol(text, NULL, 10);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        now->tv_sec += shift_seconds();
    return result;
}

int gettimeofday(struct timeval *now, void *zone) {
    int result = syscall(SYS_gettimeofday, now, zone);
    if (result == 0)
        now->tv_sec += shift_seconds();
    return result;
}

time_t time(time_t *seconds) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (seconds)
        *seconds = now.tv_sec;
    return now.tv_sec;
}
