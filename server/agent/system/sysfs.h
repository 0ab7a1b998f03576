/* Small reads below /sys and /proc. `root` is "" on a host and a folder with a copy of both in tests. Values that are not there are "" or the given
 * fallback: kernels differ in what they tell. Any thread. */
#ifndef COVEY_SERVER_HOST_SYSFS_H
#define COVEY_SERVER_HOST_SYSFS_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* The path of every call is root and the formatted rest. */
char *sysfs_text(const char *root, const char *format, ...) __attribute__((format(printf, 2, 3))); /* without blanks at its end; the caller's */
int64_t sysfs_number(const char *root, int64_t fallback, const char *format, ...) __attribute__((format(printf, 3, 4)));
bool sysfs_exists(const char *root, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Last part of what a link points to, e.g. a driver's name; the caller's. */
char *sysfs_link(const char *root, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Names in a folder that begin so, in natural order (cpu2 before cpu10), as a new array of strings. */
json_t *sysfs_names(const char *root, const char *folder, const char *prefix);
/* Value of `key` in a text of "key : value" lines, from `after` on; the caller's. */
char *sysfs_value(const char *text, const char *key);
/* Is n in a list as "0-3,8"? */
bool sysfs_listed(const char *list, int64_t n);

#endif
