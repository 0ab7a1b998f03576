/* See upload_limit.h. */
#include "upload_limit.h"

#include "server/core/base/cluster_calls.h"
#include "server/core/base/disk_usage.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/model/storage/pool_fill.h"
#include <pthread.h>

/* An archive is larger than its files by a constant and a share. */
enum { HEADERS_BYTES = 1 << 20, HEADERS_DIVISOR = 8 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* `uploads`, and their `received` */
static struct upload_limit *uploads;

struct limit_lookup {
    const Covey__Internal__V1__UploadLimitRequest *request;
    int64_t left;
};

static int read_left(struct sql *sql, void *ud, struct error *err)
{
    struct limit_lookup *in = ud;
    int64_t project = 0;
    bool is_strict = false;
    in->left = QUOTA_NONE;
    if (project_id(sql, in->request->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    project = in->request->of_volume ? project_of_feature(sql, project, "features.storage.volumes") : project;
    if (disk_usage_is_strict(sql, project, &is_strict, err) != STATUS_OK) {
        return (int)err->code;
    }
    return is_strict ? quota_left_for_pool(sql, project, in->request->pool, &in->left, err) : STATUS_OK;
}

int get_upload_limit(struct rpc_call *call, const Covey__Internal__V1__UploadLimitRequest *request,
                     Covey__Internal__V1__UploadLimit **response, struct error *err, void *ud)
{
    struct limit_lookup in = {.request = request};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_left, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__upload_limit__init(*response);
    (*response)->bytes_left = in.left;
    return STATUS_OK;
}

int upload_limit_begin(struct rpc_call *call, const ProtobufCMessage *request, struct upload_limit *out,
                       struct error *err)
{
    Covey__Internal__V1__UploadLimitRequest question = COVEY__INTERNAL__V1__UPLOAD_LIMIT_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    question.project = (char *)project_or_default(codec_get_string(request, "project"));
    question.pool = (char *)codec_get_string(request, "pool");
    question.of_volume = request->descriptor == &covey__v1__import_volume_request__descriptor;
    if (ask_cluster(call, "covey.internal.v1.Backups", "GetUploadLimit", &question.base, &answer, rpc_arena(call),
                    err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t left = ((const Covey__Internal__V1__UploadLimit *)answer)->bytes_left;
    pthread_mutex_lock(&lock);
    *out = (struct upload_limit){.next = uploads, .project = question.project, .left = left};
    uploads = out;
    pthread_mutex_unlock(&lock);
    return STATUS_OK;
}

int upload_limit_add(struct upload_limit *limit, size_t bytes, struct error *err)
{
    int64_t total = 0;
    pthread_mutex_lock(&lock);
    limit->received += (int64_t)bytes;
    for (const struct upload_limit *one = uploads; one != NULL; one = one->next) {
        total += str_eq(one->project, limit->project) ? one->received : 0;
    }
    pthread_mutex_unlock(&lock);
    if (limit->left == QUOTA_NONE || total - HEADERS_BYTES - limit->left / HEADERS_DIVISOR <= limit->left) {
        return STATUS_OK;
    }
    struct arena arena;
    arena_init(&arena);
    error_because(err, CAUSE_PROJECT_LIMIT, STATUS_FAILED_PRECONDITION,
                  "The upload%s exceeds the disk quota of project \"%s\" (limits.disk or limits.disk.pool.*), of which "
                  "%s is left",
                  total > limit->received ? ", with others that are running," : "", limit->project,
                  pool_fill_size_text(limit->left, &arena));
    arena_clear(&arena);
    return (int)err->code;
}

void upload_limit_end(struct upload_limit *limit)
{
    pthread_mutex_lock(&lock);
    for (struct upload_limit **at = &uploads; *at != NULL; at = &(*at)->next) {
        if (*at == limit) {
            *at = limit->next;
            break;
        }
    }
    pthread_mutex_unlock(&lock);
}
