/* See backup_pause.h. */
#include "backup_pause.h"

#include "disk_users.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/agent/storage/quiesce.h"
#include "server/model/backups/consistency.h"
#include "stable_read.h"
#include "writers.h"

/* The root comes first. */
struct paused_volumes {
    struct opened_volume *items;
    size_t count;
};

static int open_volumes(const struct backup_pause *pause, struct paused_volumes *out, struct error *err)
{
    for (size_t i = 0; i < pause->count; i++) {
        const VolumeSpec *spec = pause->volumes[i];
        if (spec == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "A part of the set has no volume");
        }
        if (volume__is_root(spec) != (i == 0)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "A set must begin with its only instance");
        }
        if (volume__open_existing(pause->host, spec, VOLUME_FILES, &out->items[out->count++], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static bool is_any_in_use(const struct paused_volumes *volumes)
{
    for (size_t i = 0; i < volumes->count; i++) {
        if (stable_read__is_in_use(&volumes->items[i])) {
            return true;
        }
    }
    return false;
}

/* A raw image in a shared pool belongs to its machine while that runs. */
static int check_readable(const struct opened_volume *volume, const InstanceSpec *own, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const InstanceSpec *machine = disk_users__find_writer(volume->pool.host, volume->spec, volume->path, &arena);
    const bool is_foreign =
        machine != NULL && (!str_eq(machine->project, own->project) || !str_eq(machine->name, own->name));
    if (is_foreign || (raw_image__exists(volume->path) && stable_read__is_in_use(volume))) {
        error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                      "A disk in storage pool \"%s\" is in use, and cannot be read at the same instant as the rest",
                      volume->spec->pool->name);
        return error_hint(err, "stop its machine, or accept inconsistent backups with backups.freeze=false");
    }
    return writers__apply_to(volume->spec) ? writers__check_local(volume->spec, err) : STATUS_OK;
}

static int pause_all(const struct paused_volumes *volumes, struct writers *writers, struct quiesce *quiesce,
                     struct error *err)
{
    const InstanceSpec *own = &volumes->items[0].instance;
    for (size_t i = 0; i < volumes->count; i++) {
        if (check_readable(&volumes->items[i], own, err) != STATUS_OK ||
            writers__watch(writers, &volumes->items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (writers__hold_own(writers, own, quiesce, err) != STATUS_OK || writers__hold(writers, err) != STATUS_OK) {
        return (int)err->code;
    }
    log_warn("backup.pause", "project=%s instance=%s text=\"paused until all is read\"", own->project, own->name);
    quiesce__freeze_guest(quiesce);
    if (quiesce__pause(quiesce, err) != STATUS_OK) {
        return (int)err->code;
    }
    writers__pause(writers);
    return STATUS_OK;
}

static int use_paused(struct backup_pause *pause, const struct paused_volumes *volumes, struct error *err)
{
    struct writers writers = {.host = pause->host};
    struct quiesce quiesce = {.consistency = ""};
    const int status =
        pause_all(volumes, &writers, &quiesce, err) == STATUS_OK ? pause->use(pause->ud, err) : (int)err->code;
    const char *shared = writers__resume(&writers);
    quiesce__resume(&quiesce);
    pause->consistency = consistency_combine(quiesce.consistency, shared);
    writers__end(&writers);
    quiesce__end(&quiesce);
    return status;
}

int backup_pause_run(struct backup_pause *pause, struct error *err)
{
    struct paused_volumes volumes = {.items = xcalloc(pause->count, sizeof *volumes.items)};
    int status = open_volumes(pause, &volumes, err);
    pause->consistency = "";
    pause->was_needed = status == STATUS_OK && is_any_in_use(&volumes);
    if (pause->was_needed) {
        status = use_paused(pause, &volumes, err);
    }
    for (size_t i = 0; i < volumes.count; i++) {
        volume__close(&volumes.items[i]);
    }
    free(volumes.items);
    return status;
}
