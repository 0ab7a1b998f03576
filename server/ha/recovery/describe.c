/* Stores a description next to the data of each instance and custom volume: immediately when it is created or moved,
 * and after every change. The leader queues the objects that lifecycle events name, and a thread sends the descriptions
 * to their members about a second later. A new leader describes every object once, which completes its predecessor's
 * work; members write only descriptions that differ. What could not be delivered is queued again (describe_send.h). */
#include "describe_send.h"
#include "found.h"

#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/core/base/repair_round.h"
#include "server/core/events/events.h"
#include "server/ha/replicas/send_description.h"
#include "server/model/sql_values.h"
#include "server/services/snapshots/references.h"
#include "server/services/transfer/copies.h"
#include "server/services/volumes/lineages.h"
#include "server/services/volumes/nfs.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    QUEUED_MAX = 16384, /* beyond this, every object is described; a burst of changes must stay below it */
    READ_AT_ONCE = 512, /* objects per transaction, which limits the memory of a round */
    COMMIT_MS = 1000,   /* an event may be queued inside its write, which has ended by then */
    SETTLE_MS = 10000,  /* a new leader has more urgent work */
    RETRY_MS = 10000,   /* after a failure */
};

typedef Covey__Internal__V1__VolumeDescription Description;

/* An instance or a custom volume. One of `source`, `instance` and `volume` identifies it. */
struct changed_object {
    const char *source, *project;
    int64_t instance, volume;
};

/* The objects that one thread describes. */
struct description_round {
    struct arena arena;
    struct changed_object *items;
    size_t count;
    bool all;
    int64_t retries_ms; /* if set, the round includes all objects that had failed by then */
};

