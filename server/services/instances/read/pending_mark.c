/* See pending_mark.h. */
#include "pending_mark.h"

#include <jansson.h>

enum { STEP_PENDING_CHANGES = 50 }; /* storage/schema/050_pending_changes.sql */

unsigned pending_mark_parts(const char *value)
{
    json_auto_t *mark = json_loads(value, JSON_DECODE_ANY, NULL);
    const json_int_t parts = json_integer_value(json_is_object(mark) ? json_object_get(mark, "") : mark);
    return parts > 0 ? (unsigned)parts : CHANGE_DEVICES;
}

size_t pending_names(unsigned parts, const char *names[PENDING_NAMES_MAX])
{
    static const struct {
        enum change_part part;
        const char *name;
    } table[PENDING_NAMES_MAX] = {{CHANGE_LIMITS, "limits"}, {CHANGE_DEVICES, "devices"}, {CHANGE_SIZE, "size"}};
    size_t count = 0;
    for (size_t i = 0; i < PENDING_NAMES_MAX; i++) {
        if ((parts & table[i].part) != 0) {
            names[count++] = table[i].name;
        }
    }
    return count;
}
