/* Writes what instances and custom volumes are beside their content: at once when they are made or moved, and after each change of them. The leader notes what lifecycle events name; a thread asks the
 * members concerned, about a second later. Whatever a former leader left undone, a new one does: it describes all once, and members write what differs. */
#include "found.h"

#include "server/cluster/members.h"
#include "server/core/events/events.h"
#include "server/services/transfer/copies.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    NOTED_MAX = 256,        /* more: all are described */
    DESCRIBED_AT_ONCE = 32, /* in one call to a member */
    BATCH_PAUSE_MS = 50,    /* others need the disks, too */
    COMMIT_MS = 1000,       /* an event may be noted within its write, which is over then */
    SETTLE_MS = 10000,      /* a new leader has more urgent work */
};

typedef Covey__Internal__V1__VolumeDescription Description;

struct noted {
    char *source, *project;
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    struct noted items[NOTED_MAX];
    size_t count;
    bool all;
} noted = {.lock = PTHREAD_MUTEX_INITIALIZER};

#define INSTANCES "/1.0/instances/"
#define POOLS "/1.0/storage-pools/"
#define CUSTOM "/volumes/custom/"

/* The URL of the instance or custom volume that `source` is or belongs to, so that all its snapshots share one entry. */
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

static void note(const char *source, const char *project)
{
    const bool instance = str_prefix(source, INSTANCES), pool = str_prefix(source, POOLS);
    bool known = false;
    if (!instance && !pool) {
        return;
    }
    char *object = object_url(source);
    pthread_mutex_lock(&noted.lock);
    for (size_t i = 0; i < noted.count && !known; i++) {
        known = str_eq(noted.items[i].source, object) && str_eq(noted.items[i].project, project);
    }
    if (!known && (noted.count == NOTED_MAX || (pool && strstr(source, CUSTOM) == NULL))) {
        noted.all = true;
    } else if (!known) {
        noted.items[noted.count++] = (struct noted){xstrdup(object), xstrdup(project)};
    }
    pthread_mutex_unlock(&noted.lock);
    free(object);
}

/* ---- what is told ---- */

struct describing {
    struct arena arena;
    struct noted items[NOTED_MAX];
    size_t count;
    bool all;
    struct told {
        uint64_t member;
        Description *what;
    } * told;
    size_t told_count;
};

static void tell(struct describing *in, uint64_t member, Covey__Internal__V1__VolumeSpec *volume, json_t *about,
                 const char *project, json_t *snapshots)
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
    in->told = arena_grow(&in->arena, in->told, in->told_count, sizeof *in->told);
    in->told[in->told_count++] = (struct told){member, one};
}

static int tell_instance(struct sql *sql, struct describing *in, const struct instance *one, struct error *err)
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
    tell(in, one->member, root, about_instance(sql, one, spec->pool, snapshots, count, &in->arena), one->project, ids);
    return STATUS_OK;
}

static int tell_volume(struct sql *sql, struct describing *in, const struct volume *one, struct error *err)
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
    tell(in, one->member, spec, about, one->project, ids);
    return STATUS_OK;
}

/* ---- what is there ---- */

/* The word behind `prefix` in `text`, up to the next '/' or '?'. */
static const char *word_behind(struct describing *in, const char *text, const char *prefix)
{
    const char *at = strstr(text, prefix);
    return at == NULL ? ""
                      : arena_printf(&in->arena, "%.*s", (int)strcspn(at + strlen(prefix), "/?"), at + strlen(prefix));
}

static int read_noted(struct sql *sql, struct describing *in, const struct noted *one, struct error *err)
{
    struct error gone = ERROR_INIT;
    if (str_prefix(one->source, INSTANCES)) {
        struct instance *instance = NULL;
        const char *name = word_behind(in, one->source, INSTANCES);
        return instance_load(sql, project_or_default(one->project), name, &in->arena, &instance, &gone) == STATUS_OK
                   ? tell_instance(sql, in, instance, err)
                   : STATUS_OK;
    }
    struct volume *volumes = NULL;
    size_t count = 0;
    const struct volume_filter filter = {.pool = word_behind(in, one->source, POOLS),
                                         .project = project_or_default(one->project),
                                         .name = word_behind(in, one->source, CUSTOM)};
    int status = volumes_load(sql, &filter, &in->arena, &volumes, &count, &gone);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = tell_volume(sql, in, &volumes[i], err);
    }
    return gone.code != STATUS_OK ? STATUS_OK : status;
}

