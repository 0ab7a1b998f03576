/* The handlers that show the catalog of a target and its choices. They block on the target. See stored.h. */
#include "stored.h"

#include "earlier_project.h"
#include "listing.h"
#include "proto/core/hint.h"
#include "proto/core/json_text.h"
#include "proto/core/time_units.h"
#include "proto/rpc/refusal.h"
#include "proto/rpc/response_warnings.h"
#include "server/core/base/timestamp.h"
#include "server/model/advice.h"
#include "server/model/backups/catalog_restore.h"
#include "server/model/keys/project_name.h"
#include "server/services/backups/recover/recover.h"
#include "superseded.h"
#include <stdlib.h>
#include <string.h>

static const char *rehearsal_result(const struct stored *backup)
{
    if (backup->failed_rehearsal) {
        return "failed";
    }
    return backup->passed_rehearsal ? "passed" : "";
}

static char *text_or_empty(const char *text)
{
    return (char *)(text != NULL ? text : "");
}

Covey__V1__StoredBackup *stored_show(const struct stored *one, struct arena *arena)
{
    Covey__V1__StoredBackup *out = arena_alloc(arena, sizeof *out);
    struct stored_name in_key = {0};
    const struct stored *damaged = catalog_damaged_part(one);
    covey__v1__stored_backup__init(out);
    out->key = (char *)one->key;
    out->cluster = (char *)(stored_parse(one->key, arena, &in_key) ? in_key.cluster : one->name.cluster);
    out->kind = (char *)stored_kind_name(one->name.kind);
    out->project = (char *)one->name.project;
    out->pool = (char *)one->name.pool;
    out->name = (char *)one->name.name;
    out->created_at = timestamp_make(one->name.created_ms * NS_PER_MS, arena);
    out->format = one->name.restic ? "restic" : "archive";
    out->size = one->name.restic ? 0 : one->size;
    out->scheduled = one->name.scheduled;
    out->encrypted = one->name.encrypted;
    out->epoch = one->name.epoch;
    out->source_id = one->name.id;
    out->set = (char *)(one->instance != NULL ? one->instance->key : "");
    out->consistency = text_or_empty(one->facts.consistency);
    out->omitted = text_or_empty(one->facts.omitted);
    out->order = one->order;
    out->newest = one->is_newest;
    out->future = one->is_future;
    out->verdict = (char *)verdict_name(one->verdict.kind);
    out->verdict_reason = text_or_empty(one->verdict.reason);
    out->verdict_failed = one->verdict.failed;
    out->missing_volumes = catalog_missing_volumes(one);
    out->damaged_volumes = damaged != NULL && damaged != one;
    out->rehearsal = (char *)rehearsal_result(one);
    if (one->name.scheduled) {
        out->hold = (char *)backup_hold_name(one->hold);
        out->hold_reason = (char *)catalog_explain_hold(one, arena);
    }
    out->empty = one->facts.empty;
    out->backup_target = text_or_empty(one->target);
    return out;
}

static Covey__V1__BackupNote **show_notes(const struct catalog_notes *notes, size_t *count, struct arena *arena)
{
    Covey__V1__BackupNote **out = arena_alloc(arena, (notes->count + 1) * sizeof(void *));
    for (size_t i = 0; i < notes->count; i++) {
        out[i] = arena_alloc(arena, sizeof *out[i]);
        covey__v1__backup_note__init(out[i]);
        out[i]->text = (char *)notes->items[i].text;
        out[i]->incomplete = notes->items[i].incomplete;
    }
    *count = notes->count;
    return out;
}

