/* Parses the key=value pairs of a log line into a JSON object. Pure. */
#include "events_private.h"

#include <string.h>

/* Returns the end of a quoted value. The value may contain quotes; the closing one is followed by another pair or by
 * the end of the line. */
static const char *quoted_end(const char *value)
{
    for (const char *at = value; (at = strstr(at, "\" ")) != NULL; at++) {
        if (at[2 + strcspn(at + 2, "= \"")] == '=') {
            return at;
        }
    }
    const size_t length = strlen(value);
    return value + length - (length > 0 && value[length - 1] == '"');
}

json_t *event_log_context(const char *text)
{
    json_t *context = json_object();
    for (const char *at = text + strspn(text, " "); *at != '\0'; at += strspn(at, " ")) {
        const size_t key = strcspn(at, "= ");
        if (at[key] != '=') { /* not a pair: the line is plain text */
            json_object_set_new(context, "text", json_string(at));
            break;
        }
        const bool quoted = at[key + 1] == '"';
        const char *value = at + key + 1 + quoted, *end = quoted ? quoted_end(value) : strchrnul(value, ' ');
        if (utf8_valid(at, key) && utf8_valid(value, (size_t)(end - value))) {
            json_object_setn_new(context, at, key, json_stringn(value, (size_t)(end - value)));
        }
        at = end + (quoted && *end == '"');
    }
    return context;
}
