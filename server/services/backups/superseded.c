/* See superseded.h. */
#include "superseded.h"

#include "covey/internal/v1/backup_subjects.rpc.h"
#include "former.h"
#include "proto/core/time_units.h"
#include "server/core/base/cluster_calls.h"
#include "server/model/sql_values.h"
#include "server/services/backups/maintenance/verdicts.h"
#include "stored.h"

enum {
    LEADER_MS = 3000,                /* that a list waits for its marks */
    BRIEF_MS = 5000,                 /* that a list or a brief survey spends on reading indexes */
    UNREADABLE_MS = 5 * 60 * 1000,   /* after which those read an index again that has failed */
    ORIGINS_REMEMBERED_MAX = 100000, /* one for each restored or replaced object */
};

typedef Covey__Internal__V1__BackupSubjectList SubjectList;

/* ---- the objects that exist ---- */

struct subject_reading {
    struct arena *arena;
    SubjectList *list;
};

static int read_subjects(struct sql *sql, void *ud, struct error *err)
{
    const struct subject_reading *in = ud;
    SubjectList *list = in->list;
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT i.id, p.name, '', i.name, i.creation_date FROM instances i"
                  " JOIN projects p ON p.id = i.project_id"
                  " UNION ALL SELECT v.id, p.name, o.name, v.name, v.creation_date FROM storage_volumes v"
                  " JOIN projects p ON p.id = v.project_id JOIN storage_pools o ON o.id = v.storage_pool_id"
                  " WHERE v.type = " SQL_VOLUME_CUSTOM,
                  "");
    while (sql_next(s)) {
        Covey__Internal__V1__BackupSubject *one = arena_alloc(in->arena, sizeof *one);
        covey__internal__v1__backup_subject__init(one);
        one->id = sql_int(s, 0);
        one->project = arena_strdup(in->arena, sql_text(s, 1));
        one->pool = arena_strdup(in->arena, sql_text(s, 2));
        one->name = arena_strdup(in->arena, sql_text(s, 3));
        one->created_ns = sql_int(s, 4);
        list->subjects = arena_grow(in->arena, list->subjects, list->n_subjects, sizeof(void *));
        list->subjects[list->n_subjects++] = one;
    }
    return sql_done(s, err);
}

static int load_subjects(struct arena *arena, SubjectList **out, struct error *err)
{
    struct subject_reading in = {arena, arena_alloc(arena, sizeof(SubjectList))};
    struct stored_name own = {0};
    covey__internal__v1__backup_subject_list__init(in.list);
    *out = in.list;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_subjects, &in, NULL, err) != STATUS_OK ||
        upload_identify(&own, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.list->cluster = (char *)own.cluster;
    in.list->epoch = own.epoch;
    return STATUS_OK;
}

static int list_backup_subjects(struct rpc_call *call, const Covey__Internal__V1__ListBackupSubjectsRequest *request,
                                SubjectList **response, struct error *err, void *ud)
{
    return load_subjects(rpc_arena(call), response, err);
}

void superseded_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_BackupSubjects, ListBackupSubjects, list_backup_subjects)};
    rpc_bind("covey.internal.v1.BackupSubjects", bindings, 1, NULL);
}

static struct live_objects index_subjects(const SubjectList *list, struct arena *arena)
{
    struct live_object *objects = arena_alloc(arena, (list->n_subjects + 1) * sizeof *objects);
    for (size_t i = 0; i < list->n_subjects; i++) {
        const Covey__Internal__V1__BackupSubject *one = list->subjects[i];
        objects[i] = (struct live_object){{.kind = str_empty(one->pool) ? STORED_INSTANCE : STORED_VOLUME,
                                           .project = one->project,
                                           .pool = one->pool,
                                           .name = one->name,
                                           .id = one->id},
                                          one->created_ns};
    }
    return live_objects_index(list->cluster, list->epoch, objects, list->n_subjects, arena);
}

/* ---- adoption ---- */

/* A backup never changes, so its index is read once. */
static struct {
    pthread_mutex_t lock; /* protects `by_key` */
    json_t *by_key;       /* the origin, or the negated monotonic time at which the index could not be read */
} origins = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct origin_reading {
    const struct bucket *bucket;
    const struct stored_name *heirs;
    size_t heir_count;
    struct arena *arena;
    int64_t until_ms; /* monotonic; 0 for no limit */
    bool is_partial;
};

static int64_t fetch_origin(const struct origin_reading *in, const struct stored *backup)
{
    json_auto_t *index = NULL;
    const bool is_read = stored_read_index(in->bucket, backup, in->arena, &index, ERROR_IGNORED) == STATUS_OK;
    const int64_t origin_ns = is_read ? stored_origin_ns(index) : 0;
    pthread_mutex_lock(&origins.lock);
    if (origins.by_key == NULL || json_object_size(origins.by_key) >= ORIGINS_REMEMBERED_MAX) {
        json_decref(origins.by_key);
        origins.by_key = json_object();
    }
    json_object_set_new(origins.by_key, backup->key, json_integer(origin_ns != 0 ? origin_ns : -time_mono_ms()));
    pthread_mutex_unlock(&origins.lock);
    return origin_ns;
}

