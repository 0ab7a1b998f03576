/* See oci_process.h. */
#include "oci_process.h"

#include "oci_rules.h"
#include "proto/core/json_text.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

static json_t *strings_of(const json_t *list)
{
    json_t *out = json_array();
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_array_append(out, json_is_string(json_array_get(list, i)) ? json_array_get(list, i) : NULL);
    }
    return out;
}

/* The tool that Incus uses turns each VOLUME into a mount without a source. */
static json_t *volumes_of_mounts(const json_t *mounts)
{
    json_t *out = json_object();
    for (size_t i = 0; i < json_array_size(mounts); i++) {
        const json_t *mount = json_array_get(mounts, i);
        const char *path = json_text(mount, "destination");
        if (str_eq(json_text(mount, "source"), "none") && str_eq(json_text(mount, "type"), "tmpfs")) {
            json_object_set_new(out, path, json_string(""));
        }
    }
    return out;
}

json_t *oci_process_read(const json_t *config)
{
    const json_t *process = json_object_get(config, "process"), *user = json_object_get(process, "user");
    const json_t *annotations = json_object_get(config, "annotations");
    if (!json_is_object(process)) {
        return NULL;
    }
    json_t *own = json_loads(json_text(annotations, OCI_OWN_ANNOTATION), 0, NULL);
    json_t *args = strings_of(json_object_get(process, "args"));
    const char *directory = json_text(process, "cwd");
    if (!json_is_object(own)) {
        json_decref(own);
        own = json_pack("{s:o, s:I, s:o}", "user",
                        json_sprintf("%lld:%lld", json_integer_value(json_object_get(user, "uid")),
                                     json_integer_value(json_object_get(user, "gid"))),
                        "cmd_count", (json_int_t)json_array_size(args) - 1, "volumes",
                        volumes_of_mounts(json_object_get(config, "mounts")));
    }
    json_t *check = json_object_get(own, "healthcheck");
    json_object_set_new(check, "command", strings_of(json_object_get(check, "command")));
    json_object_set_new(own, "args", args);
    json_object_set_new(own, "env", strings_of(json_object_get(process, "env")));
    json_object_set_new(own, "cwd", json_string(*directory == '/' ? directory : "/"));
    json_object_set_new(own, "stop", json_integer(signal_parse(json_text(annotations, OCI_STOP_SIGNAL_ANNOTATION))));
    return own;
}

static int override_command(json_t *process, const struct oci_overrides *overrides, struct error *err)
{
    json_t *args = json_object_get(process, "args"), *words = NULL;
    if (overrides->entrypoint != NULL) {
        if (command_split(overrides->entrypoint, &args, err) != STATUS_OK) {
            return error_prefix(err, "Invalid config: oci.entrypoint");
        }
        json_object_set_new(process, "args", args);
        json_object_set_new(process, "cmd_count", json_integer(0));
    }
    if (overrides->command == NULL) {
        return STATUS_OK;
    }
    if (command_split(overrides->command, &words, err) != STATUS_OK) {
        return error_prefix(err, "Invalid config: oci.cmd");
    }
    json_int_t replaced = json_integer_value(json_object_get(process, "cmd_count"));
    for (; replaced > 0 && json_array_size(args) > 0; replaced--) {
        json_array_remove(args, json_array_size(args) - 1);
    }
    json_array_extend(args, words);
    json_object_set_new(process, "cmd_count", json_integer((json_int_t)json_array_size(words)));
    json_decref(words);
    return STATUS_OK;
}

int oci_process_override(json_t *process, const struct oci_overrides *overrides, struct error *err)
{
    if (overrides->directory != NULL) {
        json_object_set_new(process, "cwd", json_string(overrides->directory));
    }
    if (overrides->uid != NULL) {
        json_object_set_new(process, "user", json_string(overrides->uid));
    }
    if (overrides->gid != NULL) {
        const char *user = json_text(process, "user");
        json_object_set_new(process, "user", json_sprintf("%.*s:%s", (int)strcspn(user, ":"), user, overrides->gid));
    }
    return override_command(process, overrides, err);
}

/* Other runtimes know only numbers. A name keeps the number that the image had for it. */
static void store_ids(const char *user, json_t *standard)
{
    static const char *const keys[] = {"uid", "gid"};
    char *copy = xstrdup(user), *rest = copy;
    if (!json_is_object(json_object_get(standard, "user"))) {
        json_object_set_new(standard, "user", json_pack("{s:i, s:i}", "uid", 0, "gid", 0));
    }
    for (size_t i = 0; i < countof(keys) && rest != NULL; i++) {
        int64_t id = 0;
        if (parse_i64(strsep(&rest, ":"), 0, UINT32_MAX, &id) == 0) {
            json_object_set_new(json_object_get(standard, "user"), keys[i], json_integer(id));
        }
    }
    free(copy);
}

void oci_process_store(const json_t *process, json_t *config)
{
    static const char *const standard_keys[] = {"args", "env", "cwd", "stop"};
    json_t *standard = json_object_get(config, "process"), *own = json_deep_copy(process);
    json_object_set(standard, "args", json_object_get(process, "args"));
    json_object_set(standard, "cwd", json_object_get(process, "cwd"));
    store_ids(json_text(process, "user"), standard);
    for (size_t i = 0; i < countof(standard_keys); i++) {
        json_object_del(own, standard_keys[i]);
    }
    if (!json_is_object(json_object_get(config, "annotations"))) {
        json_object_set_new(config, "annotations", json_object());
    }
    char *text = json_dumps(own, JSON_COMPACT);
    json_object_set_new(json_object_get(config, "annotations"), OCI_OWN_ANNOTATION, json_string(text));
    free(text);
    json_decref(own);
}
