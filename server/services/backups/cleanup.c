/* Deletes the superseded backups of a target on request. On the leader; blocks on the target. See superseded.h. */
#include "superseded.h"

#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "stored.h"
#include <string.h>

struct cleanup {
    struct rpc_call *call;
    struct arena *arena;
    const Covey__V1__CleanStoredBackupsRequest *request;
    struct bucket bucket;
    struct superseded_survey survey;
    struct cleanup_query query;
    struct cleanup_item *items;
    Covey__V1__BackupCleanup *shown;
};

static void add_note(const struct cleanup *in, const char *text)
{
    in->shown->notes = arena_grow(in->arena, in->shown->notes, in->shown->n_notes, sizeof text);
    in->shown->notes[in->shown->n_notes++] = (char *)text;
}

/* Sets the whole ID of the requested cluster, or "" for this one. */
static int find_cluster(struct cleanup *in, struct error *err)
{
    const struct backup_catalog *listed = &in->survey.listed;
    const char *wanted = in->request->cluster;
    const struct stored *last = NULL;
    in->query.cluster = "";
    for (size_t i = 0; i < listed->count && !str_empty(wanted); i++) {
        const struct stored *one = &listed->backups[i];
        if (!str_prefix(one->name.cluster, wanted)) {
            continue;
        }
        if (last != NULL && !str_eq(last->name.cluster, one->name.cluster)) {
            return error_invalid(err, "cluster", "cluster: must select one cluster, but fits both %s and %s",
                                 last->name.cluster, one->name.cluster);
        }
        last = last == NULL || one->order > last->order ? one : last;
    }
    if (last == NULL && !str_empty(wanted)) {
        return error_set(err, STATUS_NOT_FOUND, "%s has no backups of a cluster \"%.64s\"", in->bucket.label, wanted);
    }
    if (last != NULL && !str_eq(last->name.cluster, in->survey.live.cluster)) {
        in->query.cluster = last->name.cluster;
        add_note(in, arena_printf(in->arena,
                                  "Cluster %s has stored its last backup here at %s. Make sure that it is no longer in "
                                  "service.",
                                  last->name.cluster, stored_time_text(last, in->arena)));
    }
    return STATUS_OK;
}

static void note_other_clusters(const struct cleanup *in)
{
    const struct backup_catalog *listed = &in->survey.listed;
    const char *previous = NULL;
    for (size_t i = 0; i < listed->count && *in->query.cluster == '\0'; i++) {
        const char *cluster = listed->by_object[i]->name.cluster;
        if (!str_eq(cluster, previous) && !str_eq(cluster, in->survey.live.cluster)) {
            add_note(in,
                     arena_printf(in->arena,
                                  "The backups of another cluster are left alone; choose the cluster %s to clean them.",
                                  cluster));
        }
        previous = cluster;
    }
}

static void show_plan(const struct cleanup *in)
{
    const struct backup_catalog *listed = &in->survey.listed;
    Covey__V1__BackupCleanup *shown = in->shown;
    struct buf deletions = {0};
    char digest[65];
    buf_puts(&deletions, in->bucket.name);
    shown->backups = arena_alloc(in->arena, (listed->count + 1) * sizeof(void *));
    for (size_t i = 0; i < listed->count; i++) {
        const struct cleanup_item *item = &in->items[i];
        if (!item->is_selected) {
            continue;
        }
        Covey__V1__CleanedBackup *one = shown->backups[shown->n_backups++] = arena_alloc(in->arena, sizeof *one);
        covey__v1__cleaned_backup__init(one);
        one->backup = stored_show(&listed->backups[i], in->arena);
        one->backup->backup_target = (char *)in->bucket.name;
        superseded_show(one->backup, &in->survey.live, &in->survey.adopted.backups[i], in->arena);
        one->deleted = item->is_deleted;
        one->reason = (char *)(item->reason != NULL ? item->reason : "");
        if (item->is_deleted) {
            buf_printf(&deletions, "\n%s %s", one->backup->key, one->reason);
        }
    }
    sha256_hex(deletions.data, deletions.len, digest);
    shown->plan_id = arena_strdup(in->arena, digest);
    buf_free(&deletions);
}

static int make_plan(struct cleanup *in, struct error *err)
{
    const Covey__V1__CleanStoredBackupsRequest *request = in->request;
    in->query = (struct cleanup_query){
        .project = request->source_project, .source = request->source, .include_last = request->include_last};
    if (bucket_of_target(request->backup_target, in->arena, &in->bucket, err) != STATUS_OK ||
        superseded_survey(&in->bucket, NULL, 0, in->arena, &in->survey, err) != STATUS_OK ||
        find_cluster(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *obstacle = in->survey.obstacle;
    if (obstacle == NULL && *in->query.cluster != '\0') {
        obstacle = in->survey.other_obstacle;
    }
    if (obstacle != NULL && !request->include_last) { /* the backups that would stay may be damaged */
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s", obstacle);
    }
    if (obstacle != NULL) {
        add_note(in, arena_printf(in->arena, "It is not known whether the remaining backups are sound. %s", obstacle));
    }
    in->items = catalog_plan_cleanup(&in->survey.adopted, &in->survey.live, &in->query, in->arena);
    note_other_clusters(in);
    show_plan(in);
    return STATUS_OK;
}

static int delete_one(const struct cleanup *in, const struct stored *backup, struct error *err)
{
    if (rpc_call_cancelled(in->call)) {
        return error_set(err, STATUS_CANCELLED, "The request was cancelled");
    }
    AUTO(arena_clear) struct arena scratch;
    arena_init(&scratch);
    return bucket_delete_backup(&in->bucket, backup, &scratch, err);
}

/* Instances are first and configurations last, so an interruption leaves no backup without what it needs. */
static int delete_planned(const struct cleanup *in, struct error *err)
{
    const struct backup_catalog *listed = &in->survey.listed;
    size_t deleted = 0;
    for (enum stored_kind kind = STORED_INSTANCE; kind < STORED_KINDS; kind++) {
        for (size_t i = 0; i < listed->count; i++) {
            if (!in->items[i].is_deleted || listed->backups[i].name.kind != kind) {
                continue;
            }
            if (delete_one(in, &listed->backups[i], err) != STATUS_OK) {
                return error_hint(err, "backups deleted so far: %zu", deleted);
            }
            deleted++;
        }
    }
    return STATUS_OK;
}

int clean_stored_backups(struct rpc_call *call, const Covey__V1__CleanStoredBackupsRequest *request,
                         Covey__V1__BackupCleanup **response, struct error *err, void *ud)
{
    struct cleanup in = {.call = call, .arena = rpc_arena(call), .request = request};
    in.shown = arena_alloc(in.arena, sizeof *in.shown);
    covey__v1__backup_cleanup__init(in.shown);
    if (make_plan(&in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(request->plan_id) && !str_eq(request->plan_id, in.shown->plan_id)) {
        return error_set(err, STATUS_ABORTED, "The backups have changed since the plan was made; request a new plan");
    }
    if (!request->dry_run) {
        const int status = delete_planned(&in, err);
        backup_watch_deletion();
        if (status != STATUS_OK) {
            return status;
        }
    }
    *response = in.shown;
    return STATUS_OK;
}
