/* The temporary projects of rehearsals. One transaction creates a project and the row that marks it, and the row is
 * deleted with the project, so no crash can leave a project that nobody deletes. */
#include "rehearse_run.h"

#include "covey/v1/project.pb-c.h"
#include "server/core/base/restrictions.h"
#include "server/services/projects/insert.h"
#include <inttypes.h>
#include <stdcountof.h>
#include <stdlib.h>

#define NAME_PREFIX "rehearsal-"
/* The operation with this UUID has not ended; ?1 is OP_SUCCESS. */
#define IS_RUNNING(uuid) "EXISTS (SELECT 1 FROM operations o WHERE o.uuid = " uuid " AND o.status < ?1)"

enum {
    NAME_RANDOM_BYTES = 6,
    MEMBER_WAIT_HOURS = 48,
    MEMBER_POLL_MS = 1000,
    OPERATION_END_MS = 30000, /* a later round deletes the project of an operation that takes longer */
};

struct lookup {
    const char *project;
    bool *temporary;
};

static int read_lookup(struct sql *sql, void *ud, struct error *err)
{
    const struct lookup *in = ud;
    int64_t ordinary = 1;
    if (sql_get_int(sql, &ordinary, err,
                    "SELECT count(*) FROM projects WHERE name = ?1"
                    " AND id NOT IN (SELECT project_id FROM backup_rehearsal_projects)",
                    "s", in->project) != STATUS_OK) {
        return (int)err->code;
    }
    *in->temporary = ordinary == 0;
    return STATUS_OK;
}

int backup_rehearsal_owns(const char *project, bool *temporary, struct error *err)
{
    *temporary = false;
    if (!str_prefix(project, NAME_PREFIX)) {
        return STATUS_OK;
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_lookup, &(struct lookup){project, temporary}, NULL, err);
}

/* ---- creation ---- */

