/* The one format of times that people read, such as "2026/11/21 11:42 UTC". Programs get RFC 3339 instead. */
#ifndef COVEY_CORE_TIME_TEXT_H
#define COVEY_CORE_TIME_TEXT_H

#include <stdint.h>

enum { TIME_TEXT_SIZE = 32 };

/* Both return `out`. A server uses UTC, because it does not know the reader's time zone. */
const char *time_text_utc(int64_t unix_s, char out[TIME_TEXT_SIZE]);
const char *time_text_local(int64_t unix_s, char out[TIME_TEXT_SIZE]);

#endif
