/* See earlier_project.h. */
#include "earlier_project.h"

#include "backups.h"
#include "proto/core/json_text.h"
#include "proto/core/time_units.h"
#include "server/core/base/project.h"
#include "server/model/advice.h"
#include "server/model/keys/project_name.h"
#include "stored.h"

/* What a backup records of its source. A field is 0 if it is unknown. */
struct source {
    int64_t project_id, origin_ns;
};

/* The columns of a project. All are 0 if no project has the name. */
struct project_identity {
    int64_t id, former_id, named_ns;
};

static struct project_identity identity_in(const json_t *configuration, const char *project)
{
    const json_t *records = json_object_get(configuration, "project_ids");
    for (size_t i = 0; i < json_array_size(records); i++) {
        const json_t *record = json_array_get(records, i);
        if (str_eq(json_text(record, "name"), project)) {
            return (struct project_identity){json_integer_value(json_object_get(record, "id")),
                                             json_integer_value(json_object_get(record, "former_id")),
                                             json_integer_value(json_object_get(record, "named_ns"))};
        }
    }
    return (struct project_identity){0};
}

int64_t earlier_project_id_in(const json_t *configuration, const char *project)
{
    return identity_in(configuration, project).id;
}

static bool predates(const struct stored *backup, const struct project_identity *project)
{
    return backup->name.created_ms < project->named_ns / NS_PER_MS;
}

/* `project` is in the cluster that has made the backup, whose database now has this epoch. A recovered database can
 * give an ID to a second project. */
static bool is_foreign(const struct stored *backup, int64_t recorded_id, const struct project_identity *project,
                       uint64_t epoch)
{
    if (project->id == 0 || (recorded_id != 0 && recorded_id == project->former_id)) {
        return false;
    }
    if (recorded_id != 0 && recorded_id != project->id) {
        return true;
    }
    return (recorded_id == 0 || backup->name.epoch != epoch) && predates(backup, project);
}

static int64_t recorded_project(const char *dependencies)
{
    json_t *parsed = json_loads(dependencies, 0, NULL);
    const int64_t id = json_integer_value(json_object_get(parsed, "project_id"));
    json_decref(parsed);
    return id;
}

/* A damaged backup records nothing. Whoever goes on to use it reports that. */
static int read_source(const struct bucket *bucket, const struct stored *backup, struct arena *arena,
                       struct source *out, struct error *err)
{
    struct error why = ERROR_INIT;
    json_auto_t *index = NULL;
    const int status = stored_read_index(bucket, backup, arena, &index, &why);
    *out = (struct source){recorded_project(json_text(index, "dependencies")), stored_origin_ns(index)};
    if (status == STATUS_OK || status == STATUS_DATA_LOSS || status == STATUS_INVALID_ARGUMENT) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

/* ---- one object ---- */

struct project_lookup {
    const char *name;
    struct project_identity found;
};

static int read_identity(struct sql *sql, void *ud, struct error *err)
{
    struct project_lookup *in = ud;
    struct sql_stmt *row =
        sql_query(sql, "SELECT id, former_id, named_at FROM projects WHERE name = ?1", "s", in->name);
    in->found = sql_next(row) ? (struct project_identity){sql_int(row, 0), sql_int(row, 1), sql_int(row, 2)}
                              : (struct project_identity){0};
    return sql_done(row, err);
}

/* Asks the last configuration of the backup's cluster. Single instances can be restored without a readable one. */
static bool is_foreign_at_home(const struct recovery *recovery, const struct stored *backup, int64_t recorded_id)
{
    const struct stored *last = NULL;
    for (size_t i = 0; i < recovery->catalog.count; i++) {
        const struct stored *one = &recovery->catalog.backups[i];
        if (one->name.kind == STORED_CONFIGURATION && str_eq(one->name.cluster, backup->name.cluster) &&
            (last == NULL || one->order > last->order)) {
            last = one;
        }
    }
    struct buf text = {0};
    const bool is_read = last != NULL && bucket_get(&recovery->bucket, last->key, &text, ERROR_IGNORED) == STATUS_OK;
    json_auto_t *configuration = is_read && text.len > 0 ? json_loadb(text.data, text.len, 0, NULL) : NULL;
    const struct project_identity project = identity_in(configuration, backup->name.project);
    buf_free(&text);
    return is_read && is_foreign(backup, recorded_id, &project, last->name.epoch);
}

/* A request that names another cluster says that its project is the one with the same name here. */
static int check_foreign(const struct recovery *recovery, const struct stored *backup, bool *out, struct error *err)
{
    struct project_lookup project = {.name = backup->name.project};
    struct source source;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_identity, &project, NULL, err) != STATUS_OK ||
        read_source(&recovery->bucket, backup, recovery->arena, &source, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_eq(backup->name.cluster, recovery->wanted.cluster)) {
        *out = is_foreign(backup, source.project_id, &project.found, recovery->wanted.epoch);
    } else {
        *out = (str_empty(recovery->request->cluster) && predates(backup, &project.found)) ||
               (project.found.id != 0 && is_foreign_at_home(recovery, backup, source.project_id));
    }
    return STATUS_OK;
}

