/* Updates and expires images. Both are operations of the leader over all projects. They start only when there is an
 * image to work on, so an idle cluster writes nothing. A failure with one image does not stop the others. */
#include "images.h"

#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/keys.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/core/scheduler/results.h"
#include "server/core/scheduler/scheduler.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    HOUR_MS = 3600 * 1000,
    EARLY_MS = 10 * 60 * 1000, /* the hourly job would otherwise miss an interval by a moment */
    WAIT_PAUSE_MS = 100,
};
#define UPDATE_KEY "images.auto_update_interval"
#define EXPIRY_KEY "images.remote_cache_expiry"
#define DAY_NS (INT64_C(24) * 3600 * 1000000000)

struct image_name {
    char *project, *fingerprint;
    int64_t interval_hours; /* of updates */
    bool has_failed;
};
struct image_list {
    struct arena *arena;
    int64_t now_ns, cache_days;
    struct image_name *items;
    size_t count;
};

static int read_named(struct sql_stmt *s, struct image_list *out, struct error *err)
{
    out->items = NULL;
    out->count = 0;
    while (sql_next(s)) {
        out->items = arena_grow(out->arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] = (struct image_name){arena_strdup(out->arena, sql_text(s, 0)),
                                                       arena_strdup(out->arena, sql_text(s, 1)), sql_int(s, 2)};
    }
    return sql_done(s, err);
}

static int read_updatable(struct sql *sql, void *ud, struct error *err)
{
    return read_named(sql_query(sql,
                                "SELECT projects.name, fingerprint, coalesce(CAST(own.value AS INTEGER), ?1)"
                                " FROM images JOIN projects ON projects.id = images.project_id"
                                " JOIN images_source ON image_id = images.id"
                                " LEFT JOIN projects_config AS own ON own.project_id = images.project_id"
                                " AND own.key = '" UPDATE_KEY "'"
                                " WHERE auto_update = 1 AND coalesce(CAST(own.value AS INTEGER), 1) > 0"
                                " ORDER BY images.id",
                                "i", config_int(UPDATE_KEY)),
                      ud, err);
}

/* This process's last updates. A project that is not listed is due. */
static struct {
    pthread_mutex_t lock; /* protects the next one */
    json_t *started_ms;   /* by project, in monotonic time */
    atomic_int requests;  /* running calls of RefreshImages, which ignore the intervals */
} updates = {.lock = PTHREAD_MUTEX_INITIALIZER};

static bool is_due(const struct image_name *image)
{
    const json_t *started = json_object_get(updates.started_ms, image->project);
    const int64_t elapsed_ms = time_mono_ms() - json_integer_value(started);
    return image->interval_hours > 0 && (started == NULL || (elapsed_ms + EARLY_MS) / HOUR_MS >= image->interval_hours);
}

