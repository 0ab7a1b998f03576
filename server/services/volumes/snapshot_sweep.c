/* The leader's sweep of custom volumes' snapshots: takes those that are due, removes those that have expired or were
 * never finished. On the sweep's thread. */
#include "snapshot_names.h"
#include "snapshot_schedule.h"
#include "volumes.h"

#include <inttypes.h>
#include <string.h>

/* ---- removing ---- */

struct expired {
    int64_t id, volume_id;
    struct volume *volume;
    const char *name;
};

struct sweep {
    struct arena *arena;
    int64_t now_ns, orphans; /* those whose operation has ended without a last word */
    struct expired list[SNAPSHOTS_SWEEP_MAX];
    size_t count;
};

#define ORPHANS "operation <> '' AND operation NOT IN (SELECT uuid FROM operations)"

static int look(struct sql *sql, void *ud, struct error *err)
{
    struct sweep *in = ud;
    in->count = 0;
    if (volume_snapshots_ready(sql, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT id, storage_volume_id, name FROM storage_volumes_snapshots WHERE "
                                   "operation = '' AND expiry_date > 0 AND expiry_date <= ?1 ORDER BY expiry_date",
                                   "i", in->now_ns);
    while (in->count < SNAPSHOTS_SWEEP_MAX && sql_next(s)) {
        if (!busy_is(BUSY_VOLUME, sql_int(s, 1))) { /* else in a later round */
            in->list[in->count++] = (struct expired){
                .id = sql_int(s, 0), .volume_id = sql_int(s, 1), .name = arena_strdup(in->arena, sql_text(s, 2))};
        }
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        status = volume_load(sql, in->list[i].volume_id, in->arena, &in->list[i].volume, err);
    }
    return status == STATUS_OK ? sql_get_int(sql, &in->orphans, err,
                                             "SELECT count(*) FROM storage_volumes_snapshots WHERE " ORPHANS, "")
                               : status;
}

static int write_orphans(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct arena *arena = ((struct sweep *)ud)->arena;
    struct volume_snapshot_filter *list = NULL;
    size_t count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id FROM storage_volumes_snapshots WHERE " ORPHANS, "");
    while (sql_next(s)) {
        list = arena_grow(arena, list, count, sizeof *list);
        list[count++] = (struct volume_snapshot_filter){.id = sql_int(s, 0)};
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = volume_snapshots_drop(sql, &list[i], NULL, err);
    }
    return status;
}

struct expiry {
    const struct expired *expired;
    int64_t now_ns, count;
};

/* Somebody else may have been faster, or have changed its end. */
static int write_expired(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct expiry *in = ud;
    struct volume_snapshot_filter filter = {.operation = ""};
    in->count = 0;
    int status = sql_get_int(sql, &filter.id, err,
                             "SELECT id FROM storage_volumes_snapshots WHERE id = ?1 AND expiry_date > 0 AND "
                             "expiry_date <= ?2",
                             "ii", in->expired->id, in->now_ns);
    if (status != STATUS_OK) {
        return status == STATUS_NOT_FOUND ? STATUS_OK : status;
    }
    status = volume_snapshots_drop(sql, &filter, &in->count, err);
    if (status == STATUS_OK && in->count > 0) {
        volume_lifecycle(NULL, "storage-volume-snapshot-deleted", in->expired->volume, in->expired->name, NULL);
    }
    return status;
}

static int expire(const struct sweep *sweep, const struct expired *expired, struct error *err)
{
    struct expiry in = {.expired = expired, .now_ns = sweep->now_ns};
    if (busy_enter(BUSY_VOLUME, expired->volume->id, "snapshot", NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = daemon_write(the_daemon, NULL, write_expired, &in, NULL, NULL, NULL, err);
    busy_leave(BUSY_VOLUME, expired->volume->id);
    return status;
}

static void remove_expired(void)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    arena_init(&arena);
    struct sweep *in = arena_alloc(&arena, sizeof *in);
    in->arena = &arena;
    in->now_ns = time_unix_ns();
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, look, in, NULL, &err);
    if (status == STATUS_OK && in->orphans > 0) {
        status = daemon_write(the_daemon, NULL, write_orphans, in, NULL, NULL, NULL, &err);
    }
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        status = expire(in, &in->list[i], &err);
    }
    if (status != STATUS_OK) {
        log_info("volumes.snapshots", "error=\"%s\"", err.text); /* again in the next round */
    }
    arena_clear(&arena);
}