static int read_all(struct sql *sql, struct describing *in, struct error *err)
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
    int status = sql_done(s, err);
    for (size_t i = 0; i < id_count && status == STATUS_OK; i++) {
        struct volume *volume = NULL;
        status = volume_load(sql, ids[i], &in->arena, &volume, err);
        status = status == STATUS_OK ? tell_volume(sql, in, volume, err) : status;
    }
    status = status == STATUS_OK ? instances_load(sql, &every, true, &in->arena, &instances, &count, err) : status;
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = tell_instance(sql, in, &instances[i], err);
    }
    return status;
}

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    struct describing *in = ud;
    bool known = false;
    in->told_count = 0;
    int status = volumes_known(sql, &known, err);
    if (status != STATUS_OK || !known) {
        return status;
    }
    if (in->all) {
        return read_all(sql, in, err);
    }
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        status = read_noted(sql, in, &in->items[i], err);
    }
    return status;
}

/* ---- the work ---- */

/* Up to so many of one member in a call. */
static void send(struct describing *in)
{
    for (size_t first = 0; first < in->told_count && daemon_leads(the_daemon); first++) {
        Covey__Internal__V1__VolumeDescriptions list = COVEY__INTERNAL__V1__VOLUME_DESCRIPTIONS__INIT;
        Description *volumes[DESCRIBED_AT_ONCE];
        const uint64_t member = in->told[first].member;
        struct error err = ERROR_INIT;
        struct arena arena;
        ProtobufCMessage *answer = NULL;
        list.volumes = volumes;
        for (size_t i = first; i < in->told_count && list.n_volumes < DESCRIBED_AT_ONCE; i++) {
            if (in->told[i].what != NULL && in->told[i].member == member) {
                volumes[list.n_volumes++] = in->told[i].what;
                in->told[i].what = NULL;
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

static void describing_free(struct describing *in)
{
    for (size_t i = 0; i < in->count; i++) {
        free(in->items[i].source);
        free(in->items[i].project);
    }
    arena_clear(&in->arena);
    free(in);
}

static void describe(struct describing *in)
{
    struct error err = ERROR_INIT;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, in, NULL, &err) == STATUS_OK) {
        send(in);
    } else {
        log_info("volume.describe", "error=\"%s\"", err.text);
    }
    describing_free(in);
}

static void *work(void *ud)
{
    describe(ud);
    atomic_store(&working, false);
    return NULL;
}

/* What is new is described before anybody hears that it is there. */
static void describe_now(const char *source, const char *project)
{
    struct describing *in = xcalloc(1, sizeof *in);
    arena_init(&in->arena);
    in->items[in->count++] = (struct noted){xstrdup(source), xstrdup(project)};
    describe(in);
}

static struct describing *take_noted(void)
{
    struct describing *in = NULL;
    pthread_mutex_lock(&noted.lock);
    if (noted.count > 0 || noted.all) {
        in = xcalloc(1, sizeof *in);
        arena_init(&in->arena);
        memcpy(in->items, noted.items, noted.count * sizeof *noted.items);
        in->count = noted.count;
        in->all = noted.all;
        noted.count = 0;
        noted.all = false;
    }
    pthread_mutex_unlock(&noted.lock);
    return in;
}

void describe_look(struct daemon *daemon, bool serves)
{
    static uint64_t term; /* of this member's leadership; all here is the controller's */
    static int64_t since_ms, taken_ms;
    static bool begun;
    static struct describing *ripe; /* taken COMMIT_MS ago */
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
        pthread_mutex_lock(&noted.lock);
        noted.all = true;
        pthread_mutex_unlock(&noted.lock);
    }
    if (time_mono_ms() - taken_ms < COMMIT_MS) {
        return;
    }
    struct describing *in = ripe;
    ripe = take_noted();
    taken_ms = time_mono_ms();
    if (in != NULL) {
        atomic_store(&working, true);
        if (background_start("describe", work, in) != 0) {
            atomic_store(&working, false); /* a later event names them again */
            describing_free(in);
        }
    }
}

void describe_bind(void)
{
    events_on_lifecycle(note);
    volumes_described_by(describe_now);
    copies_settled_by(left_settle);
}
