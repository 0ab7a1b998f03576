/* Gives each backup of a group its verdict. A verification may read only a share of the data, but it always reads what
 * an earlier one has failed on, so that a finding ends only with a success. See maintenance.h. */
#include "maintenance.h"

#include "proto/core/json_text.h"
#include "server/model/refusals.h"
#include "server/services/backups/listing.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

struct verification {
    struct maintenance *run;
    struct backup_group *group;
    int64_t parts;       /* of which this verification reads one */
    json_t *snapshots;   /* see restic_snapshots_by_key() */
    const char *outage;  /* why no further object is tried, or NULL */
    const char *failure; /* why the repository could not be checked, or NULL */
    bool has_read_any;
};

static struct verdict failed_verdict(const char *reason)
{
    return (struct verdict){.kind = VERDICT_NOT_CHECKED, .reason = reason, .failed = true, .attempted = true};
}

static bool has_finding(const struct verdict *verdict)
{
    return verdict->failed || verdict->kind == VERDICT_DAMAGED;
}

/* A failure to read does not take back what an earlier verification has proven. */
static void set_verdict(const struct verification *in, size_t i, struct verdict verdict)
{
    struct group_state *state = &in->group->state;
    if (!verdict.failed || state->verdicts[i].kind != VERDICT_DAMAGED || state->is_unconfirmed) {
        state->verdicts[i] = verdict;
    }
}

static bool is_in_part(const struct verification *in, const struct stored *backup)
{
    char digest[65];
    sha256_hex(backup->key, strlen(backup->key), digest);
    digest[8] = '\0';
    return strtoll(digest, NULL, 16) % in->parts == in->group->state.verifications % in->parts;
}

