/* See config_merge.h. */
#include "config_merge.h"

void config_merge(json_t *current, const json_t *before, const json_t *after)
{
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach((json_t *)before, key, value)
    {
        if (json_object_get(after, key) == NULL) {
            json_object_del(current, key);
        }
    }
    json_object_foreach((json_t *)after, key, value)
    {
        const json_t *former = json_object_get(before, key);
        json_t *present = json_object_get(current, key);
        if (json_is_object(value) && json_is_object(present)) {
            config_merge(present, former, value);
        } else if (!json_equal(former, value)) {
            json_object_set_new(current, key, json_deep_copy(value));
        }
    }
}
