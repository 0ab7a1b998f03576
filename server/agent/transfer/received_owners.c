/* See received_owners.h. */
#include "received_owners.h"

#include "server/agent/storage/idmaps.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include <errno.h>
#include <fts.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

static bool is_same_range(const struct id_range *a, const struct id_range *b)
{
    return a->group == b->group && a->host == b->host && a->inside == b->inside && a->size == b->size;
}

void received_owners__drop_duplicates(struct id_ranges *ids)
{
    enum { LOOK_BACK = 2 * ID_RANGES_MAX }; /* a usable map has fewer ranges */
    size_t kept = 0;
    for (size_t i = 0; i < ids->count; i++) {
        bool known = false;
        for (size_t k = 0; k < kept && k < LOOK_BACK && !known; k++) {
            known = is_same_range(&ids->items[k], &ids->items[i]);
        }
        if (!known) {
            ids->items[kept++] = ids->items[i];
        }
    }
    ids->count = kept;
}

/* ---- instances ---- */

static int adopt_file(FTS *walk, FTSENT *file, uid_t uid, gid_t gid, struct error *err)
{
    if (file->fts_level == 1 && (str_eq(file->fts_name, "rootfs") || str_prefix(file->fts_name, VOLUME_MARKS))) {
        fts_set(walk, file, FTS_SKIP);
        return STATUS_OK;
    }
    if (file->fts_info != FTS_DP && lchown(file->fts_path, uid, gid) < 0) {
        return error_errno(err, errno, "Failed to change the owner of %s", file->fts_path);
    }
    return STATUS_OK;
}

int received_owners__adopt(const struct host *host, const char *folder, const struct id_ranges *ids, struct error *err)
{
    const int64_t uid = id_ranges_outside(ids, false, 0), gid = id_ranges_outside(ids, true, 0);
    if (uid < 0 || gid < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The other server's ID map has no root user or no root group");
    }
    char *const top[] = {(char *)(uintptr_t)folder, NULL};
    FTS *walk = chmod(folder, 0700) == 0 ? fts_open(top, FTS_PHYSICAL | FTS_NOCHDIR, NULL) : NULL;
    if (walk == NULL) {
        return error_errno(err, errno, "Failed to open %s", folder);
    }
    int status = STATUS_OK;
    for (FTSENT *file; status == STATUS_OK && (file = fts_read(walk)) != NULL;) {
        status = adopt_file(walk, file, (uid_t)uid, (gid_t)gid, err);
    }
    fts_close(walk);
    if (status != STATUS_OK) {
        return status;
    }
    return idmap__record(host, folder, ids, err);
}

/* ---- custom volumes ---- */

/* Maps the ids below the first range of the container's root to themselves. Earlier ranges take precedence. */
static void add_unshifted(struct id_ranges *ids, bool group)
{
    const int64_t root = id_ranges_outside(ids, group, 0);
    if (root > 0) {
        ids->items = xrealloc(ids->items, (ids->count + 1) * sizeof *ids->items);
        ids->items[ids->count++] = (struct id_range){.group = group, .host = 0, .inside = 0, .size = root};
    }
}

void received_owners__add_unshifted(struct id_ranges *ids)
{
    add_unshifted(ids, false);
    add_unshifted(ids, true);
}

int received_owners__shift(struct host *host, const char *folder, const char *sender, const struct id_ranges *to,
                           struct error *err)
{
    struct id_ranges from = {0};
    json_t *list = str_empty(sender) ? json_array() : json_loads(sender, 0, NULL);
    int status = id_ranges_read(list, &from, err);
    json_decref(list);
    if (status != STATUS_OK) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The volume's volatile.idmap.last is not a valid ID map");
    }
    received_owners__add_unshifted(&from);
    status = idmap__record(host, folder, &from, err);
    id_ranges_free(&from);
    if (status != STATUS_OK) {
        return status;
    }
    json_t *request =
        json_pack("{s:s, s:o, s:I}", "volume", folder, "to", id_ranges_json(to), "size", (json_int_t)host->map.size);
    return host__helper(host, "shift", request, HELPER_SHIFT_MS_MAX, NULL, err);
}
