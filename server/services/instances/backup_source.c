/* The upload is noted with the rows, as a volume that the operation makes (server/services/transfer/copies.h): so it goes when the
 * instance is there, when it has failed, and when nobody remembers. */
#include "backup_source.h"

#include "guest_changes.h"
#include "nics.h"
#include "rules.h"
#include "server/core/base/timestamp.h"
#include "server/cluster/members.h"
#include "server/model/device_options.h"
#include "server/services/volumes/backup_rows.h"
#include "server/services/volumes/volumes.h"
#include <string.h>

bool source_is_backup(const Covey__V1__InstanceSource *source)
{
    return source != NULL && strcmp(source->type, SOURCE_BACKUP) == 0;
}

static void set_pool(struct device_set *devices, const char *name, const struct settings *options, const char *pool,
                     struct arena *arena)
{
    struct device_settings *device = devices_add(devices, name, arena);
    for (size_t i = 0; i < options->count; i++) {
        settings_set(&device->options, options->items[i].key, options->items[i].value, arena);
    }
    settings_set(&device->options, "pool", pool, arena);
}

void backup_source_root(const struct backup_source *from, struct spec *own, struct spec *expanded, struct arena *arena)
{
    const struct device_settings *root = root_device(&expanded->devices);
    struct settings options = {0};
    const char *name = root != NULL ? root->name : "root";
    if (root != NULL && str_eq(settings_get(&root->options, "pool"), from->pool)) {
        return;
    }
    if (root != NULL) {
        options = root->options;
    } else {
        settings_set(&options, "type", "disk", arena);
        settings_set(&options, "path", "/", arena);
    }
    set_pool(&own->devices, name, &options, from->pool, arena);
    set_pool(&expanded->devices, name, &options, from->pool, arena);
}

void backup_source_volatile(struct sql *sql, const struct backup_source *from, struct spec *own, struct arena *arena)
{
    const char *guest = settings_get(&from->was, GUEST_ID_KEY);
    for (size_t i = 0; i < from->was.count; i++) {
        const struct setting *one = &from->was.items[i];
        if (config_is_mac_key(one->key) && device_is_mac(one->value) &&
            !instance_mac_taken(sql, one->value)) { /* else the original is still there */
            settings_set(&own->config, one->key, one->value, arena);
        }
    }
    if (!from->renamed && guest != NULL) { /* the same machine: cloud-init does not begin anew */
        settings_set(&own->config, GUEST_ID_KEY, guest, arena);
    }
    settings_set(&own->config, "volatile.apply_template", NULL, arena);
    settings_set(&own->config, "volatile.base_image", settings_get(&from->was, "volatile.base_image"), arena);
}

int backup_source_rows(struct sql *sql, const struct backup_source *from, int64_t instance, struct copy_owner owner,
                       const char *operation, struct error *err)
{
    int status = copy_add(sql, owner, VOLUME_BACKUP, from->member, from->file, operation, err);
    if (status == STATUS_OK && from->count > 0) {
        status = snapshots_ready(sql, err);
    }
    for (size_t i = 0; i < from->count && status == STATUS_OK; i++) {
        const Covey__V1__InstanceSnapshot *was = from->snapshots[i];
        struct snapshot one = {.name = was->name, .instance_id = instance, .was = (Covey__V1__InstanceSnapshot *)was};
        if (timestamp_read(was->created_at, "created_at", &one.created_ns, err) != STATUS_OK ||
            timestamp_read(was->expires_at, "expires_at", &one.expires_ns, err) != STATUS_OK) {
            return (int)err->code;
        }
        status = snapshot_insert(sql, &one, operation, err);
        if (status == STATUS_ALREADY_EXISTS) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "The backup's index.yaml names snapshot \"%s\" twice",
                               one.name);
        }
    }
    for (size_t i = 0; i < from->volume_count && status == STATUS_OK; i++) {
        const struct backup_volume_settings *one = &from->volumes[i];
        status = volume_settings_write(sql, instance, one->snapshot, &one->config, one->description, err);
    }
    return status;
}

/* The first request names all snapshots, so that the file is read once. A member of an earlier version unpacks only
 * one; it is known by the last volume being absent, and is asked for each of the others. */
int backup_unpack_snapshots(uint64_t member, const char *file, bool custom, const char *const *names,
                            Covey__Internal__V1__VolumeSpec *const *targets, size_t count, struct arena *arena,
                            struct error *err)
{
    Covey__Internal__V1__UnpackBackupRequest **requests = arena_alloc(arena, (count + 1) * sizeof(void *));
    ProtobufCMessage *answer = NULL;
    if (count == 0) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < count; i++) {
        requests[i] = arena_alloc(arena, sizeof *requests[i]);
        covey__internal__v1__unpack_backup_request__init(requests[i]);
        requests[i]->id = (char *)file;
        requests[i]->custom = custom;
        requests[i]->snapshot = (char *)names[i];
        requests[i]->target = targets[i];
    }
    requests[0]->others = requests + 1;
    requests[0]->n_others = count - 1;
    for (size_t i = 0; i < count; i++) {
        if (agent_call_leading(the_daemon, member, "UnpackBackup", &requests[i]->base, &answer, arena, INSTANCE_MOVE_MS,
                               err) != STATUS_OK) {
            return (int)err->code;
        }
        if (i == 0 && agent_call_leading(the_daemon, member, "GetVolumeUsage", &targets[count - 1]->base, &answer,
                                         arena, 0, ERROR_IGNORED) == STATUS_OK) {
            break;
        }
    }
    return STATUS_OK;
}

struct rows {
    struct op *op;
    int64_t instance;
    struct snapshot *list;
    size_t count;
};

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    struct rows *in = ud;
    struct snapshot_filter filter = {.instance = in->instance};
    return snapshots_load(sql, &filter, op_arena(in->op), &in->list, &in->count, err);
}

int backup_source_bring(struct op *op, const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                        const char *file, struct error *err)
{
    struct rows in = {.op = op, .instance = instance->id};
    struct arena *arena = op_arena(op);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char **names = arena_alloc(arena, (in.count + 1) * sizeof *names);
    Covey__Internal__V1__VolumeSpec **targets = arena_alloc(arena, (in.count + 1) * sizeof(void *));
    for (size_t i = 0; i < in.count; i++) {
        names[i] = in.list[i].name;
        targets[i] = snapshot_volume(in.list[i].volume, spec, arena);
    }
    return backup_unpack_snapshots(instance->member, file, false, names, targets, in.count, arena, err);
}
