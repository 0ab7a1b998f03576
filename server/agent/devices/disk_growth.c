/* See disk_growth.h. */
#include "disk_growth.h"

#include "device_parts.h"
#include "devices.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/storage/volumes.h"
#include "server/model/instance_type.h"
#include <stdlib.h>

static int admit(const struct part_owner *owner, int64_t until_ms, struct error *err)
{
    if (instances__await_idle(owner->host, owner->key, until_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    return unsettled_move__admit_change(owner->host, owner->key, err);
}

/* Waits for a save of the state, and refuses during a move: once it has written its state, QEMU 7.2 aborts on a
 * resize, even to the size that the disk has. */
static int grow_part(const struct part_owner *owner, const json_t *part, struct error *err)
{
    struct instance *one = NULL;
    if (instances__enter_key(owner->host, owner->key, &one, err) != STATUS_OK) {
        return err->code == STATUS_NOT_FOUND ? STATUS_OK : (int)err->code;
    }
    int status = unsettled_move__admit_change(owner->host, owner->key, err);
    if (status == STATUS_OK && instances__alive(instances__look(owner->host, one, NULL))) {
        status = parts__kind(part)->grow(owner, part, err);
    }
    instances__leave(owner->host, one);
    return status;
}

static int grow_parts(const struct part_owner *owner, const char *source, struct growth_step step, struct error *err)
{
    json_t *parts = devices__recorded(owner->host, owner->key, "now");
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(parts) && status == STATUS_OK; i++) {
        const json_t *part = json_array_get(parts, i);
        const struct part_kind *kind = parts__kind(part);
        if (kind != NULL && kind->grow != NULL && str_eq(part_text(part, "source"), source)) {
            status = step.admit ? admit(owner, step.until_ms, err) : grow_part(owner, part, err);
        }
    }
    json_decref(parts);
    return status;
}

int disk_growth__volume(struct host *host, const char *volume, struct growth_step step, struct error *err)
{
    struct arena arena;
    InstanceStatus **list = NULL;
    size_t count = 0;
    int status = STATUS_OK;
    arena_init(&arena);
    host_instances(host, &arena, &list, &count);
    const char *source = arena_printf(&arena, "%s/rootfs", volume);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        char *key = instances__key(list[i]->project, list[i]->name);
        const struct part_owner owner = {host, key, 0};
        struct error why = ERROR_INIT;
        if (instances__alive((int)list[i]->status_code) && list[i]->init_pid == 0 &&
            grow_parts(&owner, source, step, &why) != STATUS_OK && why.cause != CAUSE_NOBODY_THERE) {
            *err = why;
            status = error_prefix(err, "Failed to resize the disk of instance \"%s\"", list[i]->name);
        }
        free(key);
    }
    arena_clear(&arena);
    return status;
}

int disk_growth__root(struct host *host, const InstanceSpec *spec, struct growth_step step, struct error *err)
{
    char *volume = NULL;
    if (!instance_type_is_machine(spec->type) || volumes__root_size(spec) == 0) { /* no size, or an unchanged root */
        return STATUS_OK;
    }
    const int status = volumes__root(host, spec, &volume, err) == STATUS_OK
                           ? disk_growth__volume(host, volume, step, err)
                           : (int)err->code;
    free(volume);
    return status;
}
