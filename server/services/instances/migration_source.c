/* Another server as the source of a new instance. */
#include "create.h"
#include "root_transfer.h"
#include "server/services/transfer/migration.h"
#include <string.h>

static int check_migration(const Covey__V1__InstanceSource *source, struct error *err)
{
    if (source->live) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Unable to perform container live migration. CRIU isn't installed on the destination server");
    }
    if (source_is_pushed(source)) {
        return STATUS_OK;
    }
    if (strcmp(source->mode, "pull") != 0) {
        return error_set(err, STATUS_UNIMPLEMENTED, "Mode \"%.64s\" not implemented", source->mode);
    }
    return migration_check_pull(source->operation, source->n_websockets, err);
}

/* The request has the sender's volatile keys. The ID map and the power state are decided again here. */
static int drop_sender_state(struct sql *sql, struct creation *creation, struct error *err)
{
    static const char *const keys[] = {"volatile.last_state.idmap", "volatile.idmap.base", "volatile.idmap.current",
                                       "volatile.idmap.next", "volatile.last_state.power"};
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        settings_set(&creation->own.config, keys[i], NULL, creation->arena);
    }
    const char *image = settings_get(&creation->own.config, "volatile.base_image");
    creation->base_image = image != NULL ? image : "";
    return STATUS_OK;
}

struct arrival {
    const struct transfer *transfer;
    const struct instance *instance;
};

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct arrival *arrival = ud;
    return root_transfer_begin(sql, arrival->transfer, arrival->instance, err);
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
    if (transfer_write(transfer, "coming", write_begin, &(struct arrival){transfer, instance}, err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfer_run(transfer, err);
}

static void confirm_to_sender(struct op *op, const struct instance *instance)
{
    migration_confirm(instance->member, op_uuid(op));
}

const struct instance_source source_migration = {.has_original = true,
                                                 .links_snapshots = true,
                                                 .trigger = "copy",
                                                 .check = check_migration,
                                                 .adjust = drop_sender_state,
                                                 .fill = receive_volumes,
                                                 .resume_created = confirm_to_sender};
