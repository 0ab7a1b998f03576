/* See disks.h. Nothing here fails a backup. Without a state, the helper reads the whole disk. */
#include "disks.h"

#include "proto/core/json_text.h"
#include "server/agent/system/host_context.h"

/* The copies in `in` get the states, which the record must not have. */
static void add_states(const struct restic_disks *disks, json_t *in)
{
    json_t *volumes = json_deep_copy(json_object_get(in, "volumes"));
    const size_t last = json_array_size(volumes) - 1;
    for (size_t i = 0; i < last; i++) {
        json_t *volume = json_array_get(volumes, i);
        json_t *state = backup_bases__describe_snapshot(&disks->disk, disks->view, json_text(volume, "volume"));
        json_object_set_new(volume, "state", state != NULL ? state : json_null());
    }
    if (disks->view != NULL) {
        json_object_set(json_array_get(volumes, last), "state", disks->view);
    }
    json_object_set_new(in, "volumes", volumes);
    json_t *base = backup_bases__describe_base(&disks->disk, disks->view);
    if (base != NULL) {
        json_object_set_new(in, "base", base);
    }
}

void restic_disks__begin(struct host *host, const struct restic_saving *saving, const char *owner, json_t *in,
                         struct restic_disks *out)
{
    const size_t count = json_array_size(saving->volumes);
    *out = (struct restic_disks){.disk = {.pool = &out->pool, .owner = owner}};
    if (count == 0 || !host__name_ok(owner)) {
        return;
    }
    random_hex(out->id, RESTIC_DISK_ID_BYTES);
    json_object_set_new(in, "disk_id", json_string(out->id));
    out->disk.view = json_text(json_array_get(saving->volumes, count - 1), "volume");
    if (pool__open(host, saving->pool, &out->pool, ERROR_IGNORED) == STATUS_OK) {
        out->view = backup_bases__describe_view(&out->disk);
        add_states(out, in);
    }
}

static long long number_in(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static void finish(const struct restic_disks *disks, const json_t *saved)
{
    struct error err = ERROR_INIT;
    if (json_object_get(saved, "disks") == NULL) {
        log_warn("restic.disk", "volume=%s text=\"the disk was read in full, and stored as one file: %s\"",
                 disks->disk.owner, json_text(saved, "obstacle"));
        return;
    }
    log_info("restic.disk", "volume=%s read_bytes=%lld reread_bytes=%lld reread_ms=%lld", disks->disk.owner,
             number_in(saved, "read_bytes"), number_in(saved, "reread_bytes"), number_in(saved, "reread_ms"));
    crash_point("backup:before-base");
    if (disks->view != NULL && backup_bases__keep(&disks->disk, disks->view, disks->id, &err) != STATUS_OK) {
        log_warn("backup.base", "volume=%s error=\"%s\"", disks->disk.owner, err.text);
    }
}

void restic_disks__end(struct restic_disks *disks, const json_t *saved)
{
    if (*disks->id == '\0') {
        return;
    }
    if (saved != NULL) {
        finish(disks, saved);
    }
    json_decref(disks->view);
    pool__close(&disks->pool);
}
