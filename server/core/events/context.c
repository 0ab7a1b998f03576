/* Parses the key=value pairs of a log line into a JSON object. Pure. */
#include "events_private.h"

#include "proto/core/cleanup.h"

#include <string.h>

/* Returns the end of a quoted value. The value may contain quotes without a backslash (proto/core/log_fields.h); the
 * closing one is followed by another pair or by the end of the line. */
static const char *quoted_end(const char *value)
{
    const char *at = value;
    for (; *at != '\0'; at++) {
        if (*at == '\\' && at[1] != '\0') {
            at++;
        } else if (*at == '"' && (at[1] == '\0' || (at[1] == ' ' && at[2 + strcspn(at + 2, "= \"")] == '='))) {
            break;
        }
    }
    return at;
}

static json_t *unescape(const char *value, const char *end)
{
    AUTO(buf_free) struct buf text = {0};
    for (const char *at = value; at < end; at++) {
        at += *at == '\\' && at + 1 < end && (at[1] == '\\' || at[1] == '"');
        buf_add(&text, at, 1);
    }
    return json_stringn(text.len > 0 ? text.data : "", text.len);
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
            json_object_setn_new(context, at, key,
                                 quoted ? unescape(value, end) : json_stringn(value, (size_t)(end - value)));
        }
        at = end + (quoted && *end == '"');
    }
    return context;
}
