/* Joins the backups of an instance and its own volumes. See backup_files.h. */
#include "backup_files.h"

#include "proto/core/cleanup.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/model/storage/compression.h"

static int add_path(const struct host *host, const char *id, json_t *paths, struct error *err)
{
    AUTO(free_memory) char *path = host_backup_path(host, id, err);
    if (path == NULL) {
        return (int)err->code;
    }
    json_array_append_new(paths, json_string(path));
    return STATUS_OK;
}

int host_backup_join(struct host *host, const struct host_backup_set *set, const char *id, struct error *err)
{
    struct compression compression;
    json_auto_t *parts = json_array();
    AUTO(free_memory) char *scratch = xasprintf("%s/backups", host->state_dir);
    AUTO(free_memory) char *file = host_backup_path(host, id, err);
    /* A squashfs would lose the ACLs of parts in another format. */
    if (file == NULL || compression_read(set->compression, &compression, err) != STATUS_OK ||
        (str_eq(compression.filter, "squashfs") && compression_read("", &compression, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < set->count; i++) {
        if (add_path(host, set->files[i].id, parts, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return host__helper(host, "backup-join",
                        json_pack("{s:s, s:o, s:O, s:O}", "file", file, "compression",
                                  compression_json(&compression, scratch), "parts", parts, "list", set->list),
                        HELPER_TRANSFER_MS_MAX, NULL, err);
}