static int read_object(struct verification *in, const struct stored *backup, struct object_check *out,
                       struct error *err)
{
    if (in->outage != NULL) {
        *out = (struct object_check){.verdict = failed_verdict(in->outage)};
        return STATUS_OK;
    }
    if (verify_object(in->run->op, &in->run->bucket, backup, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->outage = out->is_outage ? out->verdict.reason : NULL;
    in->has_read_any = in->has_read_any || !out->verdict.failed;
    return STATUS_OK;
}

/* ---- archives, the database and the configuration ---- */

static bool is_last_of_kind(const struct backup_group *group, size_t i)
{
    return i + 1 == group->backup_count || group->backups[i + 1].name.kind != group->backups[i].name.kind;
}

static int verify_objects(struct verification *in, struct error *err)
{
    const struct backup_group *group = in->group;
    for (size_t i = 0; i < group->backup_count; i++) {
        const struct stored *backup = &group->backups[i];
        const struct verdict *former = &group->state.verdicts[i];
        const bool is_configuration = backup->name.kind == STORED_CONFIGURATION;
        const bool is_vital = (is_configuration || backup->name.kind == STORED_DATABASE) && is_last_of_kind(group, i);
        struct object_check check;
        if (!is_vital && !has_finding(former) && !(is_configuration && !former->attempted) && !is_in_part(in, backup)) {
            continue;
        }
        if (read_object(in, backup, &check, err) != STATUS_OK) {
            return (int)err->code;
        }
        /* Earlier configurations outlast the backups of their key. A backup that needs one has the same key. */
        check.verdict.failed = check.verdict.failed && !(is_configuration && !is_vital && check.needs_other_key);
        set_verdict(in, i, check.verdict);
    }
    return STATUS_OK;
}

/* Returns the key of the cluster's last configuration, or NULL. */
static const char *last_configuration(const struct target_survey *survey, const char *cluster)
{
    const char *key = NULL;
    for (const struct backup_group *group = survey->groups; group < survey->groups + survey->count; group++) {
        for (size_t i = 0;
             i < group->backup_count && str_eq(group->cluster, cluster) &&
             group->backups[i].name.kind == STORED_CONFIGURATION; /* the first kind in the order of keys */
             i++) {
            key = group->backups[i].key;
        }
    }
    return key;
}

int verify_configurations(const struct maintenance *in, struct error *err)
{
    for (size_t i = 0; i < in->survey.count; i++) {
        const struct backup_group *group = &in->survey.groups[i];
        const bool needs_one = group->backup_count > 0 && (group->is_own || !in->scheduled) &&
                               group->backups[group->backup_count - 1].name.kind != STORED_DATABASE;
        if (needs_one && last_configuration(&in->survey, group->cluster) == NULL) {
            return error_set(
                err, STATUS_FAILED_PRECONDITION,
                "%s lacks the configuration of cluster %s, which a restore of the whole cluster needs. That "
                "cluster's next backup stores it again",
                in->bucket.label, group->cluster);
        }
    }
    return STATUS_OK;
}

/* ---- sets ---- */

static struct backup_catalog catalog_of_survey(const struct maintenance *in)
{
    struct stored *backups = NULL;
    size_t count = 0;
    for (size_t k = 0; k < in->survey.count; k++) {
        const struct backup_group *group = &in->survey.groups[k];
        for (size_t i = 0; i < group->backup_count && (group->is_own || !in->scheduled); i++) {
            backups = arena_grow(in->arena, backups, count, sizeof *backups);
            backups[count++] = group->backups[i];
        }
    }
    return catalog_build(backups, count, 0, in->arena);
}

/* A list is no snapshot of the target. The backup of an instance is stored after those of its volumes and deleted
 * before them, so a list proves a loss only if that backup exists both before and after it. */
static int confirm_loss(const struct maintenance *in, const struct backup_catalog *later, const char *key,
                        struct error *err)
{
    const struct stored *backup = catalog_entry(later, key);
    struct error why = ERROR_INIT;
    struct stored found;
    if (backup == NULL || catalog_missing_volumes(backup) == 0) {
        return STATUS_OK;
    }
    const int status = bucket_find(&in->bucket, key, in->arena, &found, &why);
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return status;
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "%s has an incomplete set: the backup %s %s. Put the missing files back, or delete that backup",
              in->bucket.label, key, catalog_flaw(backup, in->arena));
    return error_advise(err, REMEDY(BACKUP_LIST), ". {} shows all incomplete sets");
}

int verify_sets(const struct maintenance *in, struct error *err)
{
    const struct backup_catalog surveyed = catalog_of_survey(in);
    struct backup_catalog later = {0};
    for (size_t i = 0; i < surveyed.count; i++) {
        if (catalog_missing_volumes(&surveyed.backups[i]) == 0) {
            continue;
        }
        if ((later.by_object == NULL && listing_read_all(&in->bucket, in->arena, &later, err) != STATUS_OK) ||
            confirm_loss(in, &later, surveyed.backups[i].key, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- restic backups ---- */

/* The survey may be older than the object. An error leaves the question open, and so proves nothing. */
static bool is_absent(const struct verification *in, const char *key)
{
    const char **names = NULL;
    size_t count = 0;
    return bucket_list_names(&in->run->bucket, key, in->run->arena, &names, &count, ERROR_IGNORED) == STATUS_OK &&
           (count == 0 || !str_eq(names[0], key));
}

/* A deleted backup has a marker until a prune has removed its snapshots. */
static bool is_lost_record(const struct verification *in, const char *key)
{
    return json_object_get(in->snapshots, key) != NULL && group_find_backup(in->group, key) == NULL &&
           is_absent(in, key) && is_absent(in, arena_printf(in->run->arena, RESTIC_DELETED "%s", key));
}

/* Returns a sentence about another object that the restore of this backup needs and that is lost, or NULL. A later
 * configuration serves as well. */
static const char *find_lost_dependency(const struct verification *in, const json_t *record)
{
    struct arena *arena = in->run->arena;
    json_t *dependencies = json_loads(json_text(json_object_get(record, "index"), "dependencies"), 0, NULL);
    const json_t *volumes = json_object_get(dependencies, "volumes");
    const char *configuration = json_text(dependencies, "configuration"), *lost = NULL;
    const char *last = last_configuration(&in->run->survey, in->group->cluster);
    if (last != NULL && str_prefix(configuration, in->group->cluster) && strcmp(last, configuration) < 0 &&
        is_absent(in, configuration)) {
        lost = arena_printf(arena, "Its configuration %s is missing; the next backup stores one", configuration);
    }
    for (size_t i = 0; i < json_array_size(volumes) && lost == NULL; i++) {
        const char *key = json_text(json_array_get(volumes, i), "key");
        if (is_lost_record(in, key)) {
            lost = arena_printf(arena, "The backup of its volume has lost the file %s", key);
        }
    }
    json_decref(dependencies);
    return lost;
}

static struct verdict verdict_of_snapshot(const struct verification *in, const json_t *snapshot,
                                          const struct verdict *former)
{
    struct verdict verdict = {.kind = VERDICT_DAMAGED, .reason = "", .attempted = true};
    if (snapshot == NULL) {
        verdict.reason = "Its restic snapshot is missing or damaged";
    } else if (json_is_true(json_object_get(snapshot, "damaged"))) {
        verdict.reason = "Some of its data is missing or damaged";
    } else if (in->parts == 1 || former->kind == VERDICT_GOOD) {
        verdict.kind = VERDICT_GOOD;
    } else {
        verdict.kind = VERDICT_NOT_CHECKED;
        verdict.reason = "No fault was found, but only a share of the repository's data was read";
    }
    return verdict;
}

static int verify_restic_backup(struct verification *in, size_t i, struct error *err)
{
    const struct stored *backup = &in->group->backups[i];
    const struct verdict *former = &in->group->state.verdicts[i];
    const json_t *snapshots = json_object_get(in->snapshots, backup->key);
    struct verdict verdict = verdict_of_snapshot(in, json_array_get(snapshots, 0), former);
    struct object_check check;
    const bool reads = json_array_size(snapshots) == 1 && verdict.kind != VERDICT_DAMAGED
                           ? !former->attempted || has_finding(former) || is_in_part(in, backup)
                           : json_array_size(snapshots) > 1;
    if (!reads) {
        set_verdict(in, i, verdict);
        return STATUS_OK;
    }
    if (read_object(in, backup, &check, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (check.verdict.kind != VERDICT_GOOD) {
        set_verdict(in, i, check.verdict);
        return STATUS_OK;
    }
    verdict = verdict_of_snapshot(in, restic_recorded_snapshot(&check.record, snapshots), former);
    const char *lost = verdict.kind != VERDICT_DAMAGED ? find_lost_dependency(in, check.record.record) : NULL;
    in->group->state.verdicts[i] = lost != NULL ? failed_verdict(lost) : verdict;
    restic_upload_close(&check.record);
    return STATUS_OK;
}

/* Sets in->snapshots, or else the verdicts of all backups. */
static int check_repository(struct verification *in, struct error *err)
{
    struct maintenance *run = in->run;
    struct group_state *state = &in->group->state;
    struct error why = ERROR_INIT;
    json_t *answer = NULL;
    json_t *request = json_pack("{s:o}", "subset",
                                json_sprintf("%" PRId64 "/%" PRId64, state->verifications % in->parts + 1, in->parts));
    const int status = maintenance_run_restic(run, "restic-check", request, &answer, &why);
    if (maintenance_is_interrupted(&why)) {
        *err = why;
        return status;
    }
    if (json_is_true(json_object_get(answer, "has_errors"))) { /* even if no backup needs the damaged data */
        log_warn("backup.verify", "repository=%s error=\"%s has damaged or lost files\"", in->group->path,
                 run->bucket.label);
        run->faulty = arena_grow(run->arena, run->faulty, run->faulty_count, sizeof *run->faulty);
        run->faulty[run->faulty_count++] = in->group->project;
    }
    if (status == STATUS_OK || state->is_unconfirmed) {
        state->unrepaired = arena_strdup(run->arena, json_text(answer, "unrepaired"));
    }
    const bool is_complete = status == STATUS_OK && *state->unrepaired == '\0';
    if (!is_complete) {
        in->failure = status != STATUS_OK ? arena_strdup(run->arena, why.text) : state->unrepaired;
    }
    for (size_t i = 0; i < in->group->backup_count && !is_complete; i++) {
        set_verdict(in, i, failed_verdict(in->failure));
    }
    state->failed_parts = is_complete ? 0 : in->parts;
    in->has_read_any = status == STATUS_OK;
    in->snapshots = is_complete ? restic_snapshots_by_key(answer) : NULL;
    json_decref(answer);
    return STATUS_OK;
}

static int verify_repository(struct verification *in, struct error *err)
{
    int status = check_repository(in, err);
    for (size_t i = 0; i < in->group->backup_count && in->snapshots != NULL && status == STATUS_OK; i++) {
        status = verify_restic_backup(in, i, err);
    }
    json_decref(in->snapshots);
    return status;
}

/* ---- the group ---- */

/* What an earlier verification has found could lie outside the next part, and would then seem to be gone. */
static int64_t count_parts(const struct maintenance *in)
{
    const struct group_state *state = &in->current->state;
    const int64_t parts = 100 / in->percent;
    const bool repeats_part = state->failed_parts == 0 || state->failed_parts == parts;
    const bool is_known = state->source != STATE_DAMAGED && state->source != STATE_UNREADABLE;
    return is_known && repeats_part && *state->unrepaired == '\0' && !state->is_unconfirmed ? parts : 1;
}

/* Retention may have deleted a backup during the verification. */
static int drop_deleted(struct maintenance *in, struct error *err)
{
    struct backup_group *group = in->current, now = {0};
    size_t findings = 0, kept = 0;
    for (size_t i = 0; i < group->backup_count; i++) {
        findings += has_finding(&group->state.verdicts[i]);
    }
    if (findings == 0) {
        return STATUS_OK;
    }
    if (bucket_list(&in->bucket, arena_printf(in->arena, "%s/", group->cluster), in->arena, &now.backups,
                    &now.backup_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < group->backup_count; i++) {
        if (group_find_backup(&now, group->backups[i].key) != NULL) {
            group->state.verdicts[kept] = group->state.verdicts[i];
            group->backups[kept++] = group->backups[i];
        }
    }
    group->backup_count = kept;
    return STATUS_OK;
}

int verify_group(struct maintenance *in, struct error *err)
{
    struct backup_group *group = in->current;
    struct group_state *state = &group->state;
    struct verification verification = {.run = in, .group = group, .parts = count_parts(in)};
    if ((group_is_repository(group) ? verify_repository : verify_objects)(&verification, err) != STATUS_OK) {
        return (int)err->code;
    }
    state->is_unconfirmed = false;
    if (drop_deleted(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool is_complete = state->failed_parts == 0;
    state->verifications += is_complete && verification.parts > 1;
    for (size_t i = 0; i < group->backup_count; i++) {
        is_complete = is_complete && !state->verdicts[i].failed;
    }
    if (is_complete) {
        state->done_ms[TASK_VERIFY] = time_unix_ns() / 1000000;
    }
    /* Another cluster, with a key of its own, would lose its verdicts. So would this one to a passing fault. */
    const bool keeps_other = !group->is_own && !verification.has_read_any && state->source != STATE_READ;
    const bool keeps_own = state->source == STATE_UNREADABLE && !is_complete;
    if (!keeps_other && !keeps_own && group_store_state(&in->bucket, group, err) != STATUS_OK) {
        return (int)err->code;
    }
    return verification.failure != NULL ? error_set(err, STATUS_FAILED_PRECONDITION, "%s", verification.failure)
                                        : STATUS_OK;
}
