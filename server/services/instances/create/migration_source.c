/* Another server as the source of a new instance. */
#include "create.h"
#include "migration_volumes.h"
#include "server/core/base/timestamp.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/transfer/migration.h"
#include <fnmatch.h>
#include <stdcountof.h>
#include <string.h>

static int check_migration(const Covey__V1__InstanceSource *source, struct error *err)
{
    if (source->live) {
        return error_because(
            err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
            "Unable to perform container live migration. CRIU isn't installed on the destination server");
    }
    if (migration_check_links(source->hard_links.len, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (source_is_pushed(source)) {
        return STATUS_OK;
    }
    if (strcmp(source->mode, "pull") != 0) {
        return error_set(err, STATUS_UNIMPLEMENTED, "Mode \"%.64s\" not implemented", source->mode);
    }
    return migration_check_pull(source->operation, source->n_websockets, err);
}

/* LXD writes "never" as the year 1 or 1970. */
static bool is_real_time(const Google__Protobuf__Timestamp *time)
{
    return time != NULL && time->seconds > 0;
}

/* The request has the sender's volatile keys. The ID map and the power state are decided again here. */
static int drop_sender_state(struct sql *sql, struct creation *creation, struct error *err)
{
    static const char *const keys[] = {"volatile.last_state.idmap", "volatile.idmap.base", "volatile.idmap.current",
                                       "volatile.idmap.next", "volatile.last_state.power"};
    for (size_t i = 0; i < countof(keys); i++) {
        settings_set(&creation->own.config, keys[i], NULL, creation->arena);
    }
    const char *image = settings_get(&creation->own.config, "volatile.base_image");
    creation->base_image = image != NULL ? image : "";
    const Covey__V1__InstanceSource *source = creation->request->source;
    creation->snapshot_count = source_has_snapshots(source) ? source->n_snapshots : 0;
    return source->keep_identity && is_real_time(source->created_at)
               ? timestamp_read(source->created_at, "source.created_at", &creation->created_ns, err)
               : STATUS_OK;
}

static void keep_sender_identity(struct sql *sql, struct creation *creation)
{
    const Covey__V1__CreateInstanceRequest *request = creation->request;
    struct settings sent = {0}, *config = &creation->own.config;
    if (!request->source->keep_identity) {
        return;
    }
    settings_from_map(&sent, request->config, request->n_config, creation->arena);
    for (size_t i = 0; i < sent.count; i++) {
        if (fnmatch("volatile.*.name", sent.items[i].key, 0) == 0) {
            settings_set(config, sent.items[i].key, sent.items[i].value, creation->arena);
        }
    }
    settings_set(config, GUEST_ID_KEY, settings_get(&sent, GUEST_ID_KEY), creation->arena);
    settings_set(config, TEMPLATE_TRIGGER, settings_get(&sent, TEMPLATE_TRIGGER), creation->arena);
    settings_set(config, "volatile.uuid", settings_get(&sent, "volatile.uuid"), creation->arena);
}

static int check_uuid(struct sql *sql, int64_t id, const char *uuid, struct error *err)
{
    int64_t holders = 0;
    if (!uuid_valid(uuid)) {
        return error_invalid(err, "config.volatile.uuid", "volatile.uuid: \"%.64s\" is not a UUID", uuid);
    }
    if (sql_get_int(sql, &holders, err,
                    "SELECT count(*) FROM instances_config WHERE key = 'volatile.uuid' AND value = ?1"
                    " AND instance_id <> ?2",
                    "si", uuid, id) != STATUS_OK) {
        return (int)err->code;
    }
    return holders > 0 ? error_set(err, STATUS_ALREADY_EXISTS, "volatile.uuid: another instance has %s", uuid)
                       : STATUS_OK;
}

/* A root volume is normally named after its instance's UUID. A kept UUID may have named a volume before, and hosts
 * refuse to create a volume that they have removed, so the volume gets an ID of its own. */
static int store_identity(struct sql *sql, struct creation *creation, int64_t id, const char *operation,
                          struct error *err)
{
    const Covey__V1__InstanceSource *source = creation->request->source;
    int64_t last_used_ns = 0;
    char volume[37];
    if (!source->keep_identity) {
        return STATUS_OK;
    }
    uuid_new(volume);
    if (check_uuid(sql, id, settings_get(&creation->own.config, "volatile.uuid"), err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE instances SET volume = ?2 WHERE id = ?1", "is", id, volume) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_real_time(source->last_used_at)) {
        return STATUS_OK;
    }
    if (timestamp_read(source->last_used_at, "source.last_used_at", &last_used_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET last_use_date = ?2 WHERE id = ?1", "ii", id, last_used_ns);
}

static int adjust_settings(struct sql *sql, struct creation *creation, struct error *err)
{
    return drop_sender_state(sql, creation, err) == STATUS_OK ? migration_volumes_await(sql, creation, err)
                                                              : (int)err->code;
}

static int insert_rows(struct sql *sql, struct creation *creation, int64_t id, const char *operation, struct error *err)
{
    return store_identity(sql, creation, id, operation, err) == STATUS_OK
               ? migration_volumes_insert(sql, creation, id, err)
               : (int)err->code;
}

struct arrival {
    struct migration_volumes volumes;
    const struct instance *instance;
};

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct arrival *arrival = ud;
    if (root_transfer_begin(sql, arrival->volumes.root, arrival->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    return migration_volumes_begin(sql, &arrival->volumes, arrival->instance->id, err);
}

static int receive_volumes(struct transfer *transfer, const struct instance *instance,
                           const Covey__V1__InstanceSource *source, struct error *err)
{
    if (root_transfer_from_server(transfer, instance->member, source, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (source_has_snapshots(source)) {
        transfer_add_offered(transfer);
    }
    struct arrival arrival = {{transfer, source}, instance};
    if (migration_volumes_read(&arrival.volumes, err) != STATUS_OK ||
        transfer_write(transfer, "coming", write_begin, &arrival, err) != STATUS_OK ||
        transfer_run(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return migration_volumes_run(&arrival.volumes, err);
}

static void confirm_to_sender(struct op *op, const struct instance *instance)
{
    migration_confirm(instance->member, op_uuid(op));
}

const struct instance_source source_migration = {.has_original = true,
                                                 .links_snapshots = true,
                                                 .trigger = "copy",
                                                 .check = check_migration,
                                                 .adjust = adjust_settings,
                                                 .keep_volatile = keep_sender_identity,
                                                 .insert = insert_rows,
                                                 .fill = receive_volumes,
                                                 .resume_created = confirm_to_sender};

static int fill_later(struct transfer *transfer, const struct instance *instance,
                      const Covey__V1__InstanceSource *source, struct error *err)
{
    return source_none.fill(transfer, instance, source, err);
}

const struct instance_source source_placeholder = {.has_original = true,
                                                   .trigger = "copy",
                                                   .adjust = drop_sender_state,
                                                   .keep_volatile = keep_sender_identity,
                                                   .insert = store_identity,
                                                   .fill = fill_later};