static struct {
    pthread_mutex_t lock;            /* protects the other fields */
    struct description_round *round; /* NULL while nothing is queued */
    json_t *queued;                  /* its objects as keys */
    uint64_t *offline;               /* members whose descriptions were skipped */
    size_t offline_count;
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void round_add(struct description_round *round, struct changed_object object)
{
    round->items = arena_grow(&round->arena, round->items, round->count, sizeof *round->items);
    round->items[round->count++] = object;
}

static void round_free(struct description_round *round)
{
    arena_clear(&round->arena);
    free(round);
}

/* Locks the queue and returns its round. */
static struct description_round *lock_queue(void)
{
    pthread_mutex_lock(&queue.lock);
    if (queue.round == NULL) {
        queue.round = xcalloc(1, sizeof *queue.round);
        arena_init(&queue.round->arena);
        queue.queued = json_object();
    }
    return queue.round;
}

static void queue_all(void)
{
    lock_queue()->all = true;
    pthread_mutex_unlock(&queue.lock);
}

/* Returns NULL if nothing is queued. */
static struct description_round *dequeue_round(void)
{
    pthread_mutex_lock(&queue.lock);
    struct description_round *round = queue.round;
    json_t *queued = queue.queued;
    queue.round = NULL;
    queue.queued = NULL;
    pthread_mutex_unlock(&queue.lock);
    json_decref(queued);
    return round;
}

#define INSTANCES "/1.0/instances/"
#define POOLS "/1.0/storage-pools/"
#define CUSTOM "/volumes/custom/"

/* Returns the URL of the instance or custom volume that `source` is or belongs to, so that all its snapshots share one
 * entry. */
static char *object_url(const char *source)
{
    const char *prefix = str_prefix(source, INSTANCES) ? INSTANCES : CUSTOM;
    const char *found = strstr(source, prefix);
    if (found == NULL) {
        return xstrdup(source);
    }
    const char *name = found + strlen(prefix);
    return xasprintf("%.*s", (int)(name + strcspn(name, "/?") - source), source);
}

static void queue_once(const char *key, struct changed_object object)
{
    struct description_round *round = lock_queue();
    const bool known = round->all || json_object_get(queue.queued, key) != NULL;
    if (!known && round->count == QUEUED_MAX) {
        round->all = true;
    } else if (!known) {
        json_object_set_new_nocheck(queue.queued, key, json_true());
        if (object.source != NULL) {
            object.source = arena_strdup(&round->arena, object.source);
            object.project = arena_strdup(&round->arena, object.project);
        }
        round_add(round, object);
    }
    pthread_mutex_unlock(&queue.lock);
}

static void queue_instance(int64_t instance)
{
    char *key = xasprintf("%lld", (long long)instance);
    queue_once(key, (struct changed_object){.instance = instance});
    free(key);
}

static void queue_object(const char *source, const char *project)
{
    if (str_prefix(source, POOLS) && strstr(source, CUSTOM) == NULL) {
        queue_all();
        return;
    }
    if (!str_prefix(source, INSTANCES) && !str_prefix(source, POOLS)) {
        return;
    }
    project = project_or_default(project);
    char *object = object_url(source), *key = xasprintf("%s?%s", object, project);
    queue_once(key, (struct changed_object){.source = object, .project = project});
    free(key);
    free(object);
}

/* Returns whether the member is offline, and then remembers that its descriptions may be outdated. */
static bool is_postponed(uint64_t member)
{
    if (member_online(the_daemon, member)) {
        return false;
    }
    pthread_mutex_lock(&queue.lock);
    size_t i = 0;
    while (i < queue.offline_count && queue.offline[i] != member) {
        i++;
    }
    if (i == queue.offline_count) {
        queue.offline = xrealloc(queue.offline, (i + 1) * sizeof *queue.offline);
        queue.offline[queue.offline_count++] = member;
    }
    pthread_mutex_unlock(&queue.lock);
    return true;
}

static void queue_for_returned_members(void)
{
    bool returned = false;
    pthread_mutex_lock(&queue.lock);
    for (size_t i = queue.offline_count; i > 0; i--) {
        if (member_online(the_daemon, queue.offline[i - 1])) {
            queue.offline[i - 1] = queue.offline[--queue.offline_count];
            returned = true;
        }
    }
    pthread_mutex_unlock(&queue.lock);
    if (returned) {
        queue_all();
    }
}

static void add_failed(void *round, int64_t instance, int64_t volume)
{
    round_add(round, (struct changed_object){.instance = instance, .volume = volume});
}

static void queue_failed(void)
{
    if (!descriptions_have_failed()) {
        return;
    }
    struct description_round *round = lock_queue();
    round->retries_ms = time_mono_ms();
    descriptions_each_failed(add_failed, round);
    pthread_mutex_unlock(&queue.lock);
}

/* ---- building descriptions ---- */

struct description_batch {
    struct arena arena;
    const struct changed_object *items;
    size_t count;
    struct addressed_description *descriptions;
    size_t description_count;
    int64_t epoch;
};

static void add_description(struct description_batch *in, struct addressed_description to,
                            Covey__Internal__V1__VolumeSpec *volume, json_t *about, json_t *snapshots,
                            const char *lineage)
{
    Description *one = arena_alloc(&in->arena, sizeof *one);
    covey__internal__v1__volume_description__init(one);
    json_object_set_new(about, ABOUT_OWN,
                        json_pack("{s:s, s:s, s:o, s:I, s:s*}", ABOUT_VOLUME, volume->id, ABOUT_PROJECT, to.project,
                                  ABOUT_SNAPSHOTS, snapshots, ABOUT_EPOCH, (json_int_t)in->epoch, ABOUT_LINEAGE,
                                  lineage));
    char *text = json_dumps(about, JSON_INDENT(2));
    one->volume = volume;
    one->text = arena_strdup(&in->arena, text != NULL ? text : "");
    free(text);
    json_decref(about);
    in->descriptions = arena_grow(&in->arena, in->descriptions, in->description_count, sizeof *in->descriptions);
    to.what = one;
    in->descriptions[in->description_count++] = to;
}

static int describe_instance(struct sql *sql, struct description_batch *in, const struct instance *one,
                             struct error *err)
{
    const struct snapshot_filter filter = {.instance = one->id, .operation = ""};
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    struct snapshot *snapshots = NULL;
    size_t count = 0;
    const char *lineage = NULL;
    if (one->phase != PHASE_CREATED || is_postponed(one->member)) {
        return STATUS_OK;
    }
    if (instance_agent_spec(sql, one, &in->arena, &spec, err) != STATUS_OK ||
        lineage_load(sql, one->id, &in->arena, &lineage, err) != STATUS_OK ||
        snapshots_load(sql, &filter, &in->arena, &snapshots, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (spec->pool == NULL) {
        return STATUS_OK;
    }
    Covey__Internal__V1__VolumeSpec *root = root_volume(spec, &in->arena);
    root->id = !str_empty(root->id) ? root->id : spec->uuid;
    json_t *ids = json_object();
    for (size_t i = 0; i < count; i++) {
        json_object_set_new(ids, snapshots[i].name, json_string(snapshots[i].volume));
    }
    const struct addressed_description to = {
        .member = one->member, .id = one->id, .project = one->project, .name = one->name};
    add_description(in, to, root, about_instance(sql, one, spec->pool, snapshots, count, &in->arena), ids, lineage);
    return STATUS_OK;
}

static int describe_volume(struct sql *sql, struct description_batch *in, const struct volume *one, struct error *err)
{
    const struct volume_snapshot_filter filter = {.volume = one->id, .operation = ""};
    Covey__Internal__V1__VolumeSpec *spec = NULL;
    struct volume_snapshot *snapshots = NULL;
    size_t count = 0;
    if (volume_has_directory(one) || is_postponed(one->member)) { /* such a volume has no place for a description */
        return STATUS_OK;
    }
    if (volume_spec(sql, one, &in->arena, &spec, err) != STATUS_OK ||
        volume_snapshots_load(sql, &filter, &in->arena, &snapshots, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *about = about_volume(one, snapshots, count, &in->arena), *ids = json_object();
    json_object_set_new(about, "pool", about_pool(spec->pool));
    for (size_t i = 0; i < count; i++) {
        json_object_set_new(ids, snapshots[i].name, json_string(snapshots[i].volume));
    }
    const struct addressed_description to = {
        .member = one->member, .id = one->id, .project = one->project, .pool = spec->pool->name, .name = one->name};
    add_description(in, to, spec, about, ids, NULL);
    return STATUS_OK;
}

/* ---- reading the database ---- */

/* Returns the word after `prefix` in `text`, up to the next '/' or '?'. */
static const char *word_after(struct description_batch *in, const char *text, const char *prefix)
{
    const char *at = strstr(text, prefix);
    return at == NULL ? ""
                      : arena_printf(&in->arena, "%.*s", (int)strcspn(at + strlen(prefix), "/?"), at + strlen(prefix));
}

static int read_queued(struct sql *sql, struct description_batch *in, const struct changed_object *one,
                       struct error *err)
{
    struct error gone = ERROR_INIT;
    struct instance *instance = NULL;
    struct volume *volumes = NULL;
    if (one->instance != 0) {
        return instance_load_id(sql, one->instance, &in->arena, &instance, &gone) == STATUS_OK
                   ? describe_instance(sql, in, instance, err)
                   : STATUS_OK;
    }
    if (one->volume != 0) {
        return volume_load(sql, one->volume, &in->arena, &volumes, &gone) == STATUS_OK
                   ? describe_volume(sql, in, volumes, err)
                   : STATUS_OK;
    }
    if (str_prefix(one->source, INSTANCES)) {
        const char *name = word_after(in, one->source, INSTANCES);
        return instance_load(sql, project_or_default(one->project), name, &in->arena, &instance, &gone) == STATUS_OK
                   ? describe_instance(sql, in, instance, err)
                   : STATUS_OK;
    }
    size_t count = 0;
    const struct volume_filter filter = {.pool = word_after(in, one->source, POOLS),
                                         .project = project_or_default(one->project),
                                         .name = word_after(in, one->source, CUSTOM)};
    int status = volumes_load(sql, &filter, &in->arena, &volumes, &count, &gone);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = describe_volume(sql, in, &volumes[i], err);
    }
    return gone.code != STATUS_OK ? STATUS_OK : status;
}

/* Replaces the round's objects with all that exist. */
static int read_all(struct sql *sql, void *ud, struct error *err)
{
    struct description_round *round = ud;
    round->items = NULL;
    round->count = 0;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT 0, id FROM storage_volumes WHERE type = " SQL_VOLUME_CUSTOM
                                   " AND term = 0 UNION ALL SELECT id, 0 FROM instances",
                                   "");
    while (sql_next(s)) {
        round_add(round, (struct changed_object){.instance = sql_int(s, 0), .volume = sql_int(s, 1)});
    }
    return sql_done(s, err);
}

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    struct description_batch *in = ud;
    in->description_count = 0;
    int status = sql_get_int(sql, &in->epoch, err, "SELECT " COPIES_EPOCH, "");
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        status = read_queued(sql, in, &in->items[i], err);
    }
    return status;
}

/* ---- rounds ---- */

static int describe_objects(const struct changed_object *items, size_t count, enum db_consistency consistency,
                            struct error *err)
{
    struct description_batch in = {.items = items, .count = count};
    arena_init(&in.arena);
    const int status = daemon_read(the_daemon, consistency, read_rows, &in, NULL, err);
    if (status == STATUS_OK) {
        descriptions_send(in.descriptions, in.description_count);
    }
    arena_clear(&in.arena);
    return status;
}

static int describe_round(struct description_round *round, struct error *err)
{
    pool_search_run(false); /* it needs the descriptions from before the recovery */
    if (round->all && daemon_read(the_daemon, DB_LINEARIZABLE, read_all, round, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t first = 0; first < round->count && background_pause(0); first += READ_AT_ONCE) {
        const size_t left = round->count - first;
        const size_t count = left < READ_AT_ONCE ? left : READ_AT_ONCE;
        if (describe_objects(round->items + first, count, DB_LINEARIZABLE, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static struct description_round *_Atomic handed_over; /* from the controller thread to the task */
static atomic_bool round_lost;                        /* its objects are unknown now, so all are described again */

static int64_t describe_handed_over(void *ud)
{
    struct error err = ERROR_INIT;
    struct description_round *round = atomic_exchange(&handed_over, NULL);
    if (describe_round(round, &err) != STATUS_OK) {
        log_info("volume.describe", "error=\"%s\"", err.text);
        atomic_store(&round_lost, true);
    } else if (round->retries_ms != 0) {
        descriptions_forget_failed(round->retries_ms); /* the others were deleted, or their member is offline */
    }
    round_free(round);
    return BACKGROUND_DONE;
}

static struct background_task task = {.name = "describe", .run = describe_handed_over};

/* Describes a new object before any client learns that it exists. The caller has just committed the object, which
 * confirmed its leadership. */
static void describe_now(const char *source, const char *project)
{
    struct error err = ERROR_INIT;
    const struct changed_object object = {.source = source, .project = project};
    if (describe_objects(&object, 1, DB_LOCAL, &err) != STATUS_OK) {
        log_info("volume.describe", "error=\"%s\"", err.text);
    }
}

void describe_tick(struct daemon *daemon, bool serves)
{
    static uint64_t repair; /* only the controller thread uses these variables */
    static int64_t since_ms, taken_ms, retried_ms;
    static bool begun;
    static struct description_round *ripe; /* dequeued COMMIT_MS ago */
    if (repair_round(daemon) != repair) {
        repair = repair_round(daemon);
        since_ms = time_mono_ms();
        begun = false;
        descriptions_forget_failed(INT64_MAX); /* the first round finds them again */
    }
    if (!serves || background_task_running(&task)) {
        return;
    }
    if (!begun && time_mono_ms() - since_ms >= SETTLE_MS) {
        begun = true;
        queue_all();
    }
    if (time_mono_ms() - taken_ms < COMMIT_MS) {
        return;
    }
    queue_for_returned_members();
    if (time_mono_ms() - retried_ms >= RETRY_MS) {
        retried_ms = time_mono_ms();
        queue_failed();
        if (atomic_exchange(&round_lost, false)) {
            queue_all();
        }
    }
    struct description_round *in = ripe;
    ripe = dequeue_round();
    taken_ms = time_mono_ms();
    if (in != NULL) {
        atomic_store(&handed_over, in);
        if (!background_task_request(&task)) {
            atomic_store(&handed_over, NULL);
            atomic_store(&round_lost, true);
            round_free(in);
        }
    }
}

void describe_bind(void)
{
    events_on_lifecycle(queue_object);
    references_set_observer(queue_instance);
    volumes_described_by(describe_now);
    leftovers_register();
    pool_search_register();
}
