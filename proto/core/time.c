/* Clocks and RFC 3339 text (proleptic Gregorian, UTC out, any zone in). Thread: any. */
#include "core.h"
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { NS_PER_S = 1000000000, CLOCK_OFFSET_S_MAX = 2000000000 }; /* tests go back to the day of a stored state */

/* Test hook: an offset of the wall clock, in seconds. CLOCK_REALTIME has no namespace, so a test cannot set it for one
 * process. With "@FILE", the offset is the file's first eight bytes, which a test may change at any time. */
static atomic_int_least64_t fixed_offset_s;
static const atomic_int_least64_t *test_offset_s = &fixed_offset_s;
static pthread_once_t test_once = PTHREAD_ONCE_INIT;

static void map_test_offset(const char *path)
{
    struct stat file;
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return;
    if (fstat(fd, &file) == 0 && file.st_size >= (off_t)sizeof *test_offset_s) {
        const void *mapped = mmap(NULL, sizeof *test_offset_s, PROT_READ, MAP_SHARED, fd, 0);
        if (mapped != MAP_FAILED)
            test_offset_s = mapped;
    }
    close(fd);
}

static void read_test_offset(void)
{
    const char *text = getenv("COVEY_TEST_CLOCK_OFFSET_S");
    int64_t seconds = 0;
    if (text && text[0] == '@')
        map_test_offset(text + 1);
    else if (text && parse_i64(text, -CLOCK_OFFSET_S_MAX, CLOCK_OFFSET_S_MAX, &seconds) == 0)
        fixed_offset_s = seconds;
}

int64_t time_unix_ns(void)
{
    struct timespec now;
    pthread_once(&test_once, read_test_offset);
    clock_gettime(CLOCK_REALTIME, &now);
    return ((int64_t)now.tv_sec + *test_offset_s) * NS_PER_S + now.tv_nsec;
}

int64_t time_mono_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

void time_deadline(struct timespec *out, int64_t ms)
{
    clock_gettime(CLOCK_MONOTONIC, out);
    ms = ms < 0 ? 0 : ms;
    out->tv_sec += ms / 1000;
    out->tv_nsec += ms % 1000 * 1000000;
    if (out->tv_nsec >= NS_PER_S) {
        out->tv_sec++;
        out->tv_nsec -= NS_PER_S;
    }
}

static char *put_digits(char *out, int64_t value, int count)
{
    for (int i = count - 1; i >= 0; i--, value /= 10)
        out[i] = (char)('0' + value % 10);
    return out + count;
}

static const int64_t seconds_min = TIME_YEAR_ONE_S, seconds_max = 253402300799; /* years 1 to 9999 */

void time_rfc3339_parts(int64_t seconds, int32_t nanos, char *out, size_t size)
{
    covey_assert(size >= 40);
    if (seconds < seconds_min || seconds > seconds_max || nanos < 0 || nanos >= NS_PER_S) {
        seconds = seconds_min; /* such a time cannot be written; the text for "unknown" is valid everywhere */
        nanos = 0;
    }
    struct tm utc;
    gmtime_r(&(time_t){seconds}, &utc);
    char *p = put_digits(out, utc.tm_year + 1900, 4); /* strftime() does not pad the year */
    p += strftime(p, size - 4, "-%m-%dT%H:%M:%S", &utc);
    if (nanos) {
        *p++ = '.';
        p = put_digits(p, nanos, 9);
        while (p[-1] == '0')
            p--;
    }
    *p++ = 'Z';
    *p = 0;
}

void time_rfc3339(int64_t unix_ns, char *out, size_t size)
{
    int64_t seconds = unix_ns / NS_PER_S, nanos = unix_ns % NS_PER_S;
    if (nanos < 0) {
        nanos += NS_PER_S;
        seconds--;
    }
    time_rfc3339_parts(seconds, (int32_t)nanos, out, size);
}

/* Reads exactly `count` digits; -1 if they are not there or the number lies outside min..max. */
static int get_digits(const char **text, int count, int min, int max)
{
    int value = 0;
    for (int i = 0; i < count; i++, (*text)++) {
        if (**text < '0' || **text > '9')
            return -1;
        value = value * 10 + (**text - '0');
    }
    return value < min || value > max ? -1 : value;
}

static bool skip(const char **text, char a, char b)
{
    if (**text != a && **text != b)
        return false;
    (*text)++;
    return true;
}

/* "Z" or "+hh:mm" to seconds east of UTC; nothing may follow. */
static int parse_zone(const char *p, int *offset)
{
    *offset = 0;
    if (skip(&p, 'Z', 'z'))
        return *p ? -1 : 0;
    int sign = *p == '-' ? -1 : 1;
    if (!skip(&p, '+', '-'))
        return -1;
    int hours = get_digits(&p, 2, 0, 23);
    if (hours < 0 || !skip(&p, ':', ':'))
        return -1;
    int minutes = get_digits(&p, 2, 0, 59);
    if (minutes < 0 || *p)
        return -1;
    *offset = sign * (hours * 3600 + minutes * 60);
    return 0;
}

/* strptime() would accept spaces, missing digits and other forms of the zone. */
int time_parse_rfc3339_parts(const char *text, int64_t *seconds, int32_t *nanos)
{
    const char *p = text;
    int year, month, day, hour, minute, second, offset;
    if (!p || (year = get_digits(&p, 4, 1, 9999)) < 0 || !skip(&p, '-', '-') || (month = get_digits(&p, 2, 1, 12)) < 0 || !skip(&p, '-', '-') ||
        (day = get_digits(&p, 2, 1, 31)) < 0 || !skip(&p, 'T', 't') || (hour = get_digits(&p, 2, 0, 23)) < 0 ||
        !skip(&p, ':', ':') || (minute = get_digits(&p, 2, 0, 59)) < 0 || !skip(&p, ':', ':') || (second = get_digits(&p, 2, 0, 60)) < 0)
        return -1;
    int32_t fraction = 0;
    if (skip(&p, '.', '.')) {
        int32_t unit = NS_PER_S / 10;
        if (*p < '0' || *p > '9')
            return -1;
        for (; *p >= '0' && *p <= '9'; p++, unit /= 10)
            fraction += unit * (*p - '0'); /* digits beyond nanoseconds are dropped */
    }
    if (parse_zone(p, &offset) < 0)
        return -1;
    struct tm date = {.tm_year = year - 1900, .tm_mon = month - 1, .tm_mday = day};
    int64_t value = timegm(&date) + hour * 3600 + minute * 60 + second - offset;
    if (date.tm_mday != day || value < seconds_min || value > seconds_max) /* timegm() turns 30 February into March */
        return -1;
    *seconds = value;
    *nanos = fraction;
    return 0;
}

int time_parse_rfc3339(const char *text, int64_t *unix_ns)
{
    int64_t seconds, value;
    int32_t nanos;
    if (time_parse_rfc3339_parts(text, &seconds, &nanos) < 0)
        return -1;
    if (__builtin_mul_overflow(seconds, (int64_t)NS_PER_S, &value) || __builtin_add_overflow(value, (int64_t)nanos, &value))
        return -1;
    *unix_ns = value;
    return 0;
}
