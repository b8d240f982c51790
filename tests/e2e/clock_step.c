/* Preload: the wall clock is ahead by the nanoseconds that the file $CLOCK_STEP holds, as after somebody set it. With
 * $CLOCK_STEP_ID it is another clock: with that of CLOCK_BOOTTIME time goes by without waiting. */
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>

static const volatile int64_t *ahead;
static int (*real)(clockid_t, struct timespec *);
static clockid_t stepped; /* CLOCK_REALTIME is 0 */

__attribute__((constructor)) static void begin(void)
{
    const char *path = getenv("CLOCK_STEP"), *id = getenv("CLOCK_STEP_ID");
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *map = fd >= 0 ? mmap(NULL, sizeof(*ahead), PROT_READ, MAP_SHARED, fd, 0) : MAP_FAILED;
    real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    stepped = id ? atoi(id) : CLOCK_REALTIME;
    ahead = map == MAP_FAILED ? NULL : map;
}

int clock_gettime(clockid_t id, struct timespec *t)
{
    if (!real)
        begin();
    int r = real(id, t);
    if (r == 0 && id == stepped && ahead) {
        int64_t ns = t->tv_sec * INT64_C(1000000000) + t->tv_nsec + *ahead;
        t->tv_sec = ns / 1000000000;
        t->tv_nsec = ns % 1000000000;
    }
    return r;
}
