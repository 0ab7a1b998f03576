/* Formats the key=value pairs of a log line, so that no argument can add a pair or a line. Pure; allocates nothing. */
#ifndef COVEY_PROTO_CORE_LOG_FIELDS_H
#define COVEY_PROTO_CORE_LOG_FIELDS_H

#include <stdarg.h>
#include <stddef.h>

enum { LOG_LINE_MAX = 4096 }; /* bytes */

/* Control characters become spaces. A value without quotes gets them if an argument has a space or a quote. In such
 * a value, and in a quoted one that has "=" or a backslash, each backslash and each quote of an argument gets a
 * backslash. A text that does not fit ends in "…". `size` is
 * between 8 and LOG_LINE_MAX. Returns the length of the result. */
size_t log_format_fields(char *out, size_t size, const char *fmt, va_list args);

#endif