int list_stored_backups(struct rpc_call *call, const Covey__V1__ListStoredBackupsRequest *request,
                        Covey__V1__ListStoredBackupsResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct bucket bucket;
    struct backup_catalog catalog = {0};
    if (bucket_of_target(request->backup_target, arena, &bucket, err) != STATUS_OK ||
        listing_read_all(&bucket, arena, &catalog, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListStoredBackupsResponse *out = arena_alloc(arena, sizeof *out);
    covey__v1__list_stored_backups_response__init(out);
    out->backups = arena_alloc(arena, (catalog.count + 1) * sizeof(void *));
    for (; out->n_backups < catalog.count; out->n_backups++) {
        out->backups[out->n_backups] = stored_show(&catalog.backups[out->n_backups], arena);
    }
    if (!superseded_mark(&bucket, &catalog, out->backups, arena)) {
        rpc_warn(call, "Some backups may lack their owner, or be marked as replaced. List them again.");
    }
    *response = out;
    return STATUS_OK;
}

/* ---- one object ---- */

int choose_stored_backup(struct rpc_call *call, const Covey__V1__ChooseStoredBackupRequest *request,
                         Covey__V1__ChosenBackup **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Covey__V1__RecoverBackupRequest asked = COVEY__V1__RECOVER_BACKUP_REQUEST__INIT;
    if (str_empty(request->source) != request->database) {
        return error_invalid(err, "source", "Exactly one of source and database must be set");
    }
    asked.backup_target = request->backup_target;
    asked.project = request->project;
    asked.source = request->source;
    asked.cluster = request->cluster;
    asked.before = request->before;
    asked.target = request->target;
    struct recovery recovery = {
        .arena = arena, .request = &asked, .takes_whole = true, .of_database = request->database};
    if (recovery__find(&recovery, err) != STATUS_OK) {
        return recovery__hint_targets(&recovery, err);
    }
    struct target_note *elsewhere = NULL;
    const size_t count = recovery__compare_targets(&recovery, &elsewhere);
    for (size_t i = 0; i < count; i++) {
        catalog_note(&recovery.reservations, false, arena, elsewhere[i].text);
    }
    Covey__V1__ChosenBackup *out = arena_alloc(arena, sizeof *out);
    covey__v1__chosen_backup__init(out);
    catalog_explain_last_resort(recovery.backup, &recovery.reservations, arena);
    catalog_explain_backup(&recovery.catalog, recovery.backup, &recovery.reservations, arena);
    out->backup = stored_show(recovery.backup, arena);
    out->notes = show_notes(&recovery.reservations, &out->n_notes, arena);
    *response = out;
    return STATUS_OK;
}

/* ---- a whole cluster ---- */

/* DATA_LOSS if the object is no configuration. The caller releases *out. */
static int read_configuration(struct rpc_call *call, const struct bucket *bucket, const struct stored *backup,
                              json_t **out, struct error *err)
{
    struct host_backup_upload file;
    *out = NULL;
    if (bucket_download(bucket, backup, call, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *path = host_backup_path(the_daemon->host, file.id, err);
    if (path == NULL) {
        host_backup_remove(the_daemon->host, file.id);
        return (int)err->code;
    }
    json_error_t problem;
    *out = json_load_file(path, 0, &problem);
    free(path);
    host_backup_remove(the_daemon->host, file.id);
    if (*out == NULL && json_error_code(&problem) == json_error_cannot_open_file) {
        return error_set(err, STATUS_INTERNAL, "%s", problem.text);
    }
    const json_int_t format = json_integer_value(json_object_get(*out, "format"));
    if (format == CONFIGURATION_FORMAT) {
        return STATUS_OK;
    }
    json_decref(*out);
    *out = NULL;
    return format > CONFIGURATION_FORMAT
               ? error_set(err, STATUS_FAILED_PRECONDITION, "It needs a newer version of covey")
               : error_set(err, STATUS_DATA_LOSS, "It is damaged");
}

/* A configuration can be damaged without a verdict. Each round finds one that is, so their number limits the rounds. */
static int choose_readable(struct rpc_call *call, const struct bucket *bucket, struct backup_catalog *catalog,
                           const struct restore_query *query, struct restore_choice *choice, json_t **configuration,
                           struct error *err)
{
    for (;;) {
        if (catalog_choose_configuration(catalog, query, rpc_arena(call), choice, err) != STATUS_OK) {
            return (int)err->code;
        }
        struct stored *chosen = catalog->backups + (choice->configuration - catalog->backups);
        struct bucket holder;
        if (bucket_of_target(chosen->target, rpc_arena(call), &holder, err) != STATUS_OK) {
            return (int)err->code;
        }
        const int status = read_configuration(call, &holder, chosen, configuration, err);
        if (status != STATUS_OK && status != STATUS_DATA_LOSS && !str_eq(holder.name, bucket->name)) {
            error_prefix(err, "The configuration %s cannot be read", chosen->key);
            return error_hint(err, "correct the target %s, or remove it to restore without it", holder.name);
        }
        if (status != STATUS_DATA_LOSS && status != STATUS_FAILED_PRECONDITION) {
            return status;
        }
        if (status == STATUS_FAILED_PRECONDITION) {
            error_prefix(err, "The configuration %s cannot be read", chosen->key);
            char before[40];
            time_rfc3339_parts(chosen->name.created_ms / 1000, 0, before, sizeof before);
            return error_hint_shell(err, "to use an earlier one, give --before %s", before);
        }
        if (!chosen->is_whole || !str_empty(query->configuration)) {
            error_prefix(err, "The configuration %s cannot be read", chosen->key);
            return error_hint_shell(err, "\"covey backup restore\" restores single instances without it");
        }
        *err = (struct error)ERROR_INIT;
        chosen->verdict = (struct verdict){.kind = VERDICT_DAMAGED, .reason = "It cannot be read."};
        *catalog = catalog_build(catalog->backups, catalog->count, catalog->now_ms, rpc_arena(call));
    }
}

static Covey__V1__ChosenObject *show_object(const struct restored_object *object, struct arena *arena)
{
    Covey__V1__ChosenObject *out = arena_alloc(arena, sizeof *out);
    covey__v1__chosen_object__init(out);
    out->kind = (char *)stored_kind_name(object->name.kind);
    out->id = object->name.id;
    out->project = (char *)object->name.project;
    out->pool = (char *)object->name.pool;
    out->name = (char *)object->name.name;
    out->backup = object->backup != NULL ? stored_show(object->backup, arena) : NULL;
    out->predecessor = object->is_predecessor;
    out->former_names = (char **)object->former_names;
    out->n_former_names = object->former_name_count;
    out->notes = show_notes(&object->notes, &out->n_notes, arena);
    return out;
}

static Covey__V1__ChosenClusterBackups *show_cluster(const struct restore_choice *choice, struct arena *arena)
{
    Covey__V1__ChosenClusterBackups *out = arena_alloc(arena, sizeof *out);
    covey__v1__chosen_cluster_backups__init(out);
    out->configuration = stored_show(choice->configuration, arena);
    out->former_cluster = (char *)choice->former_cluster;
    out->notes = show_notes(&choice->notes, &out->n_notes, arena);
    out->objects = arena_alloc(arena, (choice->object_count + 1) * sizeof(void *));
    for (; out->n_objects < choice->object_count; out->n_objects++) {
        out->objects[out->n_objects] = show_object(&choice->objects[out->n_objects], arena);
    }
    return out;
}

struct cluster_choice {
    struct rpc_call *call;
    struct arena *arena;
    struct bucket bucket; /* the named target */
    struct restore_query query;
    struct backup_catalog named;
    struct other_target *others;
    size_t other_count;
    struct restore_choice choice;
    json_t *configuration;
};

static bool has_cluster(const struct backup_catalog *catalog, const char *cluster)
{
    for (size_t i = 0; i < catalog->count; i++) {
        if (str_eq(catalog->backups[i].name.cluster, cluster)) {
            return true;
        }
    }
    return false;
}

/* Sets *out to the catalogs that have backups of the cluster. The named target is first, and must have some too. */
static size_t find_catalogs(const struct cluster_choice *in, const char *cluster, struct backup_catalog **out)
{
    size_t count = 0;
    *out = arena_alloc(in->arena, (in->other_count + 1) * sizeof **out);
    (*out)[count++] = in->named;
    for (size_t i = 0; i < in->other_count && has_cluster(&in->named, cluster); i++) {
        if (has_cluster(&in->others[i].catalog, cluster)) {
            (*out)[count++] = in->others[i].catalog;
        }
    }
    return count;
}

/* Moves the catalog with the most recent configuration to the front. */
static void prefer_last_configured(struct backup_catalog *catalogs, size_t count, const struct restore_query *query)
{
    for (size_t i = 1; i < count; i++) {
        if (catalog_configured_until(&catalogs[i], query) > catalog_configured_until(&catalogs[0], query)) {
            const struct backup_catalog first = catalogs[0];
            catalogs[0] = catalogs[i];
            catalogs[i] = first;
        }
    }
}

/* Tries the targets from the one that got the last backup. A repeated restore keeps the configuration with which it
 * has begun, although a target that was added since may have a later one. */
static int choose_configuration(struct cluster_choice *in, const struct backup_catalog *catalogs, size_t count,
                                const struct restore_query *query, struct error *err)
{
    struct backup_catalog *left = arena_memdup(in->arena, catalogs, count * sizeof *left);
    const bool has_begun = !str_empty(query->configuration);
    const char *passed_over = NULL;
    int status = STATUS_NOT_FOUND;
    for (size_t i = 0; i < count && (status == STATUS_NOT_FOUND || (status == STATUS_DATA_LOSS && !has_begun)); i++) {
        struct error why = ERROR_INIT;
        prefer_last_configured(left + i, count - i, query);
        status = choose_readable(in->call, &in->bucket, &left[i], has_begun ? &in->query : query, &in->choice,
                                 &in->configuration, &why);
        if (status != STATUS_OK && (status != STATUS_NOT_FOUND || i == 0)) {
            *err = why;
        }
        if (status != STATUS_OK && passed_over == NULL && catalog_configured_until(&left[i], query) > 0) {
            passed_over = left[i].backups[0].target;
        }
    }
    if (status != STATUS_OK) {
        return (int)err->code;
    }
    *err = (struct error)ERROR_INIT;
    if (passed_over != NULL) {
        catalog_note(&in->choice.notes, !has_begun, in->arena,
                     arena_printf(in->arena,
                                  "The target %s has later backups than this configuration, but %s. Restore later "
                                  "instances with \"covey backup restore %s NAME\"",
                                  passed_over,
                                  has_begun ? "the restore has begun without them" : "no usable configuration",
                                  passed_over));
    }
    return STATUS_OK;
}

/* The named target decides which cluster is meant. */
static int choose_in_all(struct cluster_choice *in, struct error *err)
{
    const char *begun = in->query.configuration;
    struct restore_choice named = {0};
    struct restore_query query = in->query;
    struct backup_catalog *catalogs = NULL;
    if (str_empty(begun) && catalog_choose_configuration(&in->named, &query, in->arena, &named, err) != STATUS_OK) {
        return (int)err->code;
    }
    query.cluster = named.configuration != NULL ? named.configuration->name.cluster
                                                : arena_strndup(in->arena, begun, strcspn(begun, "/"));
    const size_t count = find_catalogs(in, query.cluster, &catalogs);
    if (choose_configuration(in, catalogs, count, &query, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct backup_catalog joined = catalog_join(catalogs, count, in->arena);
    in->choice.rival = named.rival;
    return catalog_choose_objects(&joined, &query, in->configuration, in->arena, &in->choice, err);
}

/* For clients that restore from one target. They learn where the better backups are. */
static int choose_in_named(struct cluster_choice *in, struct error *err)
{
    struct restore_query query = in->query;
    if (choose_readable(in->call, &in->bucket, &in->named, &query, &in->choice, &in->configuration, err) != STATUS_OK) {
        return (int)err->code;
    }
    query.cluster = in->choice.configuration->name.cluster;
    struct backup_catalog *catalogs = NULL;
    const size_t count = find_catalogs(in, query.cluster, &catalogs);
    struct backup_catalog joined = catalog_join(catalogs, count, in->arena);
    struct restore_choice best = {.configuration = in->choice.configuration};
    if (catalog_choose_objects(&in->named, &query, in->configuration, in->arena, &in->choice, err) != STATUS_OK ||
        catalog_choose_objects(&joined, &query, in->configuration, in->arena, &best, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < best.object_count; i++) {
        struct restored_object *object = &in->choice.objects[i];
        const struct stored *better = best.objects[i].backup;
        if (better != NULL && !str_eq(better->target, in->bucket.name)) {
            catalog_note(&object->notes, false, in->arena,
                         arena_printf(in->arena, "The target %s has a %sbackup, of %s", better->target,
                                      object->backup != NULL ? "better " : "", stored_time_text(better, in->arena)));
        }
    }
    return STATUS_OK;
}

static void note_unseen_targets(struct cluster_choice *in)
{
    const json_t *used = json_object_get(in->configuration, "backup_targets");
    for (size_t i = 0; i < in->other_count; i++) {
        if (in->others[i].problem != NULL) {
            catalog_note(&in->choice.notes, false, in->arena, listing_explain_problem(&in->others[i], in->arena));
        }
    }
    for (size_t i = 0; i < json_array_size(used); i++) {
        const char *name = json_text(json_array_get(used, i), "name");
        if (bucket_settings(name, in->arena).count == 0) {
            catalog_note(&in->choice.notes, false, in->arena,
                         arena_printf(in->arena,
                                      "The old cluster has sent backups to a target %s, which this cluster lacks. "
                                      "Add it with \"covey backup target add\", so that the restore sees them",
                                      name));
        }
    }
}

/* Returns whether the catalog has a backup of the object's name from another cluster. */
static bool note_other_cluster(const struct cluster_choice *in, const struct backup_catalog *catalog,
                               struct restored_object *object)
{
    const struct catalog_query query = {
        .wanted = object->name, .before_ms = in->query.before_ms, .least = CATALOG_OTHER_CLUSTER};
    const struct catalog_choice other = catalog_choose(catalog, &query, in->arena);
    if (other.backup == NULL || other.match != CATALOG_OTHER_CLUSTER ||
        str_eq(other.backup->name.cluster, in->choice.former_cluster)) {
        return false;
    }
    catalog_note(&object->notes, false, in->arena,
                 arena_printf(in->arena,
                              "Cluster %s has a backup under this name, of %s. To use it, run \"covey backup restore "
                              "%s %s%s\" after this restore",
                              other.backup->name.cluster, stored_time_text(other.backup, in->arena),
                              other.backup->target, shell_word(other.backup->key, in->arena),
                              project_option(object->name.project, in->arena)));
    return true;
}

/* The lost cluster may itself have been restored, and lost before it had backed everything up. Only the user knows
 * whether a name means the same object in both. */
static void note_other_clusters(struct cluster_choice *in)
{
    for (size_t i = 0; i < in->choice.object_count; i++) {
        struct restored_object *object = &in->choice.objects[i];
        bool is_known = object->backup != NULL || note_other_cluster(in, &in->named, object);
        for (size_t k = 0; k < in->other_count && !is_known; k++) {
            is_known = note_other_cluster(in, &in->others[k].catalog, object);
        }
    }
}

int choose_cluster_backups(struct rpc_call *call, const Covey__V1__ChooseClusterBackupsRequest *request,
                           Covey__V1__ChosenClusterBackups **response, struct error *err, void *ud)
{
    struct cluster_choice in = {.call = call,
                                .arena = rpc_arena(call),
                                .query = {.cluster = request->cluster, .configuration = request->configuration}};
    if (stored_read_before(request->before, &in.query.before_ms, err) != STATUS_OK ||
        bucket_of_target(request->backup_target, in.arena, &in.bucket, err) != STATUS_OK ||
        listing_read_all(&in.bucket, in.arena, &in.named, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.other_count = listing_read_others(in.bucket.name, false, in.arena, &in.others);
    const int status = request->all_targets ? choose_in_all(&in, err) : choose_in_named(&in, err);
    if (status == STATUS_OK) {
        earlier_project_exclude(&in.choice, in.configuration, in.arena);
        note_unseen_targets(&in);
        note_other_clusters(&in);
        *response = show_cluster(&in.choice, in.arena);
    }
    json_decref(in.configuration);
    return status;
}
