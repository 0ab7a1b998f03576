/* See digest.h. */
#include "digest.h"

#include "server/agent/storage/volume_access.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/helper_cancel.h"
#include "server/agent/system/host_context.h"

enum { DIGEST_MS = 24 * 3600 * 1000 }; /* for a volume of any size */

struct digest_job {
    struct host *host;
    const VolumeSpec *volume;
    bool opened;
    json_t *answer;
};

static int run_helper(void *ud, const char *path, struct error *err)
{
    struct digest_job *job = ud;
    job->opened = true;
    crash_point("digest:reading");
    json_t *request = json_pack("{s:s, s:I, s:b}", "volume", path, "size", (json_int_t)job->host->map.size, "disk",
                                job->volume->block || job->volume->machine);
    return host__helper(job->host, "digest", request, DIGEST_MS, &job->answer, err);
}

int digest__volume(struct rpc_call *call, const VolumeSpec *request, Covey__Internal__V1__VolumeDigest **response,
                   struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    struct digest_job job = {.host = ud, .volume = request};
    const int status = volumes__read_live(job.host, request, run_helper, &job, err);
    const char *digest = json_string_value(json_object_get(job.answer, "digest"));
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__volume_digest__init(*response);
    (*response)->digest = arena_strdup(rpc_arena(call), digest != NULL ? digest : "");
    json_decref(job.answer);
    if ((status == STATUS_NOT_FOUND || status == STATUS_DATA_LOSS) && !job.opened) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    return status;
}