/* ---- taking ---- */

struct due {
    struct arena *arena;
    struct snapshot_minutes minutes;
    const struct snapshot_waits *waits;
    struct volume **list;
    int64_t *when; /* of each: the last minute that asked for it */
    size_t count;
};

static int look_due(struct sql *sql, void *ud, struct error *err)
{
    struct due *in = ud;
    int64_t *ids = NULL;
    size_t count = 0;
    in->when = NULL;
    in->count = 0;
    if (volume_snapshots_ready(sql, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT v.id, v.creation_date, c.value FROM storage_volumes_config c JOIN "
                                   "storage_volumes v ON v.id = c.storage_volume_id WHERE c.key = 'snapshots.schedule' "
                                   "AND v.type = 2 AND v.term = 0",
                                   "");
    while (sql_next(s)) {
        int64_t when = snapshot_due(&in->minutes, sql_text(s, 2), sql_int(s, 0), sql_int(s, 1));
        when = when != 0 ? when : snapshot_waits_since(in->waits, sql_int(s, 0));
        if (when != 0) {
            ids = arena_grow(in->arena, ids, count, sizeof *ids);
            in->when = arena_grow(in->arena, in->when, count, sizeof *in->when);
            ids[count] = sql_int(s, 0);
            in->when[count++] = when;
        }
    }
    int status = sql_done(s, err);
    in->list = arena_alloc(in->arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = volume_load(sql, ids[i], in->arena, &in->list[i], err);
        in->count = i + 1;
    }
    return status;
}

static int take(const struct volume *volume, int64_t when, struct arena *arena)
{
    struct error err = ERROR_INIT;
    Covey__V1__CreateStorageVolumeSnapshotRequest request = COVEY__V1__CREATE_STORAGE_VOLUME_SNAPSHOT_REQUEST__INIT;
    request.pool = (char *)volume->pool;
    request.type = "custom";
    request.volume = (char *)volume->name;
    request.project = (char *)volume->project;
    request.target = (char *)(daemon_clustered(the_daemon) ? volume->member_name : "");
    const struct snapshot_occasion asked = {
        .service = "covey.v1.StorageVolumes",
        .method = "CreateStorageVolumeSnapshot",
        .request = &request.base,
        .occasion = arena_printf(arena, "schedule volume %" PRId64 " %" PRId64, volume->id, when)};
    if (busy_is(BUSY_VOLUME, volume->id)) { /* the operation would give up, and nobody hear of it */
        return STATUS_FAILED_PRECONDITION;
    }
    const int status = snapshot_ask(&asked, arena, &err);
    if (status != STATUS_OK && status != STATUS_FAILED_PRECONDITION) {
        log_warn("volumes.schedule", "volume=%s pool=%s error=\"%s\"", volume->name, volume->pool, err.text);
    }
    return status;
}

static void take_due(void)
{
    static int64_t last; /* minute that was looked at */
    static struct snapshot_waits waits;
    struct snapshot_waits next = {0};
    struct arena arena;
    struct error err = ERROR_INIT;
    struct due in = {.arena = &arena, .waits = &waits};
    if (!snapshot_minutes_next(&last, &in.minutes) && waits.count == 0) {
        return;
    }
    arena_init(&arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, look_due, &in, NULL, &err) != STATUS_OK) {
        log_warn("volumes.schedule", "error=\"%s\"", err.text);
        in.count = 0;
    }
    for (size_t i = 0; i < in.count; i++) {
        snapshot_answered(&next, in.list[i]->id, in.when[i], take(in.list[i], in.when[i], &arena));
    }
    snapshot_round_ended(&waits, &next);
    arena_clear(&arena);
}

void volume_snapshots_sweep(void)
{
    remove_expired();
    take_due();
}
