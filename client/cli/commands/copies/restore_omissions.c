/* What a restore leaves out on purpose: objects that need no backup, and the receivers of alerts. See restore.h. */
#include "client/cli/commands/copies/restore.h"

#include <string.h>

#define RECEIVER_PREFIX "alerts.receiver."

/* Whether the instance is stopped, and has the name that a failover gives to the copy of another one. */
static bool is_named_like_lost_copy(const struct restore *run, const json_t *instance)
{
    const char *name = json_text(instance, "name"), *end = strrchr(name, '-');
    if (end == NULL || !str_prefix(end, "-lost") ||
        end[strlen("-lost") + strspn(end + strlen("-lost"), "0123456789")] ||
        json_integer_value(json_object_get(instance, "runs")) != 0) {
        return false;
    }
    const json_t *other = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(run->configuration, "instances"), i, other)
    {
        if (other != instance && str_eq(json_text(other, "project"), json_text(instance, "project")) &&
            strlen(json_text(other, "name")) == (size_t)(end - name) && str_prefix(name, json_text(other, "name"))) {
            return true;
        }
    }
    return false;
}

const char *restore_exclusion(const struct restore *run, const json_t *object)
{
    if (json_object_get(run->configuration, "alert_receivers") != NULL) {
        return json_string_value(json_object_get(object, "excluded"));
    }
    /* Versions before 0.4 did not record the exclusions. */
    const bool is_volume = json_object_get(object, "parent") != NULL;
    if (is_volume ? str_prefix(json_text(object, "description"), "Data that failed member ")
                  : is_named_like_lost_copy(run, object)) {
        return "a copy that a failover has left";
    }
    return str_eq(json_text(json_object_get(object, "config"), "backups.schedule"), "@never")
               ? "its backups.schedule is @never"
               : NULL;
}

/* An empty name stands for any receiver. */
static bool has_receiver(struct restore *run, const char *name)
{
    const char *prefix = arena_printf(&run->arena, RECEIVER_PREFIX "%s%s", name, *name != '\0' ? "." : "");
    const char *key = NULL;
    const json_t *value = NULL;
    json_object_foreach(json_object_get(run->server, "config"), key, value)
    {
        if (str_prefix(key, prefix)) {
            return true;
        }
    }
    return false;
}

void restore_warn_of_receivers(struct restore *run)
{
    const json_t *names = json_object_get(run->state, "receivers"), *name = NULL;
    const char *missing = "";
    size_t i = 0;
    json_array_foreach(names, i, name)
    {
        if (json_is_string(name) && !has_receiver(run, json_string_value(name))) {
            missing =
                arena_printf(&run->arena, "%s%s%s", missing, *missing != '\0' ? ", " : "", json_string_value(name));
        }
    }
    if (*missing != '\0') {
        fprintf(stderr,
                "Warning: backups do not contain alert receivers, so these are not restored: %s. Add them again with "
                "\"covey alert add\"\n",
                missing);
    } else if (!has_receiver(run, "")) {
        fprintf(stderr, "Warning: this cluster has no alert receiver, so nobody is notified of a failed backup. Add "
                        "one with \"covey alert add\"\n");
    }
}
