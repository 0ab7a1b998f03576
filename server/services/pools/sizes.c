/* See sizes.h. */
#include "sizes.h"

#include "covey/internal/v1/space.call.h"
#include "pools.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    RECENT_WAIT_MS = 200,
    CURRENT_WAIT_MS = 500,
    ANSWER_MS = 500,     /* beyond the wait */
    IDS_PER_CALL = 5000, /* keeps both messages far below their limit */
    CURRENT_S = 60,
};

struct inquiry {
    struct arena *arena;
    struct call {
        Covey__Internal__V1__VolumeSizesRequest request;
        struct wanted_size **sizes; /* one for each of its IDs */
    } * calls;
    struct space_agent_list_volume_sizes_question *questions; /* one for each call */
    size_t count;
};

static struct call *call_for(struct inquiry *in, uint64_t member)
{
    for (size_t i = 0; i < in->count; i++) {
        if (in->questions[i].member == member && in->calls[i].request.n_ids < IDS_PER_CALL) {
            return &in->calls[i];
        }
    }
    in->calls = arena_grow(in->arena, in->calls, in->count, sizeof *in->calls);
    in->questions = arena_grow(in->arena, in->questions, in->count, sizeof *in->questions);
    in->calls[in->count] = (struct call){.request = COVEY__INTERNAL__V1__VOLUME_SIZES_REQUEST__INIT};
    in->questions[in->count] = (struct space_agent_list_volume_sizes_question){.member = member};
    return &in->calls[in->count++];
}

static int read_pools(struct sql *sql, void *ud, struct error *err)
{
    struct inquiry *in = ud;
    for (size_t i = 0; i < in->count; i++) {
        Covey__Internal__V1__VolumeSizesRequest *request = &in->calls[i].request;
        if (pools_of_member(sql, in->questions[i].member, &request->pools, &request->n_pools, in->arena, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The answer has the volumes that the member knows, in the order of the request. */
static void take_answer(const struct call *call, const Covey__Internal__V1__VolumeSizes *answer)
{
    size_t next = 0;
    for (size_t i = 0; i < call->request.n_ids && next < answer->n_volumes; i++) {
        struct wanted_size *size = call->sizes[i];
        const Covey__Internal__V1__VolumeSize *known = answer->volumes[next];
        if (str_eq(known->id, size->id)) {
            const bool has_disk = size->is_disk && known->disk_bytes >= 0;
            size->bytes = has_disk ? known->disk_bytes : known->bytes;
            size->age_s = !has_disk && known->age_seconds >= CURRENT_S ? known->age_seconds : 0;
            next++;
        }
    }
}

void pool_sizes_ask(struct wanted_size *sizes, size_t count, enum size_urgency urgency, struct arena *arena)
{
    const int64_t wait_ms = urgency == SIZES_RECENT ? RECENT_WAIT_MS : CURRENT_WAIT_MS;
    struct inquiry in = {.arena = arena};
    for (size_t i = 0; i < count; i++) {
        sizes[i].bytes = -1;
        sizes[i].age_s = 0;
        if (!str_empty(sizes[i].id)) {
            struct call *call = call_for(&in, sizes[i].member);
            const size_t at = call->request.n_ids++;
            call->request.ids = arena_grow(arena, call->request.ids, at, sizeof(char *));
            call->sizes = arena_grow(arena, call->sizes, at, sizeof(void *));
            call->request.ids[at] = (char *)sizes[i].id;
            call->sizes[at] = &sizes[i];
        }
    }
    if (in.count == 0 || daemon_read(the_daemon, DB_LOCAL, read_pools, &in, NULL, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    for (size_t i = 0; i < in.count; i++) {
        in.calls[i].request.recent = urgency == SIZES_RECENT;
        in.calls[i].request.wait_ms = wait_ms;
        in.questions[i].request = &in.calls[i].request;
    }
    space_agent_list_volume_sizes_each(to_agents(arena, wait_ms + ANSWER_MS), in.questions, in.count);
    for (size_t i = 0; i < in.count; i++) {
        if (in.questions[i].answer != NULL) {
            take_answer(&in.calls[i], in.questions[i].answer);
        }
    }
}
