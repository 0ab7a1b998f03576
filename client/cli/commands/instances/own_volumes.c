/* See own_volumes.h. Each element of a list is a request that names the volume. */
#include "own_volumes.h"

#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "proto/core/cleanup.h"

#include <string.h>

static bool attaches(const json_t *device, const json_t *volume)
{
    const char *source = json_text(device, "source"), *name = json_text(volume, "name");
    return str_eq(json_text(device, "pool"), json_text(volume, "pool")) && str_prefix(source, name) &&
           strcspn(source, "/") == strlen(name);
}

static json_t *find_volume(const json_t *volumes, const json_t *device)
{
    for (size_t i = 0; i < json_array_size(volumes); i++) {
        if (attaches(device, json_array_get(volumes, i))) {
            return json_array_get(volumes, i);
        }
    }
    return NULL;
}

static bool is_set_to(const json_t *settings, const char *key, bool wanted)
{
    bool value = false;
    return !str_empty(json_text(settings, key)) && parse_bool(json_text(settings, key), &value) == 0 && value == wanted;
}

static bool is_writable_volume(const json_t *device)
{
    return str_eq(json_text(device, "type"), "disk") && !str_empty(json_text(device, "pool")) &&
           !str_empty(json_text(device, "source")) && !str_eq(json_text(device, "path"), "/") &&
           (!is_set_to(device, "readonly", true) || is_set_to(device, "dependent", true));
}

/* "" on a single server, and for a volume in a shared pool. */
static const char *member_of(const json_t *object)
{
    return str_eq(json_text(object, "location"), "none") ? "" : json_text(object, "location");
}

/* The disk's volume may be gone, and its name that of a volume with another user. */
static bool is_only_user(const json_t *instance, const json_t *volume)
{
    const json_t *users = json_object_get(volume, "used_by");
    AUTO(free_memory) char *path = xasprintf("/1.0/instances/%s", json_text(instance, "name"));
    const char *user = json_string_value(json_array_get(users, 0));
    return json_array_size(users) == 1 && str_prefix(user, path) && strcspn(user, "?") == strlen(path);
}

/* Why the volume of a writable disk is not the instance's own, or NULL. */
static const char *find_reason_to_keep(const json_t *instance, const json_t *device, const json_t *volume)
{
    if (!is_only_user(instance, volume)) {
        return "another instance or a profile uses it";
    }
    if (str_eq(json_text(volume, "content_type"), "iso")) {
        return "it is read-only";
    }
    if (!str_empty(json_text(json_object_get(volume, "config"), "nfs.directory"))) {
        return "it has an existing directory of an NFS server";
    }
    const bool is_per_member = is_set_to(json_object_get(instance, "expanded_config"), "volumes.follow", false) &&
                               !is_set_to(device, "dependent", true) && !str_empty(member_of(volume));
    return is_per_member ? "volumes.follow=false keeps it with its member" : NULL;
}

static int add_if_own(struct cli *cli, struct covey_client *client, const json_t *instance, const json_t *device,
                      json_t *list, struct error *err)
{
    const char *source = json_text(device, "source");
    json_auto_t *volume = NULL;
    json_auto_t *request =
        json_pack("{s:s, s:s, s:s%, s:s, s:s}", "pool", json_text(device, "pool"), "type", "custom", "name", source,
                  strcspn(source, "/"), "project", cli_project(cli, client), "target", member_of(instance));
    struct error why = ERROR_INIT;
    const int status = client_call(client, "StorageVolumes/GetStorageVolume", json_incref(request), &volume, &why);
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return error_prefix(err, "Failed to read storage volume \"%s\"", json_text(request, "name"));
    }
    const char *reason = find_reason_to_keep(instance, device, volume);
    if (reason != NULL) {
        cli_say(cli, "Storage volume %s/%s stays, because %s\n", json_text(request, "pool"), json_text(request, "name"),
                reason);
    } else {
        json_object_set_new(request, "target", json_string(member_of(volume)));
        json_array_append(list, request);
    }
    return STATUS_OK;
}

int own_volumes_find(struct cli *cli, struct covey_client *client, const json_t *instance, json_t **out,
                     struct error *err)
{
    json_auto_t *list = json_array();
    json_t *devices = json_object_get(instance, "devices");
    *out = NULL;
    for (void *at = json_object_iter(devices); at != NULL; at = json_object_iter_next(devices, at)) {
        const json_t *device = json_object_iter_value(at);
        if (is_writable_volume(device) && find_volume(list, device) == NULL &&
            add_if_own(cli, client, instance, device, list, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    *out = json_incref(list);
    return STATUS_OK;
}

int own_volumes_delete(struct cli *cli, struct covey_client *client, const json_t *volumes, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(volumes); i++) {
        json_t *volume = json_array_get(volumes, i);
        const char *pool = json_text(volume, "pool"), *name = json_text(volume, "name");
        struct error why = ERROR_INIT;
        if (client_call(client, "StorageVolumes/DeleteStorageVolume", json_incref(volume), NULL, &why) == STATUS_OK) {
            cli_say(cli, "Storage volume %s/%s deleted\n", pool, name);
        } else if (status == STATUS_OK) {
            *err = why;
            status = error_prefix(err, "Failed to delete storage volume \"%s/%s\"", pool, name);
        } else {
            fprintf(stderr, "Error: Failed to delete storage volume \"%s/%s\": %s\n", pool, name, why.text);
        }
    }
    return status;
}
