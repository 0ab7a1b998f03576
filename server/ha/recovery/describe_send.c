/* See describe_send.h. */
#include "describe_send.h"

#include "server/agent/system/conditions.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/services/pools/rules.h"
#include "server/services/volumes/remote.h"
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum {
    DESCRIBED_AT_ONCE = 32, /* per call to a member */
    BATCH_BYTES = 4 << 20,  /* of their texts, or of one part */
    BATCH_PAUSE_MS = 50,    /* leaves disk bandwidth for other work */
    /* A larger description is sent in parts. */
    WHOLE_BYTES_MAX = CODEC_MESSAGE_MAX - (1 << 20),
};

typedef Covey__Internal__V1__VolumeDescription Description;

/* ---- failures ---- */

struct failed_object {
    int64_t key; /* an instance's ID, or the negated ID of a volume */
    int64_t failed_ms;
    struct arena arena;
    struct condition condition;
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock; /* protects the table */
    struct failed_object *objects;
} failed = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* The caller holds the lock. */
static void forget_object(struct failed_object *object)
{
    condition_clear(&object->condition);
    HASH_DEL(failed.objects, object); /* NOLINT(clang-analyzer-unix.Malloc): it does not follow uthash's lists */
    arena_clear(&object->arena);
    free(object);
}

/* The caller holds the lock. */
static struct failed_object *add_object(const struct addressed_description *to, int64_t key)
{
    struct failed_object *object = xcalloc(1, sizeof *object);
    arena_init(&object->arena);
    object->key = key;
    object->condition = (struct condition){.kind = WARNING_RECOVERY_FILE,
                                           .object = to->pool != NULL ? CONDITION_VOLUME : CONDITION_INSTANCE,
                                           .project = arena_strdup(&object->arena, to->project),
                                           .pool = to->pool != NULL ? arena_strdup(&object->arena, to->pool) : NULL,
                                           .name = arena_strdup(&object->arena, to->name),
                                           .by_leader = true,
                                           .member = to->member};
    HASH_ADD(hh, failed.objects, key, sizeof object->key, object);
    return object;
}

/* `error` is empty after a success. */
static void record_result(const struct addressed_description *to, const char *error)
{
    const int64_t key = to->pool != NULL ? -to->id : to->id;
    const bool reachable = attach_member_ready(to->member); /* otherwise the member is reported, with its own fix */
    struct failed_object *object = NULL;
    pthread_mutex_lock(&failed.lock);
    HASH_FIND(hh, failed.objects, &key, sizeof key, object);
    const bool repeated = object != NULL;
    if (repeated && (str_empty(error) || !str_eq(object->condition.name, to->name) ||
                     !str_eq(object->condition.project, to->project) || object->condition.member != to->member)) {
        forget_object(object);
        object = NULL;
    }
    if (!str_empty(error)) {
        object = object != NULL ? object : add_object(to, key);
        object->failed_ms = time_mono_ms();
        log_info("volume.describe", "name=%s error=\"%s\"", to->name, error);
    }
    if (object != NULL && repeated && reachable) {
        struct condition condition = object->condition;
        char *cause = xasprintf("Its recovery description (backup.yaml) is outdated: %s", error);
        condition.cause = cause;
        condition_set(&condition);
        free(cause);
    }
    pthread_mutex_unlock(&failed.lock);
}

bool descriptions_have_failed(void)
{
    pthread_mutex_lock(&failed.lock);
    const bool any = failed.objects != NULL;
    pthread_mutex_unlock(&failed.lock);
    return any;
}

void descriptions_each_failed(void (*visit)(void *ud, int64_t instance, int64_t volume), void *ud)
{
    pthread_mutex_lock(&failed.lock);
    for (const struct failed_object *object = failed.objects; object != NULL; object = object->hh.next) {
        visit(ud, object->key > 0 ? object->key : 0, object->key < 0 ? -object->key : 0);
    }
    pthread_mutex_unlock(&failed.lock);
}

