/* Asks the catalog for the backup that a recovery requests. See recover.h. */
#include "recover.h"

#include "proto/core/hint.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/model/refusals.h"
#include "server/services/backups/earlier_project.h"
#include "server/services/backups/former.h"
#include "server/services/backups/listing.h"
#include "server/services/backups/rehearse/rehearse.h"
#include "server/services/backups/stored.h"
#include <string.h>

/* ---- the catalog ---- */

/* A request that names a cluster gets exactly that ID. */
static int read_catalog(struct recovery *recovery, const char *prefix, struct error *err)
{
    struct backup_catalog *catalog = &recovery->catalog;
    if (listing_read_below(&recovery->bucket, prefix, recovery->arena, catalog, err) != STATUS_OK) {
        return (int)err->code;
    }
    recovery->has_all = *prefix == '\0';
    if (!str_empty(recovery->request->cluster)) {
        return STATUS_OK;
    }
    if (former_adopt(&recovery->bucket, catalog->backups, catalog->count, recovery->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    *catalog = catalog_build(catalog->backups, catalog->count, catalog->now_ms, recovery->arena);
    return STATUS_OK;
}

static int take_key(struct recovery *recovery, const char *key, struct error *err)
{
    recovery->backup = catalog_entry(&recovery->catalog, key);
    if (recovery->backup == NULL) {
        return error_because(err, CAUSE_NO_BACKUP, STATUS_NOT_FOUND, "%s has no backup \"%s\"", recovery->bucket.label,
                             key);
    }
    return STATUS_OK;
}

int recovery__list_all(struct recovery *recovery, struct error *err)
{
    if (recovery->has_all) {
        return STATUS_OK;
    }
    if (read_catalog(recovery, "", err) != STATUS_OK) {
        return (int)err->code;
    }
    return recovery->backup != NULL ? take_key(recovery, recovery->backup->key, err) : STATUS_OK;
}

/* ---- the object ---- */

/* With host_is_off, the request is about a lost volume, and its target is only the place for the result. */
static int find_lost_volume(struct sql *sql, struct recovery *recovery, struct error *err)
{
    struct stored_name *wanted = &recovery->wanted;
    const struct volume_filter filter = {.pool = wanted->pool, .project = wanted->project, .name = wanted->name};
    struct volume *volumes = NULL;
    size_t count = 0;
    const int status = volumes_load(sql, &filter, recovery->arena, &volumes, &count, err);
    for (size_t i = 0; i < count; i++) {
        if (!recovery__is_lost(recovery, volumes[i].member)) {
            continue;
        }
        if (wanted->id != 0) {
            error_set(err, STATUS_FAILED_PRECONDITION, "More than one offline member has a volume named \"%s\"",
                      wanted->name);
            return error_advise(err, REMEDY(BACKUP_LIST, .backup_target = recovery->bucket.name),
                                "name the backup by its key[, which {} shows]");
        }
        wanted->id = volumes[i].id;
    }
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

static int read_wanted_id(struct sql *sql, void *ud, struct error *err)
{
    struct recovery *recovery = ud;
    struct stored_name *wanted = &recovery->wanted;
    struct instance *instance = NULL;
    struct volume *volumes = NULL;
    struct volume_filter filter = {.pool = wanted->pool, .project = wanted->project, .name = wanted->name};
    size_t count = 0;
    if (wanted->kind == STORED_INSTANCE) {
        const int status = instance_load(sql, wanted->project, wanted->name, recovery->arena, &instance, err);
        wanted->id = status == STATUS_OK ? instance->id : 0;
        return status == STATUS_NOT_FOUND ? STATUS_OK : status;
    }
    wanted->id = 0;
    if (target_resolve(the_daemon, recovery->request->target, &filter.member, err) != STATUS_OK ||
        (recovery->request->host_is_off && find_lost_volume(sql, recovery, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (wanted->id != 0) {
        return STATUS_OK;
    }
    const int status = volumes_load(sql, &filter, recovery->arena, &volumes, &count, err);
    wanted->id = count > 0 ? volumes[0].id : 0;
    if (count > 1) {
        return volume_ambiguous(wanted->name, err);
    }
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

int recovery__identify(struct recovery *recovery, struct error *err)
{
    if (recovery->request->host_is_off) {
        online_members(&recovery->online, recovery->arena);
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_wanted_id, recovery, NULL, err);
}

struct sharing {
    const char *project;
    bool shares;
};

static int read_sharing(struct sql *sql, void *ud, struct error *err)
{
    struct sharing *in = ud;
    int64_t own = 0;
    const int status = project_id(sql, in->project, &own, err);
    in->shares = status == STATUS_OK && project_of_feature(sql, own, "features.storage.volumes") != own;
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

int recovery__shares_volumes(const char *project, bool *shares, struct error *err)
{
    struct sharing in = {.project = project};
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_sharing, &in, NULL, err);
    *shares = in.shares;
    return status;
}

static struct stored_name name_of_source(const struct recovery *recovery)
{
    const char *source = recovery->request->source, *slash = strchr(source, '/');
    if (recovery->of_database) {
        return (struct stored_name){.kind = STORED_DATABASE, .project = "", .pool = "", .name = ""};
    }
    return (struct stored_name){
        .kind = slash != NULL ? STORED_VOLUME : STORED_INSTANCE,
        .project = project_or_default(recovery->request->project),
        .pool = arena_strndup(recovery->arena, source, slash != NULL ? (size_t)(slash - source) : 0),
        .name = slash != NULL ? slash + 1 : source};
}

/* ---- by name ---- */

static int refuse_absent(const struct recovery *recovery, bool rehearses, struct error *err)
{
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    const char *matching = recovery->before_ms != INT64_MAX || !str_empty(request->cluster) ? "matching " : "";
    if (recovery->of_database) {
        return error_because(err, CAUSE_NO_BACKUP, STATUS_NOT_FOUND, "%s has no %sbackup of the database",
                             recovery->bucket.label, matching);
    }
    error_because(err, CAUSE_NO_BACKUP, STATUS_NOT_FOUND, "%s has no %sbackup of %s \"%.128s\" in project \"%.64s\"",
                  recovery->bucket.label, matching, stored_kind_name(recovery->wanted.kind), request->source,
                  recovery->wanted.project);
    if (recovery->query.skipped_count > 0) {
        error_hint(err,
                   "the backups under that name are from an earlier project named %s; to restore the last one "
                   "anyway, give its key, %s",
                   recovery->wanted.project, recovery->query.skipped[0]->key);
    }
    if (rehearses) {
        error_hint(err, "a rehearsal needs a backup that this cluster has made of this very instance, and after "
                        "any recovery of the database");
    }
    return STATUS_NOT_FOUND;
}

static int check_other_cluster(const struct recovery *recovery, const struct catalog_choice *choice, struct error *err)
{
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    const char *cluster = choice->backup->name.cluster;
    if (choice->rival != NULL) {
        return error_invalid(err, "cluster",
                             "cluster: must choose among the clusters with such a backup, such as %s and %s", cluster,
                             choice->rival->name.cluster);
    }
    if (request->in_place && str_empty(request->cluster)) {
        error_set(err, STATUS_FAILED_PRECONDITION, "in_place: only another cluster has a backup of %s \"%.128s\"",
                  stored_kind_name(recovery->wanted.kind), request->source);
        return error_hint(err, "to use that backup, name its key or the cluster %s", cluster);
    }
    return STATUS_OK;
}

/* The result of a rehearsal counts for the instance that has the name, if there is one. */
static int ask_catalog(struct recovery *recovery, bool rehearses, struct catalog_choice *choice, struct error *err)
{
    struct catalog_query query = {
        .cluster = recovery->request->cluster, .before_ms = recovery->before_ms, .least = recovery->least_match};
    bool shares = false;
    if (!recovery->of_database && recovery__identify(recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    query.wanted = recovery->wanted;
    if (rehearses) {
        query.least = query.wanted.id != 0 ? CATALOG_SAME_OBJECT : CATALOG_SAME_NAME;
    }
    recovery->query = query;
    if (recovery__list_all(recovery, err) != STATUS_OK ||
        earlier_project_choose(recovery, &recovery->query, choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (choice->backup != NULL || query.wanted.kind != STORED_VOLUME) {
        return STATUS_OK;
    }
    if (recovery__shares_volumes(query.wanted.project, &shares, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (shares) {
        recovery->query.wanted.project = default_project;
        *choice = catalog_choose(&recovery->catalog, &recovery->query, recovery->arena);
    }
    return STATUS_OK;
}

static void explain(struct recovery *recovery, const struct catalog_choice *choice)
{
    struct catalog_choice taken = *choice;
    covey_assert(choice->backup != NULL && recovery->backup != NULL);
    const bool is_consistent = recovery->backup == choice->consistent;
    taken.backup = is_consistent ? choice->backup : recovery->backup;
    catalog_explain_choice(&taken, &recovery->reservations, recovery->arena);
    if (is_consistent) {
        catalog_explain_consistent(choice, &recovery->reservations, recovery->arena);
    } else if (choice->backup != recovery->backup) {
        recovery__note(recovery, "The last backup with all its volumes intact is %s; to recover it, give that key",
                       choice->backup->key);
    }
    if (choice->match == CATALOG_OTHER_CLUSTER && str_empty(recovery->request->cluster)) {
        catalog_note(&recovery->reservations, false, recovery->arena,
                     arena_printf(recovery->arena, "This cluster has no such backup, so that of cluster %s is used",
                                  recovery->backup->name.cluster));
    }
}

/* A recovery does not go back past a damaged or incomplete backup unasked, because that may cost more data than the
 * flaw. It does pass over an inconsistent one, whose data may look right and be wrong. */
static int find_source(struct recovery *recovery, struct error *err)
{
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    struct catalog_choice choice = {0};
    bool rehearses = false;
    if ((!str_empty(request->to_project) && backup_rehearsal_owns(request->to_project, &rehearses, err) != STATUS_OK) ||
        ask_catalog(recovery, rehearses, &choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (choice.backup == NULL) {
        return refuse_absent(recovery, rehearses, err);
    }
    if (choice.match == CATALOG_OTHER_CLUSTER && check_other_cluster(recovery, &choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    recovery->rehearses = rehearses;
    recovery->match = choice.match;
    recovery->backup = recovery->takes_whole ? choice.backup : choice.last;
    if (recovery->backup == choice.backup && choice.consistent != NULL && !rehearses) {
        recovery->backup = choice.consistent;
    }
    explain(recovery, &choice);
    return STATUS_OK;
}

/* The request of a running operation has both the source and the key that was chosen for it. The catalog is asked again
 * only for the reasons of that choice. */
static int find_chosen(struct recovery *recovery, struct error *err)
{
    struct catalog_choice choice = {0};
    if (ask_catalog(recovery, false, &choice, err) != STATUS_OK ||
        take_key(recovery, recovery->request->key, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (choice.last == recovery->backup || choice.consistent == recovery->backup) {
        explain(recovery, &choice);
    }
    return STATUS_OK;
}

/* ---- by key ---- */

/* The restore of a cluster names thousands of keys, so this lists only the directory. */
static int find_key(struct recovery *recovery, struct error *err)
{
    const char *key = recovery->request->key;
    struct stored_name name = {0};
    if (!stored_parse(key, recovery->arena, &name)) {
        return error_invalid(err, "key", "key: must be the key of a backup, as the target's list shows it");
    }
    if (name.kind != STORED_INSTANCE && name.kind != STORED_VOLUME) {
        return error_invalid(err, "key", "key: must be the backup of an instance or a volume, not of the %s",
                             stored_kind_name(name.kind));
    }
    recovery->wanted = name;
    if (upload_identify(&recovery->wanted, recovery->arena, err) != STATUS_OK ||
        read_catalog(recovery, stored_directory(&name, recovery->arena), err) != STATUS_OK) {
        return (int)err->code;
    }
    return take_key(recovery, key, err);
}

int recovery__find(struct recovery *recovery, struct error *err)
{
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    if (stored_read_before(request->before, &recovery->before_ms, err) != STATUS_OK ||
        bucket_of_target(request->backup_target, recovery->arena, &recovery->bucket, err) != STATUS_OK) {
        return (int)err->code;
    }
    recovery->bucket.patient = recovery->op != NULL;
    if (str_empty(request->source) && !recovery->of_database) {
        return find_key(recovery, err);
    }
    recovery->wanted = name_of_source(recovery);
    if (upload_identify(&recovery->wanted, recovery->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return str_empty(request->key) ? find_source(recovery, err) : find_chosen(recovery, err);
}

/* ---- damage ---- */

/* If the catalog has only the backup's directory, its sets look incomplete, so only their own damage counts. */
static const struct stored *find_intact(const struct recovery *recovery, const struct stored *backup)
{
    struct stored **history = NULL;
    const size_t count = catalog_history(&recovery->catalog, &backup->name, &history);
    for (size_t i = 0; i < count; i++) {
        if (recovery->has_all ? history[i]->is_newest && history[i]->is_whole
                              : history[i]->verdict.kind != VERDICT_DAMAGED) {
            return history[i];
        }
    }
    return NULL;
}

/* A running operation has passed this check, and is not ended by a verification that runs meanwhile. */
int recovery__check_damage(const struct recovery *recovery, const struct stored *backup, struct error *err)
{
    if (recovery->op != NULL || backup->verdict.kind != VERDICT_DAMAGED) {
        return STATUS_OK;
    }
    const struct stored *intact = find_intact(recovery, recovery->backup);
    error_set(err, STATUS_FAILED_PRECONDITION, "The last verification found that backup %s is damaged", backup->key);
    if (intact == NULL) {
        error_hint(err, "the %s has no intact backup under this name", stored_kind_name(recovery->backup->name.kind));
    } else {
        error_hint(err, "the newest intact one is %s", intact->key);
    }
    if (recovery->rehearses) {
        return error_hint_shell(err,
                                "a rehearsal uses the last backup, so make a new one[ with \"covey backup create\"]");
    }
    return intact != NULL ? error_hint_shell(err, "choose another backup by its key[, or with --before]")
                          : (int)err->code;
}
