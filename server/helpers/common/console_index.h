/* A console log is CONSOLE_LOG and the older CONSOLE_LOG ".1". If the daemon has created CONSOLE_INDEX, each has an
 * index with a record for its first byte, and for the first byte of every second. A record has the Unix time and the
 * byte's position. The positions of a new log begin at the time in nanoseconds, so they exceed those of any log
 * that it replaces. CONSOLE_LOG is missing from the beginning of a rotation to its end. */
#ifndef COVEY_SERVER_HELPERS_COMMON_CONSOLE_INDEX_H
#define COVEY_SERVER_HELPERS_COMMON_CONSOLE_INDEX_H

#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>

#define CONSOLE_LOG "console.log"
#define CONSOLE_INDEX "console.times"
#define CONSOLE_RECORD_FORMAT "%011lld %019lld\n"
enum { CONSOLE_RECORD_BYTES = 32 };

struct console_record {
    int64_t unix_s, position;
};

/* The position is 0 if there is no such record. `index` may be -1. */
static inline struct console_record console_record_read(int index, int64_t number)
{
    char text[CONSOLE_RECORD_BYTES + 1] = "", *rest = NULL;
    if (pread(index, text, CONSOLE_RECORD_BYTES, number * CONSOLE_RECORD_BYTES) != CONSOLE_RECORD_BYTES) {
        return (struct console_record){0};
    }
    const int64_t unix_s = strtoll(text, &rest, 10);
    return (struct console_record){unix_s, strtoll(rest, NULL, 10)};
}

#endif
