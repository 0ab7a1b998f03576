/* Other spellings of values: "1.5 GiB", "90min", "daily", or a key with a final newline. A request's values are
 * rewritten to the spelling that LXD and earlier versions know, so that only that spelling is stored and parsed. Pure,
 * except for the validators of the keys. */
#ifndef COVEY_SERVER_MODEL_SPELLING_H
#define COVEY_SERVER_MODEL_SPELLING_H

#include "key_table.h"

/* Returns the stored spelling of a value, or `value` itself if it is valid as it is or has no valid spelling. An
 * integer key is a duration if its description begins with the unit, such as "Seconds" or "Days". */
const char *spelling_normalize(const struct key_table *table, const char *name, const char *value, struct arena *arena);

/* Rewrites a size or rate with a fraction or a space. Returns any other text as it is. */
const char *spelling_size(const char *text, struct arena *arena);
/* Like parse_i64() for a number of seconds, but also accepts durations such as "5min" and "1h 30min". */
int spelling_seconds(const char *text, int64_t min, int64_t max, int64_t *seconds);
/* Removes a byte order mark, and white space at the end. */
const char *spelling_trim(const char *text, struct arena *arena);
/* Whether a server key holds a secret of one line. */
bool spelling_is_secret(const char *name);

/* Refuses a size that is too small for memory or a disk, and suggests `unit` if it has none. Accepts NULL, 0, and a
 * value that equals `stored`. */
int spelling_check_size(const char *value, const char *stored, const char *unit, struct error *err);
/* Refuses a number without a unit that is too small for a size or a rate, and suggests the unit. `device` is the type
 * of the device that has this option, or NULL for a key. Accepts every other name and value. */
int spelling_check_unit(const char *device, const char *name, const char *value, struct error *err);

#endif
