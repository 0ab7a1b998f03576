/* See usage.h. */
#include "usage.h"

#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/terminal.h"
#include "proto/core/cleanup.h"
#include "server/model/storage/pool_fill.h"
#include <stdcountof.h>

enum {
    MINUTE_S = 60,
    HOUR_S = 3600,
    USERS_SHOWN = 15, /* for each of several members */
    FINGERPRINT_SHORT = 12,
};

struct view {
    struct arena arena;
    bool exact;  /* --bytes */
    bool is_cut; /* several members are shown */
    bool has_shared;
};

static int64_t integer_of(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static bool is_set(const json_t *object, const char *key)
{
    return json_is_true(json_object_get(object, key));
}

static const char *age_of(const json_t *object, struct arena *arena)
{
    const long long seconds = integer_of(object, "age_seconds");
    if (seconds < MINUTE_S) {
        return NULL;
    }
    return seconds < 2LL * HOUR_S ? arena_printf(arena, "measured %lld min ago", seconds / MINUTE_S)
                                  : arena_printf(arena, "measured %lld h ago", seconds / HOUR_S);
}

const char *cli_age_note(const json_t *object, struct arena *arena)
{
    const char *age = age_of(object, arena);
    return age != NULL ? arena_printf(arena, " (%s)", age) : "";
}

/* A root device with another name is also listed as "root". */
void cli_print_disk_usage(const json_t *instance, const json_t *state)
{
    const json_t *devices = json_object_get(instance, "expanded_devices");
    json_t *disks = json_object_get(state, "disk");
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    printf("  Disk usage:\n");
    for (void *at = json_object_iter(disks); at != NULL; at = json_object_iter_next(disks, at)) {
        const json_t *disk = json_object_iter_value(at);
        AUTO(free_memory) char *size = cli_bytes((double)integer_of(disk, "usage"));
        if (json_object_size(disks) == 1 || json_object_get(devices, json_object_iter_key(at)) != NULL) {
            line_printf("    %s: %s%s\n", json_object_iter_key(at), size, cli_age_note(disk, &arena));
        }
    }
}

/* ---- pools ---- */

static const char *size_of(struct view *view, int64_t bytes)
{
    AUTO(free_memory) char *text = view->exact ? xasprintf("%lld", (long long)bytes) : cli_bytes((double)bytes);
    return arena_strdup(&view->arena, text);
}

/* "instance web", "snapshot data/monday of a volume in project a" */
static const char *name_user(const json_t *user, struct arena *arena)
{
    const char *type = json_text(user, "type"), *name = json_text(user, "name");
    const char *snapshot = json_text(user, "snapshot"), *project = json_text(user, "project");
    const char *role = str_eq(type, "replica") ? "replica of " : "";
    const char *what = is_set(user, "custom") ? "volume" : "instance";
    if (str_eq(type, "image")) {
        return arena_printf(arena, "image %.*s", FINGERPRINT_SHORT, name);
    }
    if (str_eq(type, "other")) {
        return arena_printf(arena, "unknown volume %s", name);
    }
    if (str_eq(type, "backup-base")) {
        role = "backup base of ";
    } else if (str_eq(type, "replica-base")) {
        role = "replica base of ";
    }
    if (*snapshot != '\0') {
        what = is_set(user, "custom") ? "volume snapshot" : "snapshot";
        name = arena_printf(arena, "%s/%s", name, snapshot);
    }
    return arena_printf(arena, "%s%s %s%s%s", str_eq(type, "lost-copy") ? "leftover " : role, what, name,
                        str_eq(project, "default") ? "" : " in project ", str_eq(project, "default") ? "" : project);
}

static json_t *show_user(struct view *view, const json_t *user)
{
    struct arena *arena = &view->arena;
    const int64_t bytes = integer_of(user, "bytes");
    const char *unknown = is_set(user, "measuring") ? "measuring" : "not known";
    const char *const notes[] = {is_set(user, "shared") ? "shared" : NULL,
                                 is_set(user, "estimated") ? "estimated" : NULL, age_of(user, arena)};
    const char *text = "";
    for (size_t i = 0; i < countof(notes); i++) {
        if (notes[i] != NULL && bytes >= 0) {
            text = arena_printf(arena, "%s%s%s", text, *text != '\0' ? ", " : " (", notes[i]);
        }
    }
    view->has_shared = view->has_shared || (is_set(user, "shared") && bytes >= 0);
    return json_sprintf("%-10s %s%s%s", bytes >= 0 ? size_of(view, bytes) : unknown, name_user(user, arena), text,
                        *text != '\0' ? ")" : "");
}

static const char *describe_space(struct view *view, const json_t *member)
{
    const int64_t used = integer_of(member, "used_bytes"), total = integer_of(member, "total_bytes");
    const int64_t full_in_s = integer_of(member, "full_in_seconds");
    if (*json_text(member, "error") != '\0') {
        return arena_printf(&view->arena, "unknown (%s)", json_text(member, "error"));
    }
    return arena_printf(&view->arena, "%s of %s (%u%%)%s%s", size_of(view, used), size_of(view, total),
                        pool_fill_percent((uint64_t)used, (uint64_t)total), full_in_s > 0 ? ", full in " : "",
                        full_in_s > 0 ? pool_fill_time_text(full_in_s, &view->arena) : "");
}

static json_t *show_member(struct view *view, const json_t *member)
{
    const json_t *users = json_object_get(member, "users");
    const size_t count = json_array_size(users), shown = view->is_cut && count > USERS_SHOWN ? USERS_SHOWN : count;
    json_t *lines = json_array(), *out = json_pack("{s:s}", "space", describe_space(view, member));
    int64_t unlisted = integer_of(member, "used_bytes");
    for (size_t i = 0; i < count; i++) {
        const int64_t bytes = integer_of(json_array_get(users, i), "bytes");
        unlisted = bytes >= 0 ? unlisted - bytes : 0;
        if (i < shown) {
            json_array_append_new(lines, show_user(view, json_array_get(users, i)));
        }
    }
    if (shown < count) {
        json_array_append_new(
            lines, json_sprintf("and %zu more, which --target %s lists", count - shown, json_text(member, "location")));
    }
    json_object_set_new(out, "users", lines);
    if (unlisted > 0 && !is_set(member, "shares_data")) {
        json_object_set_new(out, "other data", json_string(size_of(view, unlisted)));
    }
    return out;
}

int cli_print_pool_usage(struct cli *cli, struct covey_client *client, const char *pool, struct error *err)
{
    json_t *usage = NULL;
    if (cli_is_stock(cli)) {
        return STATUS_OK;
    }
    if (cli_call(cli, client, "StorageUsage/GetStoragePoolUsage", json_pack("{s:s}", "name", pool), &usage, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const json_t *members = json_object_get(usage, "members");
    struct view view = {.exact = cli_switch(cli, "bytes"), .is_cut = json_array_size(members) > 1};
    json_t *shown = json_object();
    arena_init(&view.arena);
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *member = json_array_get(members, i);
        const char *location = json_text(member, "location");
        location = str_eq(location, "none") ? "this server" : location;
        json_object_set_new(shown, *location != '\0' ? location : "all members", show_member(&view, member));
    }
    json_t *document = json_pack("{s:o}", "usage", shown);
    const int status = cli_print_yaml(document);
    if (view.has_shared) {
        printf("# Deleting something that is \"shared\" frees only the data that nothing else has.\n");
    }
    json_decref(document);
    json_decref(usage);
    arena_clear(&view.arena);
    return status;
}
