/* See named_targets.h. */
#include "named_targets.h"

#include "proto/core/core.h"

#include <ctype.h>
#include <stdcountof.h>
#include <string.h>

enum { INSTANCE_NAME_BYTES_MAX = 63 };

bool target_is_name(const char *text)
{
    if (text == NULL || !str_plain(text)) {
        return false;
    }
    const char *slash = strchr(text, '/');
    const char *name = slash != NULL ? slash + 1 : text;
    size_t length = 0;
    while (isalnum((unsigned char)name[length]) || name[length] == '-') {
        length++;
    }
    return slash != text && name[length] == '\0' && length <= INSTANCE_NAME_BYTES_MAX &&
           strspn(name, "0123456789") < length;
}

static const char *target_of(const json_t *object)
{
    return json_string_value(json_object_get(object, "target_address"));
}

static void add_if(bool (*matches)(const char *target), json_t *found, json_t *object)
{
    if (matches(target_of(object))) {
        json_array_append(found, object);
    }
}

static json_t *find_targets(const json_t *content, bool (*matches)(const char *target))
{
    static const char *const lists[] = {"ports", "backends"};
    json_t *found = json_array();
    add_if(matches, found, json_object_get(content, "config"));
    for (size_t i = 0; i < countof(lists); i++) {
        const json_t *list = json_object_get(content, lists[i]);
        for (size_t k = 0; k < json_array_size(list); k++) {
            add_if(matches, found, json_array_get(list, k));
        }
    }
    return found;
}

static bool is_set(const char *target)
{
    return !str_empty(target);
}

json_t *targets_find_all(const json_t *content)
{
    return find_targets(content, is_set);
}

json_t *targets_find_named(const json_t *content)
{
    return find_targets(content, target_is_name);
}

void targets_substitute(json_t *content)
{
    const json_t *targets = json_object_get(content, "targets");
    json_t *named = targets_find_named(content);
    for (size_t i = 0; i < json_array_size(named); i++) {
        json_t *object = json_array_get(named, i);
        const char *address =
            json_string_value(json_object_get(json_object_get(targets, target_of(object)), "address"));
        json_object_set_new(object, "target_address", json_string(address != NULL ? address : ""));
    }
    json_decref(named);
}

/* `kept` has the names of the remaining backends as keys. */
static bool keeps_a_target(const json_t *port, const json_t *kept)
{
    json_t *names = json_object_get(port, "target_backend");
    for (size_t i = json_array_size(names); i-- > 0;) {
        if (json_object_get(kept, json_string_value(json_array_get(names, i))) == NULL) {
            json_array_remove(names, i);
        }
    }
    return json_array_size(names) > 0 || !str_empty(target_of(port));
}

/* Removes the backends with an empty target, and the ports that have no target then. */
static void remove_empty_targets(json_t *content)
{
    json_t *backends = json_object_get(content, "backends");
    json_t *ports = json_object_get(content, "ports");
    json_t *kept = json_object();
    for (size_t i = json_array_size(backends); i-- > 0;) {
        const json_t *backend = json_array_get(backends, i);
        if (str_empty(target_of(backend))) {
            json_array_remove(backends, i);
        } else {
            json_object_set_new(kept, json_string_value(json_object_get(backend, "name")), json_true());
        }
    }
    for (size_t i = json_array_size(ports); i-- > 0;) {
        if (!keeps_a_target(json_array_get(ports, i), kept)) {
            json_array_remove(ports, i);
        }
    }
    json_decref(kept);
}

void targets_resolve(json_t *content)
{
    if (json_object_get(content, "targets") != NULL) {
        targets_substitute(content);
        remove_empty_targets(content);
    }
}

void targets_withdraw(json_t *content, const json_t *ended)
{
    for (size_t i = 0; i < json_array_size(ended); i++) {
        json_object_del(json_array_get(ended, i), "target_address");
    }
    if (json_array_size(ended) > 0) {
        remove_empty_targets(content);
    }
}
