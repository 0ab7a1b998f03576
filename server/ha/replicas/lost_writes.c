/* The warning about a failover. If writes were lost, it lasts as long as the instance that has them. */
#include "failover.h"

#include "lost_disks.h"
#include "newer_copies.h"
#include "proto/core/time_text.h"
#include "server/core/warnings/warnings.h"
#include "server/services/volumes/unused_failover.h"

#include "proto/core/time_units.h"
#include <string.h>

#define MOVED_TO "\" moved to " /* between the names of the instance and of its member, which have no spaces */
#define RETURNS " Unless it runs or is changed first, it continues with that data when its host returns."

/* Returns ` and volume "a"`, ` and volumes "a", "b"` or "". */
static const char *name_left_volumes(const struct changed_volumes *volumes, struct arena *arena)
{
    const char *text = "";
    for (size_t i = 0; i < volumes->followers.count; i++) {
        const char *before = i > 0 ? ", " : volumes->followers.count > 1 ? " and volumes " : " and volume ";
        text = arena_printf(arena, "%s%s\"%s\"", text, before, volumes->left[i].name);
    }
    return text;
}

static const char *describe_data(const struct failover_switch *over, const struct replica_status *chosen,
                                 int64_t loss_s)
{
    char taken[TIME_TEXT_SIZE];
    if (chosen->lossless) {
        const bool is_whole = *over->left_behind == '\0' && over->flaws.count == 0 && chosen->missing_snapshots == 0;
        return is_whole ? "all its data" : "all its replicated data";
    }
    time_text_utc(replica_date_ns(chosen->replica) / NS_PER_S, taken);
    if (loss_s == LOSS_UNKNOWN) {
        return arena_printf(over->arena, "its data as of %s by a clock that ran ahead", taken);
    }
    if (over->is_online) {
        return arena_printf(over->arena, "its data as of %s, %lld s before the failover", taken, (long long)loss_s);
    }
    return arena_printf(over->arena, "its data as of %s, %lld s before %s was last heard", taken, (long long)loss_s,
                        over->was->member_name);
}

/* Returns sentences about what the replica lacks besides writes, each after a space; or "". */
static const char *describe_gaps(const struct failover_switch *over, const struct replica_status *chosen)
{
    const char *text = over->left_behind;
    for (size_t i = 0; i < over->flaws.count; i++) {
        text = arena_printf(over->arena, "%s %s.", text, over->flaws.items[i]);
    }
    if (chosen->lossless && chosen->missing_snapshots > 0) {
        text =
            arena_printf(over->arena, "%s The replica lacked %zu of the snapshots.", text, chosen->missing_snapshots);
    }
    return text;
}

static const char *describe(const struct failover_switch *over, const struct replica_status *chosen, int64_t loss_s)
{
    struct arena *arena = over->arena;
    const char *project = over->was->project;
    const char *noun =
        str_eq(project, "default") ? "Instance" : arena_printf(arena, "In project %s, instance", project);
    const char *moved = arena_printf(arena, "%s \"%s" MOVED_TO "%s with %s", noun, over->was->name,
                                     chosen->replica->location, describe_data(over, chosen, loss_s));
    if (over->gone) {
        return chosen->lossless
                   ? moved
                   : arena_printf(arena, "%s. Later changes were lost with %s", moved, over->was->member_name);
    }
    const char *volumes = name_left_volumes(&over->volumes, arena);
    if (!chosen->lossless) {
        /* The text is stored, so it must stay true after the member's return. */
        return arena_printf(arena, "%s. Later writes are " WRITES_ARE_ON "%s, in instance \"%s\"%s", moved,
                            over->was->member_name, over->left, volumes);
    }
    return arena_printf(arena, "%s. The old data on %s is in instance \"%s\"%s; delete it when no longer required",
                        moved, over->was->member_name, over->left, volumes);
}

