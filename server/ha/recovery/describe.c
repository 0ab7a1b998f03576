/* Stores a description next to the data of each instance and custom volume: immediately when it is created or moved,
 * and after every change. The leader queues the objects that lifecycle events name, and a thread sends the descriptions
 * to their members about a second later. A new leader describes every object once, which completes its predecessor's
 * work; members write only descriptions that differ. */
#include "found.h"

#include "server/cluster/members.h"
#include "server/core/events/events.h"
#include "server/services/transfer/copies.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    QUEUED_MAX = 256,       /* beyond this, every object is described */
    DESCRIBED_AT_ONCE = 32, /* per call to a member */
    BATCH_PAUSE_MS = 50,    /* leaves disk bandwidth for other work */
    COMMIT_MS = 1000,       /* an event may be queued inside its write, which has ended by then */
    SETTLE_MS = 10000,      /* a new leader has more urgent work */
};

typedef Covey__Internal__V1__VolumeDescription Description;

struct changed_object {
    char *source, *project;
};

static struct {
    pthread_mutex_t lock; /* protects the other fields */
    struct changed_object items[QUEUED_MAX];
    size_t count;
    bool all;
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER};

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

static void queue_object(const char *source, const char *project)
{
    const bool instance = str_prefix(source, INSTANCES), pool = str_prefix(source, POOLS);
    bool known = false;
    if (!instance && !pool) {
        return;
    }
    char *object = object_url(source);
    pthread_mutex_lock(&queue.lock);
    for (size_t i = 0; i < queue.count && !known; i++) {
        known = str_eq(queue.items[i].source, object) && str_eq(queue.items[i].project, project);
    }
    if (!known && (queue.count == QUEUED_MAX || (pool && strstr(source, CUSTOM) == NULL))) {
        queue.all = true;
    } else if (!known) {
        queue.items[queue.count++] = (struct changed_object){xstrdup(object), xstrdup(project)};
    }
    pthread_mutex_unlock(&queue.lock);
    free(object);
}

/* ---- building descriptions ---- */

struct description_batch {
    struct arena arena;
    struct changed_object items[QUEUED_MAX];
    size_t count;
    bool all;
    struct addressed_description {
        uint64_t member;
        Description *what;
    } * descriptions;
    size_t description_count;
};

static void add_description(struct description_batch *in, uint64_t member, Covey__Internal__V1__VolumeSpec *volume,
                            json_t *about, const char *project, json_t *snapshots)
{
    Description *one = arena_alloc(&in->arena, sizeof *one);
    covey__internal__v1__volume_description__init(one);
    json_object_set_new(
        about, ABOUT_OWN,
        json_pack("{s:s, s:s, s:o}", ABOUT_VOLUME, volume->id, ABOUT_PROJECT, project, ABOUT_SNAPSHOTS, snapshots));
    char *text = json_dumps(about, JSON_INDENT(2));
    one->volume = volume;
    one->text = arena_strdup(&in->arena, text != NULL ? text : "");
    free(text);
    json_decref(about);
    in->descriptions = arena_grow(&in->arena, in->descriptions, in->description_count, sizeof *in->descriptions);
    in->descriptions[in->description_count++] = (struct addressed_description){member, one};
}

static int describe_instance(struct sql *sql, struct description_batch *in, const struct instance *one,
                             struct error *err)
{
    const struct snapshot_filter filter = {.instance = one->id, .operation = ""};
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    struct snapshot *snapshots = NULL;
    size_t count = 0;
    if (one->phase != PHASE_CREATED || !member_online(the_daemon, one->member)) {
        return STATUS_OK;
    }
    if (instance_agent_spec(sql, one, &in->arena, &spec, err) != STATUS_OK ||
        snapshots_load(sql, &filter, &in->arena, &snapshots, &count, err) != STATUS_OK || spec->pool == NULL) {
        return (int)err->code;
    }
    Covey__Internal__V1__VolumeSpec *root = root_volume(spec, &in->arena);
    root->id = !str_empty(root->id) ? root->id : spec->uuid;
    json_t *ids = json_object();
    for (size_t i = 0; i < count; i++) {
        json_object_set_new(ids, snapshots[i].name, json_string(snapshots[i].volume));
    }
    add_description(in, one->member, root, about_instance(sql, one, spec->pool, snapshots, count, &in->arena),
                    one->project, ids);
    return STATUS_OK;
}

