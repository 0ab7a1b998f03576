/* Reading the texts of a JSON object. */
#ifndef COVEY_CORE_JSON_TEXT_H
#define COVEY_CORE_JSON_TEXT_H

#include <jansson.h>

/* Returns "" if `object` is NULL, lacks the key, or has another type there. The text belongs to `object`. */
static inline const char *json_text(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));
    return text != NULL ? text : "";
}

#endif