/* A backup that cannot be read stays apart, which deletes less. */
static int64_t read_origin(const struct stored *backup, void *ud)
{
    struct origin_reading *in = ud;
    bool is_wanted = in->heirs == NULL;
    for (size_t i = 0; i < in->heir_count && !is_wanted; i++) {
        const struct stored_name *heir = &in->heirs[i];
        is_wanted =
            stored_same_name(heir, &backup->name) || (heir->kind == backup->name.kind && heir->id == backup->name.id);
    }
    if (!is_wanted) {
        return 0;
    }
    pthread_mutex_lock(&origins.lock);
    const int64_t known = json_integer_value(json_object_get(origins.by_key, backup->key));
    pthread_mutex_unlock(&origins.lock);
    if (known > 0) {
        return known;
    }
    if (in->until_ms != 0 && known < 0 && time_mono_ms() + known < UNREADABLE_MS) {
        return 0;
    }
    if (in->until_ms != 0 && time_mono_ms() >= in->until_ms) {
        in->is_partial = true;
        return 0;
    }
    return fetch_origin(in, backup);
}

/* ---- marks ---- */

void superseded_show(Covey__V1__StoredBackup *shown, const struct live_objects *live, const struct stored *adopted,
                     struct arena *arena)
{
    const struct stored_name *owner = &adopted->name;
    shown->superseded = (char *)superseded_name(catalog_superseded(live, adopted));
    if (adopted->made_as != NULL) {
        shown->owner = arena_printf(arena, "%s%s%s", owner->pool, str_empty(owner->pool) ? "" : "/", owner->name);
        shown->owner_project = (char *)owner->project;
        shown->newest = adopted->is_newest;
    }
}

/* The objects are read after the backups, so the backup of a new object never counts as that of a deleted one. */
bool superseded_mark(const struct bucket *bucket, const struct backup_catalog *catalog, Covey__V1__StoredBackup **shown,
                     struct arena *arena)
{
    const Covey__Internal__V1__ListBackupSubjectsRequest request =
        COVEY__INTERNAL__V1__LIST_BACKUP_SUBJECTS_REQUEST__INIT;
    ProtobufCMessage *list = NULL;
    if (catalog->count == 0 ||
        call_own_dispatcher(&(struct rpc_options){.timeout_ms = LEADER_MS}, "covey.internal.v1.BackupSubjects",
                            "ListBackupSubjects", &request.base, &list, arena, ERROR_IGNORED) != STATUS_OK) {
        return true;
    }
    const struct live_objects live = index_subjects((const SubjectList *)list, arena);
    struct stored *copies = arena_memdup(arena, catalog->backups, catalog->count * sizeof *copies);
    former_adopt(bucket, copies, catalog->count, arena, ERROR_IGNORED); /* they then count as another cluster's */
    struct origin_reading reading = {.bucket = bucket, .arena = arena, .until_ms = time_mono_ms() + BRIEF_MS};
    const struct adoption adoption = {
        .live = &live, .of_other_clusters = true, .origin_of = read_origin, .ud = &reading};
    const struct backup_catalog listed = catalog_build(copies, catalog->count, catalog->now_ms, arena);
    const struct backup_catalog adopted = catalog_adopt(&listed, &adoption, arena);
    for (size_t i = 0; i < catalog->count; i++) {
        superseded_show(shown[i], &live, &adopted.backups[i], arena);
    }
    return !reading.is_partial;
}

/* ---- surveys ---- */

/* Returns why the verdicts of this cluster, or those of the others, are unknown; or NULL. */
static const char *add_verdicts(const struct bucket *bucket, struct stored *backups, size_t count, const char *cluster,
                                bool of_cluster, struct arena *arena)
{
    struct stored *some = arena_alloc(arena, (count + 1) * sizeof *some);
    const char *obstacle = NULL;
    size_t found = 0;
    for (size_t i = 0; i < count; i++) {
        if (str_eq(backups[i].name.cluster, cluster) == of_cluster) {
            some[found++] = backups[i];
        }
    }
    const struct verdict *verdicts = verdicts_read(bucket, some, found, arena, &obstacle);
    for (size_t i = 0; i < count; i++) {
        if (str_eq(backups[i].name.cluster, cluster) == of_cluster) {
            backups[i].verdict = *verdicts++;
        }
    }
    return obstacle;
}

static int take_survey(struct origin_reading *reading, bool is_brief, struct superseded_survey *out, struct error *err)
{
    const struct bucket *bucket = reading->bucket;
    struct arena *arena = reading->arena;
    struct stored *backups = NULL;
    size_t backup_count = 0;
    SubjectList *subjects = NULL;
    *out = (struct superseded_survey){0};
    if (bucket_list(bucket, "", arena, &backups, &backup_count, err) != STATUS_OK ||
        former_adopt(bucket, backups, backup_count, arena, err) != STATUS_OK ||
        load_subjects(arena, &subjects, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->live = index_subjects(subjects, arena);
    out->obstacle = add_verdicts(bucket, backups, backup_count, out->live.cluster, true, arena);
    out->other_obstacle = add_verdicts(bucket, backups, backup_count, out->live.cluster, false, arena);
    out->listed = catalog_build(backups, backup_count, time_unix_ns() / NS_PER_MS, arena);
    const struct adoption adoption = {
        .live = &out->live, .of_other_clusters = out->other_obstacle == NULL, .origin_of = read_origin, .ud = reading};
    reading->until_ms = is_brief ? time_mono_ms() + BRIEF_MS : 0;
    out->adopted = catalog_adopt(&out->listed, &adoption, arena);
    out->is_partial = reading->is_partial;
    return STATUS_OK;
}

int superseded_survey(const struct bucket *bucket, const struct stored_name *heirs, size_t count, struct arena *arena,
                      struct superseded_survey *out, struct error *err)
{
    struct origin_reading reading = {.bucket = bucket, .heirs = heirs, .heir_count = count, .arena = arena};
    return take_survey(&reading, false, out, err);
}

int superseded_survey_briefly(const struct bucket *bucket, struct arena *arena, struct superseded_survey *out,
                              struct error *err)
{
    return take_survey(&(struct origin_reading){.bucket = bucket, .arena = arena}, true, out, err);
}