/* Each round skips one more object, so their number limits the rounds. */
int earlier_project_choose(const struct recovery *recovery, struct catalog_query *query, struct catalog_choice *out,
                           struct error *err)
{
    const bool may_be_reused = !recovery->of_database && !str_eq(query->wanted.project, default_project);
    for (;;) {
        bool is_skipped = false;
        *out = catalog_choose(&recovery->catalog, query, recovery->arena);
        if (!may_be_reused || out->backup == NULL || out->match == CATALOG_SAME_OBJECT) {
            return STATUS_OK;
        }
        const struct stored *candidates[] = {out->last, out->backup};
        for (size_t i = 0; i < (stored_same_object(&out->last->name, &out->backup->name) ? 1U : 2U) && !is_skipped;
             i++) {
            if (check_foreign(recovery, candidates[i], &is_skipped, err) != STATUS_OK) {
                return (int)err->code;
            }
            if (is_skipped) {
                query->skipped = arena_grow(recovery->arena, query->skipped, query->skipped_count, sizeof(void *));
                query->skipped[query->skipped_count++] = candidates[i];
            }
        }
        if (!is_skipped) {
            return STATUS_OK;
        }
    }
}

static int write_continuation(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct recovery *recovery = ud;
    const bool is_own = str_eq(recovery->backup->name.cluster, recovery->wanted.cluster);
    return sql_exec(sql, err, "UPDATE projects SET named_at = 0, former_id = ?2 WHERE name = ?1", "si",
                    recovery->project, is_own ? recorded_project(recovery->dependencies) : 0);
}

int earlier_project_continue(const struct recovery *recovery, struct error *err)
{
    return daemon_write(the_daemon, NULL, write_continuation, (void *)recovery, NULL, NULL, NULL, err);
}

struct successor {
    const char *name;
    int64_t former_id, count;
};

static int count_successors(struct sql *sql, void *ud, struct error *err)
{
    struct successor *in = ud;
    return sql_get_int(sql, &in->count, err,
                       "SELECT count(*) FROM projects WHERE name = ?1 AND ?2 NOT IN (id, former_id) AND id IN"
                       " (SELECT project_id FROM certificates_projects"
                       " UNION SELECT project_id FROM auth_groups_permissions)",
                       "si", in->name, in->former_id);
}

int earlier_project_warn(struct recovery *recovery, struct error *err)
{
    const struct stored *backup = recovery->backup;
    struct successor in = {.name = backup->name.project};
    if (recovery->of_database || !str_eq(backup->name.cluster, recovery->wanted.cluster) ||
        (recovery->project != NULL && !str_eq(recovery->project, in.name))) {
        return STATUS_OK;
    }
    in.former_id = recorded_project(recovery->dependencies);
    if (in.former_id != 0 && daemon_read(the_daemon, DB_LINEARIZABLE, count_successors, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.count > 0) {
        catalog_note(&recovery->reservations, false, recovery->arena,
                     arena_printf(recovery->arena,
                                  "This backup is from an earlier project named %s, which was deleted or renamed. The "
                                  "clients of the present project can read what is restored into it",
                                  in.name));
    }
    return STATUS_OK;
}

/* ---- a whole cluster ---- */

static int64_t created_ns_in(const json_t *configuration, const struct stored_name *object)
{
    const json_t *records = json_object_get(configuration, object->kind == STORED_VOLUME ? "volumes" : "instances");
    for (size_t i = 0; i < json_array_size(records); i++) {
        const json_t *record = json_array_get(records, i);
        if (json_integer_value(json_object_get(record, "id")) == object->id) {
            return json_integer_value(json_object_get(record, "created_ns"));
        }
    }
    return 0;
}

/* Returns the kind of namesake whose backup the object has got, or NULL if it is the object's own. The restore reports
 * a backup that cannot be read. */
static const char *find_namesake(const struct restored_object *object, const json_t *configuration, uint64_t epoch,
                                 struct arena *arena)
{
    const struct project_identity project = identity_in(configuration, object->name.project);
    const int64_t created_ns = created_ns_in(configuration, &object->name);
    struct error why = ERROR_INIT;
    struct bucket bucket;
    struct source source;
    if (bucket_of_target(object->backup->target, arena, &bucket, &why) != STATUS_OK ||
        read_source(&bucket, object->backup, arena, &source, &why) != STATUS_OK || source.origin_ns == created_ns) {
        return NULL;
    }
    if (project.id != 0 && is_foreign(object->backup, source.project_id, &project, epoch)) {
        return arena_printf(arena, "project named %s", object->name.project);
    }
    return source.origin_ns > 0 && created_ns > 0 ? stored_kind_name(object->name.kind) : NULL;
}

void earlier_project_exclude(struct restore_choice *choice, const json_t *configuration, struct arena *arena)
{
    const uint64_t epoch = choice->configuration->name.epoch;
    for (size_t i = 0; i < choice->object_count; i++) {
        struct restored_object *object = &choice->objects[i];
        const char *namesake = object->is_predecessor ? find_namesake(object, configuration, epoch, arena) : NULL;
        if (namesake == NULL) {
            continue;
        }
        object->notes = (struct catalog_notes){0};
        catalog_note(&object->notes, false, arena,
                     arena_printf(arena,
                                  "The backup under this name is from an earlier %s, and is not used. "
                                  "If the present project's clients may read it, run \"covey backup restore %s %s "
                                  "NEW-NAME%s\" after this restore",
                                  namesake, object->backup->target, shell_word(object->backup->key, arena),
                                  project_option(object->name.project, arena)));
        object->backup = NULL;
        object->is_predecessor = false;
    }
}