void descriptions_forget_failed(int64_t before_ms)
{
    pthread_mutex_lock(&failed.lock);
    for (struct failed_object *object = failed.objects, *next = NULL; object != NULL; object = next) {
        next = object->hh.next;
        if (object->failed_ms < before_ms) {
            forget_object(object);
        }
    }
    pthread_mutex_unlock(&failed.lock);
}

/* ---- sending ---- */

static int send_parts(const struct addressed_description *to, struct arena *arena, struct error *err)
{
    char *text = to->what->text;
    const size_t length = strlen(text);
    char digest[65];
    sha256_hex(text, length, digest);
    for (size_t at = 0; at < length; at += BATCH_BYTES) {
        Covey__Internal__V1__DescriptionPart part = COVEY__INTERNAL__V1__DESCRIPTION_PART__INIT;
        const bool last = length - at <= BATCH_BYTES;
        part.volume = to->what->volume;
        part.offset = (int64_t)at;
        part.data = (ProtobufCBinaryData){last ? length - at : BATCH_BYTES, (uint8_t *)text + at};
        part.sha256 = last ? digest : "";
        if (agent_write_description_part(to_agent(to->member, arena, 0), &part, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void send_large(struct addressed_description *to)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    arena_init(&arena);
    const int status = send_parts(to, &arena, &err);
    record_result(to, status == STATUS_OK || status == STATUS_NOT_FOUND ? "" : err.text);
    to->what = NULL;
    arena_clear(&arena);
}

/* Writing the description of such a volume attaches it. */
static bool is_shared(const struct addressed_description *to)
{
    return to->pool != NULL && pool_driver_remote(to->what->volume->pool->driver);
}

/* Sends the first description, and as many later ones for the same member as fit. Returns their number. */
static size_t send_batch(struct addressed_description *list, size_t count)
{
    Covey__Internal__V1__VolumeDescriptions request = COVEY__INTERNAL__V1__VOLUME_DESCRIPTIONS__INIT;
    Description *volumes[DESCRIBED_AT_ONCE];
    const struct addressed_description *sent[DESCRIBED_AT_ONCE];
    size_t bytes = 0, taken = 0;
    for (size_t i = 0; i < count && taken < DESCRIBED_AT_ONCE; i++) {
        if (list[i].what == NULL || list[i].member != list[0].member || (i > 0 && is_shared(&list[i]))) {
            continue;
        }
        bytes += strlen(list[i].what->text);
        if (bytes > BATCH_BYTES && taken > 0) {
            break;
        }
        sent[taken] = &list[i];
        volumes[taken++] = list[i].what;
        list[i].what = NULL;
    }
    request.volumes = volumes;
    request.n_volumes = taken;
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__Internal__V1__DescribeVolumesResponse *response = NULL;
    arena_init(&arena);
    const int status = agent_describe_volumes(to_agent(list[0].member, &arena, 0), &request, &response, &err);
    for (size_t i = 0; i < taken; i++) {
        record_result(sent[i], status != STATUS_OK ? err.text : i < response->n_errors ? response->errors[i] : "");
    }
    arena_clear(&arena);
    return taken;
}

/* Returns the number of descriptions that were sent. */
static size_t send_next(struct addressed_description *list, size_t count)
{
    if (strlen(list->what->text) > WHOLE_BYTES_MAX) {
        send_large(list);
        return 1;
    }
    return send_batch(list, count);
}

static void send_shared(struct addressed_description *to)
{
    struct error err = ERROR_INIT;
    AUTO(job_end) struct job *job = NULL;
    if (remote_volume_pin(to->id, to->member, &job, &err) != STATUS_OK) {
        record_result(to, err.code == STATUS_NOT_FOUND ? "" : err.text);
        to->what = NULL;
        return;
    }
    send_next(to, 1);
}

void descriptions_send(struct addressed_description *list, size_t count)
{
    for (size_t first = 0; first < count && daemon_leads(the_daemon); first++) {
        if (list[first].what == NULL) {
            continue;
        }
        if (is_shared(&list[first])) {
            send_shared(&list[first]);
        } else if (send_next(list + first, count - first) == DESCRIBED_AT_ONCE && !background_pause(BATCH_PAUSE_MS)) {
            return;
        }
    }
}