static int read_due(struct sql *sql, void *ud, struct error *err)
{
    struct image_list *list = ud;
    if (read_updatable(sql, list, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool takes_all = atomic_load(&updates.requests) > 0;
    size_t kept = 0;
    pthread_mutex_lock(&updates.lock);
    for (size_t i = 0; i < list->count; i++) {
        if (takes_all || is_due(&list->items[i])) {
            list->items[kept++] = list->items[i];
        }
    }
    pthread_mutex_unlock(&updates.lock);
    list->count = kept;
    return STATUS_OK;
}

/* A project whose update has failed stays due, so the success of another project cannot hide that failure. */
static void note_update(const char *project, int64_t started_ms, bool has_failed)
{
    pthread_mutex_lock(&updates.lock);
    if (updates.started_ms == NULL) {
        updates.started_ms = json_object();
    }
    if (has_failed) {
        json_object_del(updates.started_ms, project);
    } else {
        json_object_set_new(updates.started_ms, project, json_integer(started_ms));
    }
    pthread_mutex_unlock(&updates.lock);
}

/* Cached images that no instance has been created from for too long, and images past their expiry date. A date that had
 * already passed at the upload does not count. */
#define EXPIRED_IMAGES                                                                                                 \
    " FROM images JOIN projects ON projects.id = images.project_id"                                                    \
    " LEFT JOIN projects_config AS own ON own.project_id = images.project_id"                                          \
    " AND own.key = 'images.remote_cache_expiry' WHERE"                                                                \
    " ((cached = 1 AND coalesce(CAST(own.value AS INTEGER), ?2) > 0 AND"                                               \
    " CASE WHEN last_use_date > 0 THEN last_use_date + 0 ELSE upload_date END"                                         \
    " + coalesce(CAST(own.value AS INTEGER), ?2) * ?3 <= ?1)"                                                          \
    " OR (expiry_date > 0 AND expiry_date <= ?1 AND expiry_date > upload_date))"

static int read_expired(struct sql *sql, void *ud, struct error *err)
{
    struct image_list *in = ud;
    return read_named(sql_query(sql, "SELECT projects.name, fingerprint, 0" EXPIRED_IMAGES " ORDER BY images.id", "iii",
                                in->now_ns, in->cache_days, DAY_NS),
                      ud, err);
}

int image_has_expired(struct sql *sql, int64_t image, int64_t cache_days, bool *expired, struct error *err)
{
    int64_t count = 0;
    const int status = sql_get_int(sql, &count, err, "SELECT count(*)" EXPIRED_IMAGES " AND images.id = ?4", "iiii",
                                   time_unix_ns(), cache_days, DAY_NS, image);
    *expired = count > 0;
    return status;
}

static void prepare_list(struct image_list *out, struct arena *arena)
{
    *out = (struct image_list){
        .arena = arena, .now_ns = time_unix_ns(), .cache_days = config_int("images.remote_cache_expiry")};
}

/* ---- one image ---- */

struct image_replacement {
    struct arena *arena;
    const char *project, *fingerprint;
    const char *next; /* the fingerprint of the newer image */
    Covey__V1__Image *image;
};

static int read_image(struct sql *sql, void *ud, struct error *err)
{
    struct image_replacement *in = ud;
    int64_t project = 0, id = 0;
    if (project_using(sql, in->project, "features.images", &project, err) != STATUS_OK ||
        image_row_find(sql, project, in->fingerprint, false, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return image_load(sql, id, in->project, &in->image, in->arena, err);
}

/* The newer image replaces the former one. If a user had already copied the newer image to the project, it inherits
 * neither `cached` nor `auto_update` from a cached image, since either could get it removed. */
static int change_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct image_replacement *in = ud;
    int64_t project = 0, former = 0, next = 0;
    if (project_using(sql, in->project, "features.images", &project, err) != STATUS_OK ||
        image_row_find(sql, project, in->fingerprint, false, &former, err) != STATUS_OK ||
        image_row_find(sql, project, in->next, false, &next, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE images_aliases SET image_id = ?2 WHERE image_id = ?1", "ii", former, next) !=
            STATUS_OK ||
        sql_exec(sql, err,
                 "UPDATE images SET cached = images.cached AND f.cached,"
                 " auto_update = images.auto_update OR (f.auto_update AND (images.cached OR NOT f.cached)),"
                 " last_use_date = max(images.last_use_date, f.last_use_date)"
                 " FROM (SELECT * FROM images WHERE id = ?1) AS f WHERE images.id = ?2",
                 "ii", former, next) != STATUS_OK ||
        sql_exec(sql, err, /* the lists of the other projects that share the image */
                 "INSERT INTO images_profiles (image_id, profile_id) SELECT ?2, profile_id FROM images_profiles AS f"
                 " JOIN profiles ON profiles.id = profile_id WHERE image_id = ?1 AND project_id NOT IN"
                 " (SELECT project_id FROM images_profiles JOIN profiles ON profiles.id = profile_id"
                 " WHERE image_id = ?2) ORDER BY f.rowid",
                 "ii", former, next) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "INSERT OR IGNORE INTO images_source (image_id, server, protocol, certificate, alias)"
                    " SELECT ?2, server, protocol, certificate, alias FROM images_source WHERE image_id = ?1",
                    "ii", former, next);
}

static Covey__V1__ImageSource *source_of(const Covey__V1__ImageUpdateSource *from, struct arena *arena)
{
    Covey__V1__ImageSource *out = arena_alloc(arena, sizeof *out);
    covey__v1__image_source__init(out);
    out->image_type = from->image_type;
    out->type = arena_strdup(arena, "image");
    out->server = from->server;
    out->protocol = from->protocol;
    out->certificate = from->certificate;
    out->alias = from->alias;
    return out;
}

/* Sets the options that the newer image inherits from the former one. */
static void keep_options(const Covey__V1__Image *image, Covey__V1__CreateImageRequest *out, struct arena *arena)
{
    Covey__V1__StringList *profiles = arena_alloc(arena, sizeof *profiles);
    covey__v1__create_image_request__init(out);
    covey__v1__string_list__init(profiles);
    profiles->values = image->profiles;
    profiles->n_values = image->n_profiles;
    out->public_ = image->public_;
    out->auto_update = image->auto_update;
    out->profiles = profiles;
}

static void make_step(char out[17], const char *project, const char *fingerprint)
{
    char hash[65];
    char *text = xasprintf("%s/%s", project, fingerprint);
    sha256_hex(text, strlen(text), hash);
    snprintf(out, 17, "%.16s", hash);
    free(text);
}

static int update_one(struct op *op, const char *project, const char *fingerprint, bool *updated, struct error *err)
{
    struct arena *arena = op_arena(op);
    struct image_replacement change = {.arena = arena, .project = project, .fingerprint = fingerprint};
    char step[17], next[65], write[32], removal[32];
    uint64_t holder = 0;
    int64_t records = 0;
    *updated = false;
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_image, &change, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (change.image->update_source == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The image cannot be refreshed: it was not downloaded by an alias");
    }
    if ((status = image_holder(fingerprint, &holder, &records, err)) != STATUS_OK) {
        return status;
    }
    make_step(step, project, fingerprint);
    Covey__V1__CreateImageRequest options;
    keep_options(change.image, &options, arena);
    struct image_wish wish = {.project = project,
                              .source = source_of(change.image->update_source, arena),
                              .member = image_member(holder),
                              .options = &options,
                              .step = step,
                              .replaces = change.image};
    if ((status = image_bring(op, &wish, next, err)) != STATUS_OK || strcmp(next, fingerprint) == 0) {
        return status;
    }
    change.next = next;
    snprintf(write, sizeof write, "change-%s", step);
    snprintf(removal, sizeof removal, "remove-%s", step);
    if (op_write(op, write, change_write, &change, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *updated = true;
    events_lifecycle("image-refreshed", image_url(arena, "images", fingerprint, project), project, op_requestor(op),
                     NULL, NULL);
    return image_remove(op, removal, project, fingerprint, err);
}

/* ---- on request ---- */

static int refresh_run(struct op *op, struct error *err)
{
    const Covey__V1__RefreshImageRequest *request =
        (const Covey__V1__RefreshImageRequest *)op_request(op, &covey__v1__refresh_image_request__descriptor, err);
    bool updated = false;
    int status =
        request != NULL ? update_one(op, request->project, request->fingerprint, &updated, err) : (int)err->code;
    if (status == STATUS_OK) {
        op_set_metadata(op, "refreshed", json_boolean(updated));
    }
    return status;
}

static const struct op_kind refresh_kind = {.type = KIND_IMAGE_REFRESH,
                                            .description = "Refreshing image",
                                            .class = OP_TASK,
                                            .may_cancel = true,
                                            .run = refresh_run};

int image_refresh(struct rpc_call *call, const Covey__V1__RefreshImageRequest *request, Covey__V1__Operation **response,
                  struct error *err, void *ud)
{
    struct image_replacement in = {
        .arena = rpc_arena(call), .project = project_or_default(request->project), .fingerprint = request->fingerprint};
    Covey__V1__RefreshImageRequest full = COVEY__V1__REFRESH_IMAGE_REQUEST__INIT;
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_image, &in, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    full.project = (char *)(uintptr_t)in.project;
    full.fingerprint = in.image->fingerprint;
    char *resources =
        arena_printf(in.arena, "{\"images\":[\"%s\"]}", image_url(in.arena, "images", full.fingerprint, in.project));
    struct op_spec spec = {
        .kind = &refresh_kind, .project = in.project, .resources_json = resources, .request = &full.base};
    return op_create(call, &spec, response, err);
}

/* ---- all that are due ---- */

static bool is_deleted(const struct image_name *image, struct arena *arena)
{
    struct image_replacement row = {.arena = arena, .project = image->project, .fingerprint = image->fingerprint};
    return daemon_read(the_daemon, DB_LOCAL, read_image, &row, NULL, ERROR_IGNORED) == STATUS_NOT_FOUND;
}

static int for_each_image(struct op *op, const char *key, db_read_fn find, struct image_list *list,
                          int (*work)(struct op *op, const struct image_name *image, struct error *err),
                          struct error *err)
{
    struct schedule_result result = {.key = key, .project = "", .url = ""};
    prepare_list(list, op_arena(op));
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, find, list, NULL, err);
    for (size_t i = 0; i < list->count && status == STATUS_OK && !op_cancelled(op); i++) {
        struct error one = ERROR_INIT;
        const int failed = work(op, &list->items[i], &one);
        if (one.not_leader) {
            *err = one;
            return failed;
        }
        if (failed != STATUS_OK && !is_deleted(&list->items[i], op_arena(op))) {
            list->items[i].has_failed = true;
            result.failure = arena_printf(op_arena(op), "Image %.12s in project %s: %s", list->items[i].fingerprint,
                                          list->items[i].project, one.text);
            log_warn("images.maintain", "project=%s fingerprint=%.12s error=\"%s\"", list->items[i].project,
                     list->items[i].fingerprint, one.text);
        }
    }
    if (status == STATUS_OK && !op_cancelled(op)) {
        schedule_result_store(&result);
    }
    return status;
}

static int update_due(struct op *op, const struct image_name *image, struct error *err)
{
    bool updated = false;
    return update_one(op, image->project, image->fingerprint, &updated, err);
}

static int remove_due(struct op *op, const struct image_name *image, struct error *err)
{
    char suffix[17], step[32];
    make_step(suffix, image->project, image->fingerprint);
    snprintf(step, sizeof step, "expire-%s", suffix);
    return image_remove_expired(op, step, image->project, image->fingerprint, err);
}

static int update_run(struct op *op, struct error *err)
{
    const int64_t started_ms = time_mono_ms();
    struct image_list list;
    if (for_each_image(op, UPDATE_KEY, read_due, &list, update_due, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < list.count; i++) {
        note_update(list.items[i].project, started_ms, false);
    }
    for (size_t i = 0; i < list.count; i++) {
        if (list.items[i].has_failed) {
            note_update(list.items[i].project, started_ms, true);
        }
    }
    return STATUS_OK;
}

static int expire_run(struct op *op, struct error *err)
{
    struct image_list list;
    return for_each_image(op, EXPIRY_KEY, read_expired, &list, remove_due, err);
}

static const struct op_kind update_kind = {.type = KIND_IMAGES_UPDATE,
                                           .description = "Updating images",
                                           .class = OP_TASK,
                                           .may_cancel = true,
                                           .run = update_run};
static const struct op_kind expire_kind = {.type = KIND_IMAGES_EXPIRE,
                                           .description = "Cleaning up expired images",
                                           .class = OP_TASK,
                                           .may_cancel = true,
                                           .run = expire_run};

static int count_running(struct sql *sql, const struct op_kind *kind, const char *but, int64_t *count,
                         struct error *err)
{
    return sql_get_int(sql, count, err,
                       "SELECT count(*) FROM operations WHERE type = ?1 AND status IN (?2, ?3) AND uuid <> ?4", "iiis",
                       (int64_t)kind->type, (int64_t)OP_PENDING, (int64_t)OP_RUNNING, but);
}

static int check_not_running(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    int64_t running = 0;
    const int status = count_running(sql, ud, uuid, &running, err);
    if (status != STATUS_OK || running == 0) {
        return status;
    }
    return error_set(err, STATUS_ALREADY_EXISTS, "The operation is already running");
}

static int start_operation(struct rpc_call *call, const struct op_kind *kind, struct error *err)
{
    struct op_spec spec = {.kind = kind, .prepare = check_not_running, .ud = (void *)(uintptr_t)kind};
    Covey__V1__Operation *operation = NULL;
    const int status = op_create(call, &spec, &operation, err);
    return status == STATUS_ALREADY_EXISTS ? STATUS_OK : status;
}

int image_maintain(struct rpc_call *call, const Covey__Internal__V1__MaintainImagesRequest *request,
                   Covey__V1__Empty **response, struct error *err, void *ud)
{
    return start_operation(call, request->expire ? &expire_kind : &update_kind, err);
}

static int read_running(struct sql *sql, void *ud, struct error *err)
{
    return count_running(sql, &update_kind, "", ud, err);
}

int images_refresh_all(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__Empty **response,
                       struct error *err, void *ud)
{
    int64_t running = 1;
    atomic_fetch_add(&updates.requests, 1);
    int status = start_operation(call, &update_kind, err);
    while (status == STATUS_OK && running > 0 && !rpc_call_cancelled(call) && background_pause(WAIT_PAUSE_MS)) {
        status = daemon_read(the_daemon, DB_LOCAL, read_running, &running, NULL, err);
    }
    atomic_fetch_sub(&updates.requests, 1);
    return status;
}

/* ---- periodic jobs ---- */

/* Starts the operation if there is an image to work on. */
static void start_maintenance(bool expire)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    ProtobufCMessage *response = NULL;
    Covey__Internal__V1__MaintainImagesRequest request = COVEY__INTERNAL__V1__MAINTAIN_IMAGES_REQUEST__INIT;
    struct image_list list;
    arena_init(&arena);
    prepare_list(&list, &arena);
    request.expire = expire;
    if (daemon_read(the_daemon, DB_LOCAL, expire ? read_expired : read_due, &list, NULL, &err) != STATUS_OK ||
        (list.count > 0 && ask_cluster(NULL, "covey.internal.v1.Images", "MaintainImages", &request.base, &response,
                                       &arena, &err) != STATUS_OK)) {
        log_warn("images.maintain", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    } else if (list.count == 0) {
        schedule_result_store(&(struct schedule_result){.key = expire ? EXPIRY_KEY : UPDATE_KEY, .url = ""});
    }
    arena_clear(&arena);
}

static bool has_interval_changed(int64_t elapsed_ms)
{
    static int64_t known_hours = -1;
    const int64_t hours = config_int(UPDATE_KEY);
    const bool changed = hours != known_hours;
    known_hours = hours;
    return changed;
}

static void start_update(void)
{
    start_maintenance(false);
}

static bool has_cache_expiry_changed(int64_t elapsed_ms)
{
    static int64_t known_days = -1;
    const int64_t days = config_int("images.remote_cache_expiry");
    const bool changed = days != known_days;
    known_days = days;
    return changed;
}

static void start_expiry(void)
{
    start_maintenance(true);
}

void image_refresh_register(void)
{
    static const struct scheduler_job update = {
        .name = "image update", .interval_ms = HOUR_MS, .is_due = has_interval_changed, .run = start_update};
    static const struct scheduler_job expiry = {
        .name = "image expiry", .interval_ms = HOUR_MS, .is_due = has_cache_expiry_changed, .run = start_expiry};
    scheduler_add(&expiry);
    scheduler_add(&update);
    op_register(&refresh_kind);
    op_register(&update_kind);
    op_register(&expire_kind);
}