static int describe_volume(struct sql *sql, struct description_batch *in, const struct volume *one, struct error *err)
{
    const struct volume_snapshot_filter filter = {.volume = one->id, .operation = ""};
    Covey__Internal__V1__VolumeSpec *spec = NULL;
    struct volume_snapshot *snapshots = NULL;
    size_t count = 0;
    if (!member_online(the_daemon, one->member)) {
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
    add_description(in, one->member, spec, about, one->project, ids);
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
    if (str_prefix(one->source, INSTANCES)) {
        struct instance *instance = NULL;
        const char *name = word_after(in, one->source, INSTANCES);
        return instance_load(sql, project_or_default(one->project), name, &in->arena, &instance, &gone) == STATUS_OK
                   ? describe_instance(sql, in, instance, err)
                   : STATUS_OK;
    }
    struct volume *volumes = NULL;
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

static int read_all(struct sql *sql, struct description_batch *in, struct error *err)
{
    const struct instance_filter every = {0};
    struct instance *instances = NULL;
    int64_t *ids = NULL;
    size_t count = 0, id_count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id FROM storage_volumes WHERE type = 2 AND term = 0", "");
    while (sql_next(s)) {
        ids = arena_grow(&in->arena, ids, id_count, sizeof *ids);
        ids[id_count++] = sql_int(s, 0);
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < id_count; i++) {
        struct volume *volume = NULL;
        if (volume_load(sql, ids[i], &in->arena, &volume, err) != STATUS_OK ||
            describe_volume(sql, in, volume, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (instances_load(sql, &every, true, &in->arena, &instances, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (describe_instance(sql, in, &instances[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    struct description_batch *in = ud;
    bool known = false;
    in->description_count = 0;
    int status = volumes_known(sql, &known, err);
    if (status != STATUS_OK || !known) {
        return status;
    }
    if (in->all) {
        return read_all(sql, in, err);
    }
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        status = read_queued(sql, in, &in->items[i], err);
    }
    return status;
}

/* ---- sending ---- */

/* Sends the descriptions to their members, at most DESCRIBED_AT_ONCE per call. */
static void send_descriptions(struct description_batch *in)
{
    for (size_t first = 0; first < in->description_count && daemon_leads(the_daemon); first++) {
        Covey__Internal__V1__VolumeDescriptions list = COVEY__INTERNAL__V1__VOLUME_DESCRIPTIONS__INIT;
        Description *volumes[DESCRIBED_AT_ONCE];
        const uint64_t member = in->descriptions[first].member;
        struct error err = ERROR_INIT;
        struct arena arena;
        ProtobufCMessage *answer = NULL;
        list.volumes = volumes;
        for (size_t i = first; i < in->description_count && list.n_volumes < DESCRIBED_AT_ONCE; i++) {
            if (in->descriptions[i].what != NULL && in->descriptions[i].member == member) {
                volumes[list.n_volumes++] = in->descriptions[i].what;
                in->descriptions[i].what = NULL;
            }
        }
        if (list.n_volumes == 0) {
            continue;
        }
        arena_init(&arena);
        if (agent_call(the_daemon, member, "DescribeVolumes", &list.base, &answer, &arena, 0, &err) != STATUS_OK) {
            log_info("volume.describe", "member=%llu error=\"%s\"", (unsigned long long)member, err.text);
        }
        arena_clear(&arena);
        if (list.n_volumes == DESCRIBED_AT_ONCE && !background_pause(BATCH_PAUSE_MS)) {
            return;
        }
    }
}

static atomic_bool working;

static void batch_free(struct description_batch *in)
{
    for (size_t i = 0; i < in->count; i++) {
        free(in->items[i].source);
        free(in->items[i].project);
    }
    arena_clear(&in->arena);
    free(in);
}

static void describe_batch(struct description_batch *in)
{
    struct error err = ERROR_INIT;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, in, NULL, &err) == STATUS_OK) {
        send_descriptions(in);
    } else {
        log_info("volume.describe", "error=\"%s\"", err.text);
    }
    batch_free(in);
}

static void *describe_main(void *ud)
{
    describe_batch(ud);
    atomic_store(&working, false);
    return NULL;
}

/* Describes a new object before any client learns that it exists. */
static void describe_now(const char *source, const char *project)
{
    struct description_batch *in = xcalloc(1, sizeof *in);
    arena_init(&in->arena);
    in->items[in->count++] = (struct changed_object){xstrdup(source), xstrdup(project)};
    describe_batch(in);
}

static struct description_batch *dequeue_batch(void)
{
    struct description_batch *in = NULL;
    pthread_mutex_lock(&queue.lock);
    if (queue.count > 0 || queue.all) {
        in = xcalloc(1, sizeof *in);
        arena_init(&in->arena);
        memcpy(in->items, queue.items, queue.count * sizeof *queue.items);
        in->count = queue.count;
        in->all = queue.all;
        queue.count = 0;
        queue.all = false;
    }
    pthread_mutex_unlock(&queue.lock);
    return in;
}

void describe_tick(struct daemon *daemon, bool serves)
{
    static uint64_t term; /* of this leadership; only the controller thread uses these variables */
    static int64_t since_ms, taken_ms;
    static bool begun;
    static struct description_batch *ripe; /* dequeued COMMIT_MS ago */
    if (daemon_leading_term(daemon) != term) {
        term = daemon_leading_term(daemon);
        since_ms = time_mono_ms();
        begun = false;
    }
    if (!serves || atomic_load(&working)) {
        return;
    }
    if (!begun && time_mono_ms() - since_ms >= SETTLE_MS) {
        begun = true;
        pthread_mutex_lock(&queue.lock);
        queue.all = true;
        pthread_mutex_unlock(&queue.lock);
    }
    if (time_mono_ms() - taken_ms < COMMIT_MS) {
        return;
    }
    struct description_batch *in = ripe;
    ripe = dequeue_batch();
    taken_ms = time_mono_ms();
    if (in != NULL) {
        atomic_store(&working, true);
        if (background_start("describe", describe_main, in) != 0) {
            atomic_store(&working, false); /* a later event queues them again */
            batch_free(in);
        }
    }
}

void describe_bind(void)
{
    events_on_lifecycle(queue_object);
    volumes_described_by(describe_now);
    copies_settled_by(leftovers_settle);
}