int failover_warning_raise(struct sql *sql, struct failover_switch *over, const struct replica_status *chosen,
                           struct error *err)
{
    const struct instance *was = over->was;
    const char *gaps = describe_gaps(over, chosen);
    int64_t loss_s = 0;
    if (lost_host_loss_s(sql, was->member, replica_date_ns(chosen->replica), &loss_s, err) != STATUS_OK ||
        newer_copies_add_lost(sql, was, over->volumes.left_instance, over->arena, &gaps, err) != STATUS_OK ||
        newer_copies_add_backup(sql, was, chosen, over->arena, &gaps, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct warning warning = {
        .kind = WARNING_REPLICA_STARTED,
        .member = over->gone ? 0 : was->member,
        .project = was->project,
        .entity_url = instance_url(over->arena, "instances", was->project, was->name),
        .message = arena_printf(over->arena, "%s%s%s", describe(over, chosen, loss_s), *gaps != '\0' ? "." : "", gaps)};
    over->report = warning.message;
    if (over->gone && chosen->lossless && *gaps == '\0') {
        return STATUS_OK; /* nothing is lost, and no old copy remains */
    }
    /* The acknowledgement of an earlier failover does not cover this one. */
    if (warning_resolve(sql, &warning, time_unix_ns(), err) != STATUS_OK ||
        warning_raise(sql, &warning, time_unix_ns(), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (over->gone || (chosen->lossless && over->flaws.count == 0)) {
        return STATUS_OK;
    }
    return sql_exec(sql, err,
                    "INSERT INTO warnings_lost_copies (warning_id, instance_id) SELECT w.id, i.id"
                    " FROM warnings w, instances i WHERE w.type_code = ?1 AND w.node_id = ?2 AND w.entity = ?3"
                    " AND i.project_id = ?4 AND i.name = ?5",
                    "iisis", (int64_t)warning.kind, (int64_t)was->member, warning.entity_url, was->project_id,
                    over->left);
}

int failover_warning_renew(struct sql *sql, const struct failover_switch *over, struct failover_origin origin,
                           const struct unused_failover *record, const struct replica_status *chosen, struct error *err)
{
    struct failover_switch first = *over;
    struct instance was = *over->was, *lost = NULL;
    struct replica_status older = *chosen;
    first.volumes = (struct changed_volumes){
        .left_instance = record->lost,
        .left = arena_alloc(over->arena, (record->volume_count + 1) * sizeof *first.volumes.left)};
    for (size_t i = 0; i < record->volume_count; i++) {
        struct volume *volume = NULL;
        if (volume_load(sql, record->volumes[i].lost, over->arena, &volume, ERROR_IGNORED) == STATUS_OK) {
            first.volumes.left[first.volumes.followers.count++] = *volume; /* a user may have deleted one */
        }
    }
    if (instance_load_id(sql, record->lost, over->arena, &lost, err) != STATUS_OK) {
        return (int)err->code;
    }
    was.member = origin.member;
    was.member_name = lost->member_name;
    first.was = &was;
    first.left = lost->name;
    first.gone = origin.gone;
    older.lossless = false;
    return failover_warning_raise(sql, &first, &older, err);
}

/* Returns the text with this member's name, and with or without the promise of the return. */
static const char *update_text(const char *text, const char *member, bool returns, struct arena *arena)
{
    const char *name = strstr(text, MOVED_TO), *promise = strstr(text, RETURNS);
    const char *rest = name != NULL ? strchr(name + strlen(MOVED_TO), ' ') : NULL;
    if (rest == NULL) {
        return text;
    }
    const int rest_length = promise != NULL ? (int)(promise - rest) : (int)strlen(rest);
    return arena_printf(arena, "%.*s" MOVED_TO "%s%.*s%s%s", (int)(name - text), text, member, rest_length, rest,
                        returns && rest[rest_length - 1] != '.' ? "." : "", returns ? RETURNS : "");
}

int failover_warning_follow(struct sql *sql, int64_t instance, struct failover_origin origin, struct arena *arena,
                            struct error *err)
{
    struct instance *now = NULL;
    struct unused_failover record;
    if (instance_load_id(sql, instance, arena, &now, err) != STATUS_OK ||
        unused_failover_load(sql, instance, arena, &record, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A failover from a member on which the instance has never run continues the warning of the one before. */
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT id, coalesce(node_id, 0), last_message FROM warnings WHERE type_code = ?1 AND entity = ?2"
                  " AND status <> ?4 ORDER BY coalesce(node_id, 0) = ?3 DESC, last_seen_date DESC LIMIT 1",
                  "isii", (int64_t)WARNING_REPLICA_STARTED, instance_url(arena, "instances", now->project, now->name),
                  origin.gone ? 0 : (int64_t)origin.member, (int64_t)WARNING_RESOLVED);
    if (!sql_next(row)) {
        return sql_done(row, err);
    }
    const int64_t id = sql_int(row, 0);
    const bool returns = record.may_return && !record.is_starting && record.member == (uint64_t)sql_int(row, 1) &&
                         !str_empty(now->power.error);
    const char *text = update_text(arena_strdup(arena, sql_text(row, 2)), now->member_name, returns, arena);
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE warnings SET last_message = ?2 WHERE id = ?1 AND last_message <> ?2", "is", id,
                    text);
}

int failover_warning_withdraw(struct sql *sql, const struct instance *instance, const struct instance *lost,
                              struct arena *arena, struct error *err)
{
    const struct warning warning = {.kind = WARNING_REPLICA_STARTED,
                                    .member = lost->member,
                                    .project = instance->project,
                                    .entity_url = instance_url(arena, "instances", instance->project, instance->name)};
    if (warning_resolve(sql, &warning, time_unix_ns(), err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM warnings_lost_copies WHERE instance_id = ?1", "i", lost->id);
}

/* Without lost writes, the warning ends with the restore of the former member: no instance elsewhere names it as
 * its origin. An instance that has stayed keeps that mark if the restore fails to start it. */
#define ENDED                                                                                                          \
    " WHERE type_code = ?1 AND status <> ?2 AND CASE WHEN id IN (SELECT warning_id FROM warnings_lost_copies)"         \
    " THEN id NOT IN (SELECT l.warning_id FROM warnings_lost_copies l JOIN instances i ON i.id = l.instance_id)"       \
    " ELSE node_id IN (SELECT id FROM nodes n WHERE state = ?3 AND online AND NOT EXISTS"                              \
    " (SELECT 1 FROM instances_config c JOIN instances i ON i.id = c.instance_id"                                      \
    " WHERE c.key = '" EVACUATION_ORIGIN "' AND c.value = n.name AND i.node_id <> n.id)) END"

static int count_ended(struct sql *sql, void *ud, struct error *err)
{
    return sql_get_int(sql, ud, err, "SELECT count(*) FROM warnings" ENDED, "iii", (int64_t)WARNING_REPLICA_STARTED,
                       (int64_t)WARNING_RESOLVED, (int64_t)MEMBER_CREATED);
}

static int write_ended(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    if (sql_exec(sql, err, "UPDATE warnings SET status = ?2, last_seen_date = ?4" ENDED, "iiii",
                 (int64_t)WARNING_REPLICA_STARTED, (int64_t)WARNING_RESOLVED, (int64_t)MEMBER_CREATED,
                 time_unix_ns()) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM warnings_lost_copies WHERE instance_id NOT IN (SELECT id FROM instances)",
                    "");
}

int failover_warnings_resolve(struct error *err)
{
    int64_t count = 0;
    if (daemon_read(the_daemon, DB_LOCAL, count_ended, &count, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return count > 0 ? daemon_write(the_daemon, NULL, write_ended, NULL, NULL, NULL, NULL, err) : STATUS_OK;
}
