/* See drive_rbd.h. The key reaches QEMU through its monitor, and QEMU's copy of it is deleted once librbd has it. */
#include "drive_rbd.h"

#include "drives.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/agent/system/conditions.h"
#include "server/model/advice.h"
#include <unistd.h>

#define SECRET "ceph-key"

enum { MONITOR_PORT = 3300, OLD_MONITOR_PORT = 6789 };

void drive_rbd__release(const struct part_owner *owner, const char *node)
{
    /* A supervisor that has exited holds nothing. */
    qemu__call(owner->host, owner->key, json_pack("{s:s, s:s}", "command", "release-disk", "id", node), -1,
               QEMU_CALL_MS_MAX, NULL, ERROR_IGNORED);
}

static json_t *describe_range(int first, int last)
{
    return json_pack("{s:i, s:i}", "first", first, "last", last);
}

/* Monitors that are added later have the default ports. */
static int hold_disk(const struct part_owner *owner, const char *node, const struct raw_image_access *access, int lock,
                     struct error *err)
{
    json_t *ports =
        json_pack("[o, o, o]", describe_range(access->first_osd_port, access->last_osd_port),
                  describe_range(MONITOR_PORT, MONITOR_PORT), describe_range(OLD_MONITOR_PORT, OLD_MONITOR_PORT));
    for (size_t i = 0; i < access->monitor_count; i++) {
        json_array_append_new(ports, describe_range(access->monitors[i].port, access->monitors[i].port));
    }
    return qemu__call(owner->host, owner->key,
                      json_pack("{s:s, s:s, s:o}", "command", "hold-disk", "id", node, "ports", ports), lock,
                      QEMU_CALL_MS_MAX, NULL, err);
}

static json_t *describe_node(const json_t *common, const struct raw_image_access *access, int64_t size)
{
    json_t *servers = json_array(), *options = json_copy((json_t *)common);
    for (size_t i = 0; i < access->monitor_count; i++) {
        json_array_append_new(servers, json_pack("{s:s, s:o}", "host", access->monitors[i].host, "port",
                                                 json_sprintf("%d", access->monitors[i].port)));
    }
    json_t *image =
        json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:o}", "driver", "rbd", "pool", access->pool, "image", access->image,
                  "user", access->user, "key-secret", SECRET, "conf", "/dev/null", "server", servers);
    json_object_update_new(
        options,
        size > 0 ? json_pack("{s:s, s:I, s:o}", "driver", "raw", "size", (json_int_t)size, "file", image) : image);
    return options;
}

static void delete_secret(const struct part_owner *owner)
{
    hardware__run(owner, "object-del", json_pack("{s:s}", "id", SECRET), ERROR_IGNORED); /* it may not exist */
}

static int open_image(const struct part_owner *owner, const json_t *common, const struct raw_image_access *access,
                      int64_t size, struct error *err)
{
    delete_secret(owner); /* of an interrupted attempt */
    int status = hardware__run(
        owner, "object-add",
        json_pack("{s:s, s:s, s:s, s:s}", "qom-type", "secret", "id", SECRET, "format", "base64", "data", access->key),
        err);
    if (status == STATUS_OK) {
        status = hardware__run(owner, "blockdev-add", describe_node(common, access, size), err);
        delete_secret(owner);
    }
    return status;
}

static int add_granted(const struct part_owner *owner, const char *volume, const json_t *common, int64_t size, int lock,
                       const struct raw_image_access *access, bool *added, struct error *err)
{
    const char *node = part_text(common, "node-name");
    struct error why = ERROR_INIT;
    const int status = hold_disk(owner, node, access, lock, &why);
    if (status == STATUS_UNIMPLEMENTED) { /* the host does not let the supervisor create QEMU's sockets */
        log_warn("machine.rbd", "instance=%s text=\"%s; QEMU uses the disk's file, which is slower\"", owner->key,
                 why.text);
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    if (open_image(owner, common, access, size, err) != STATUS_OK ||
        raw_image__record_machine(volume, err) != STATUS_OK) {
        drives__remove_back_end(owner, node, ERROR_IGNORED); /* no device has it, so it stays unused at worst */
        return (int)err->code;
    }
    *added = true;
    return STATUS_OK;
}

/* A machine that another member has created must be able to fail over to this one. */
static bool check_module(void)
{
    const struct condition condition = {
        .kind = WARNING_CEPH,
        .part = "librbd",
        .cause = "QEMU lacks its module for Ceph, so virtual machines reach their disks through a slower file.",
        .advice = PLAIN_ADVICE("Install the package qemu-block-extra on this member, and restart those machines.")};
    const bool installed = raw_image__has_qemu_module();
    (installed ? condition_clear : condition_set)(&condition);
    return installed;
}

static int is_arriving(const struct part_owner *owner, bool *arrives, struct error *err)
{
    json_t *state = NULL;
    const int status = qemu__qmp(owner->host, owner->key, "query-status", NULL, -1, &state, err);
    *arrives = str_eq(part_text(state, "status"), "inmigrate");
    json_decref(state);
    return status;
}

int drive_rbd__add(const struct part_owner *owner, const char *volume, const json_t *common, int64_t size, bool *added,
                   struct error *err)
{
    bool arrives = false;
    int lock = -1;
    *added = false;
    if (is_arriving(owner, &arrives, err) != STATUS_OK || raw_image__take(volume, arrives, &lock, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct raw_image_access access;
    struct arena arena;
    arena_init(&arena);
    const bool failed =
        check_module() && (raw_image__grant(volume, &arena, &access, err) != STATUS_OK ||
                           add_granted(owner, volume, common, size, lock, &access, added, err) != STATUS_OK);
    arena_clear(&arena);
    close(lock);
    return failed ? (int)err->code : STATUS_OK;
}