/* The restrictions prevent later backups, NICs and host devices. The copy runs only where its original may. */
static int read_config(struct sql *sql, const struct rehearsal_run *run, struct settings *config, struct error *err)
{
    static const struct setting keys[] = {
        {"features.images", "false"},
        {"features.profiles", "true"},
        {"features.storage.volumes", "true"},
        {"restricted", "true"},
        {"restricted.containers.interception", "allow"},
        {"restricted.containers.lowlevel", "allow"},
        {"restricted.containers.nesting", "allow"},
        {"restricted.devices.disk", "allow"}, /* for tmpfs */
        {"restricted.devices.nic", "block"},
        {"restricted.snapshots", "allow"},
    };
    struct arena *arena = op_arena(run->op);
    struct restrictions rules = {0};
    int64_t source = 0;
    for (size_t i = 0; i < countof(keys); i++) {
        settings_set(config, keys[i].key, keys[i].value, arena);
    }
    if (sql_get_int(sql, &source, err, "SELECT coalesce(max(id), 0) FROM projects WHERE name = ?1", "s",
                    run->source_project) != STATUS_OK ||
        (source != 0 && restrictions_load(sql, source, &rules, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (rules.on) {
        settings_set(config, "restricted.cluster.groups", settings_get(&rules.keys, "restricted.cluster.groups"),
                     arena);
    }
    return STATUS_OK;
}

static int write_project(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct rehearsal_run *run = ud;
    struct settings config = {0};
    const char *uuid = op_uuid(run->op);
    const char *description =
        arena_printf(op_arena(run->op), "Temporary: rehearses the backup of %s in project %s. Deleted automatically.",
                     run->request->instance, run->source_project);
    if (sql_get_int(sql, &run->attempt, err,
                    "SELECT coalesce(max(attempt), 0) + 1 FROM backup_rehearsal_projects WHERE operation = ?1", "s",
                    uuid) != STATUS_OK) {
        return (int)err->code;
    }
    if (run->attempt > REHEARSAL_ATTEMPTS_MAX) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The rehearsal was interrupted %d times",
                         REHEARSAL_ATTEMPTS_MAX);
    }
    if (read_config(sql, run, &config, err) != STATUS_OK ||
        project_insert(sql, run->project, description, &config, &run->project_id, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE backup_rehearsal_projects SET node_id = 0 WHERE operation = ?1", "s", uuid) !=
            STATUS_OK) {
        return (int)err->code;
    }
    events_lifecycle("project-created", arena_printf(op_arena(run->op), "/1.0/projects/%s", run->project), run->project,
                     op_requestor(run->op), NULL, NULL);
    return sql_exec(sql, err,
                    "INSERT INTO backup_rehearsal_projects (project_id, operation, attempt) VALUES (?1, ?2, ?3)", "isi",
                    run->project_id, uuid, run->attempt);
}

int rehearse__create_project(struct rehearsal_run *run, struct error *err)
{
    char digits[2 * NAME_RANDOM_BYTES + 1];
    random_hex(digits, NAME_RANDOM_BYTES);
    run->project = arena_printf(op_arena(run->op), NAME_PREFIX "%s", digits);
    return daemon_write(the_daemon, NULL, write_project, run, NULL, NULL, NULL, err);
}

/* ---- one rehearsal at a time on each member ---- */

struct claim {
    int64_t project;
    uint64_t member;
    int64_t others;
};

static int read_claim(struct sql *sql, void *ud, struct error *err)
{
    struct claim *claim = ud;
    return sql_get_int(sql, &claim->others, err,
                       "SELECT count(*) FROM backup_rehearsal_projects r"
                       " WHERE r.node_id = ?2 AND r.project_id <> ?3 AND " IS_RUNNING("r.operation"),
                       "iii", (int64_t)OP_SUCCESS, (int64_t)claim->member, claim->project);
}

static int write_claim(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct claim *claim = ud;
    const int status = read_claim(sql, claim, err);
    if (status != STATUS_OK || claim->others > 0) {
        return status;
    }
    return sql_exec(sql, err, "UPDATE backup_rehearsal_projects SET node_id = ?2 WHERE project_id = ?1", "ii",
                    claim->project, (int64_t)claim->member);
}

int rehearse__occupy_member(struct rehearsal_run *run, uint64_t member, struct error *err)
{
    struct claim claim = {.project = run->project_id, .member = member};
    const int64_t until_ms = time_mono_ms() + (int64_t)MEMBER_WAIT_HOURS * 3600 * 1000;
    run->member = member;
    while (time_mono_ms() < until_ms) {
        if (daemon_read(the_daemon, DB_LOCAL, read_claim, &claim, NULL, err) != STATUS_OK ||
            (claim.others == 0 &&
             daemon_write(the_daemon, NULL, write_claim, &claim, NULL, NULL, NULL, err) != STATUS_OK)) {
            return (int)err->code;
        }
        if (claim.others == 0) {
            return STATUS_OK;
        }
        if (rehearse__pause(run, MEMBER_POLL_MS, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return error_set(err, STATUS_DEADLINE_EXCEEDED, "Other rehearsals have occupied the member for %d hours",
                     MEMBER_WAIT_HOURS);
}

/* ---- deletion ---- */

struct texts {
    struct arena *arena;
    const char *of; /* what the query selects by */
    int64_t kept;
    char **items;
    size_t count;
};

static int collect(struct sql_stmt *rows, struct texts *out, struct error *err)
{
    out->items = NULL;
    out->count = 0;
    while (sql_next(rows)) {
        out->items = arena_grow(out->arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] = arena_strdup(out->arena, sql_text(rows, 0));
    }
    return sql_done(rows, err);
}

static int read_projects(struct sql *sql, void *ud, struct error *err)
{
    struct texts *out = ud;
    return collect(
        sql_query(sql,
                  "SELECT p.name FROM backup_rehearsal_projects r JOIN projects p ON p.id = r.project_id"
                  " WHERE p.id <> ?3 AND iif(?2 IS NULL, NOT " IS_RUNNING("r.operation") ", r.operation = ?2)",
                  "isi", (int64_t)OP_SUCCESS, out->of, out->kept),
        out, err);
}

static int read_operations(struct sql *sql, void *ud, struct error *err)
{
    struct texts *out = ud;
    return collect(sql_query(sql,
                             "SELECT o.uuid FROM operations o JOIN projects p ON p.id = o.project_id"
                             " WHERE o.status < ?1 AND p.name = ?2",
                             "is", (int64_t)OP_SUCCESS, out->of),
                   out, err);
}

/* An operation that is still restoring could create something after the project has been emptied. */
static int end_operations(const char *project, struct arena *arena, struct error *err)
{
    struct texts running = {.arena = arena, .of = project};
    const int64_t until_ms = time_mono_ms() + OPERATION_END_MS;
    while (time_mono_ms() < until_ms && background_pause(running.count > 0 ? REHEARSAL_POLL_MS : 0)) {
        const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_operations, &running, NULL, err);
        if (status != STATUS_OK || running.count == 0) {
            return status;
        }
        for (size_t i = 0; i < running.count; i++) { /* some cannot be cancelled, or have just ended */
            Covey__V1__CancelOperationRequest cancel = COVEY__V1__CANCEL_OPERATION_REQUEST__INIT;
            cancel.id = running.items[i];
            rehearse__call("covey.v1.Operations", "CancelOperation", &cancel.base, NULL, arena, ERROR_IGNORED);
        }
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "One of its operations is still running");
}

static int delete_project(char *project, struct arena *arena, struct error *err)
{
    Covey__V1__DeleteProjectRequest request = COVEY__V1__DELETE_PROJECT_REQUEST__INIT;
    request.name = project;
    request.force = true;
    if (end_operations(project, arena, err) != STATUS_OK ||
        rehearse__call("covey.v1.Projects", "DeleteProject", &request.base, NULL, arena, err) != STATUS_OK) {
        return error_prefix(err, "Failed to delete the temporary project %s", project);
    }
    return STATUS_OK;
}

int rehearse__delete_projects(const char *operation, int64_t kept, struct error *err)
{
    struct arena arena;
    struct texts projects = {.arena = &arena, .of = operation, .kept = kept};
    arena_init(&arena);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_projects, &projects, NULL, err);
    for (size_t i = 0; i < projects.count; i++) {
        struct error failure = ERROR_INIT;
        if (delete_project(projects.items[i], &arena, &failure) != STATUS_OK) {
            *err = failure;
            status = (int)failure.code;
        }
    }
    arena_clear(&arena);
    return status;
}
