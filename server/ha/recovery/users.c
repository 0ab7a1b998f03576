/* See users.h. */
#include "users.h"

#include "server/cluster/members.h"
#include "server/core/warnings/warnings.h"
#include "server/model/keys/project_name.h"
#include "server/model/refusals.h"
#include "server/services/instances/run/power.h"
#include "server/services/volumes/content_change.h"
#include "server/services/volumes/volumes.h"

struct volume_instances {
    const struct found_list *list;
    const struct found *volume;
    struct instance *items;
    size_t count;
};

static bool replaces_listed(const struct found *one)
{
    return one->role == FOUND_MOVED || one->role == FOUND_NEWER;
}

static bool gets_another_root(const struct found_list *list, int64_t instance)
{
    for (const struct found *one = list->items; one != list->items + list->count; one++) {
        if (one->kind == VOLUME_ROOT && one->listed.id == instance && replaces_listed(one)) {
            return true;
        }
    }
    return false;
}

/* Leaves out the instances that get another root, because the import itself stops and starts those. */
static int read_instances(struct sql *sql, void *ud, struct error *err)
{
    struct volume_instances *in = ud;
    struct arena *arena = in->list->arena;
    struct volume *volume = NULL;
    struct volume_user *users = NULL;
    size_t count = 0;
    in->count = 0;
    if (volume_load(sql, in->volume->listed.id, arena, &volume, err) != STATUS_OK ||
        volume_users(sql, volume, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->items = arena_alloc(arena, (count + 1) * sizeof *in->items);
    for (size_t i = 0; i < count; i++) {
        struct instance *instance = NULL;
        if (users[i].instance == 0 || gets_another_root(in->list, users[i].instance)) {
            continue;
        }
        if (instance_load_id(sql, users[i].instance, arena, &instance, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->items[in->count++] = *instance;
    }
    return STATUS_OK;
}

/* An offline member must not prevent a recovery, because it may be lost for good. */
static int check_stopped(const struct instance *instance, const struct found *volume, struct arena *arena,
                         struct error *err)
{
    Covey__Internal__V1__ListInstancesResponse *on_host = NULL;
    if (!member_online(the_daemon, instance->member)) {
        return STATUS_OK;
    }
    if (power_list_host(instance->member, arena, &on_host, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!power_find_report(on_host, instance->project, instance->name).alive) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                  "Storage volume \"%s\" cannot get its newer data while the instance \"%s\" runs with it",
                  volume->name, instance->name);
    return error_advise(err, REMEDY(STOP, .project = instance->project, .instance = instance->name),
                        ". Run {}, repeat the recovery, and start the instance");
}

int users_check_stopped(const struct found_list *list, struct error *err)
{
    for (const struct found *one = list->items; one != list->items + list->count; one++) {
        struct volume_instances in = {.list = list, .volume = one};
        if (one->kind != VOLUME_CUSTOM || one->role != FOUND_NEWER) {
            continue;
        }
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_instances, &in, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t i = 0; i < in.count; i++) {
            if (check_stopped(&in.items[i], one, list->arena, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

static int resume_volume_users(struct sql *sql, const struct found_list *list, const struct found *volume,
                               struct error *err)
{
    struct volume_instances in = {.list = list, .volume = volume};
    if (content_change_mark_volume(sql, volume->listed.id, err) != STATUS_OK ||
        read_instances(sql, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in.count; i++) {
        if (power_should_run(in.items[i].power.state) && import_request_start(sql, in.items[i].id, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int users_resume(struct sql *sql, const struct found_list *list, struct error *err)
{
    for (const struct found *one = list->items; one != list->items + list->count; one++) {
        if (!replaces_listed(one)) {
            continue;
        }
        /* An instance may already run with its newer root, so that no start ends the warning. */
        const int status = one->kind == VOLUME_ROOT
                               ? warnings_settle(sql, WARNING_AUTOSTART, one->listed.url, time_unix_ns(), err)
                               : resume_volume_users(sql, list, one, err);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}
