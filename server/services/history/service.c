/* Binds covey.v1.UsageHistories, and the method through which the leader reads the members' files. */
#include "history.h"

#include "covey/internal/v1/history.call.h"
#include "covey/internal/v1/history.rpc.h"
#include "covey/v1/history.rpc.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/cluster/noun.h"
#include "server/services/instances/instance.h"

#include "proto/core/time_units.h"
#include <stdatomic.h>
#include <stdcountof.h>

enum { READ_MS = 5000 };

typedef Covey__V1__UsageHistory History;
typedef Covey__Internal__V1__ReadHistoryRequest ReadRequest;

struct reading {
    struct series_range range;
    struct series_step steps[SERIES_STEPS_MAX];
};

static History *to_message(const struct reading *reading, struct arena *arena)
{
    const struct series_range *range = &reading->range;
    History *out = arena_alloc(arena, sizeof *out);
    covey__v1__usage_history__init(out);
    out->start = range->start_s;
    out->end = range->start_s + (int64_t)range->steps * range->step_s;
    out->step_seconds = range->step_s;
    out->samples = arena_alloc(arena, range->steps * sizeof(void *));
    for (size_t i = 0; i < range->steps; i++) {
        const double weight = reading->steps[i].weight, *sums = reading->steps[i].sums;
        if (weight == 0) {
            continue;
        }
        Covey__V1__UsageSample *sample = arena_alloc(arena, sizeof *sample);
        covey__v1__usage_sample__init(sample);
        sample->time = range->start_s + (int64_t)i * range->step_s;
        sample->cpu = sums[QUANTITY_CPU] / weight;
        sample->memory = (int64_t)(sums[QUANTITY_MEMORY] / weight);
        sample->disk_read = (int64_t)(sums[QUANTITY_DISK_READ] / weight);
        sample->disk_written = (int64_t)(sums[QUANTITY_DISK_WRITTEN] / weight);
        sample->received = (int64_t)(sums[QUANTITY_RECEIVED] / weight);
        sample->sent = (int64_t)(sums[QUANTITY_SENT] / weight);
        sample->disk_space = (int64_t)(sums[QUANTITY_DISK_SPACE] / weight);
        out->samples[out->n_samples++] = sample;
    }
    return out;
}

static int get_member_history(struct rpc_call *call, const Covey__V1__GetMemberHistoryRequest *request,
                              History **response, struct error *err, void *ud)
{
    struct reading reading = {0};
    if (series_range_parse(request->range, time_unix_ns() / NS_PER_S, &reading.range, err) != STATUS_OK ||
        series_read(history__member_path(rpc_arena(call)), &reading.range, reading.steps, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = to_message(&reading, rpc_arena(call));
    return STATUS_OK;
}

static int read_history(struct rpc_call *call, const ReadRequest *request, History **response, struct error *err,
                        void *ud)
{
    struct reading reading = {0};
    if (series_range_parse(request->range, request->now, &reading.range, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < request->n_ids; i++) {
        const char *path = history__instance_path(request->project, request->ids[i], rpc_arena(call));
        if (series_read(path, &reading.range, reading.steps, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    *response = to_message(&reading, rpc_arena(call));
    return STATUS_OK;
}

struct merge {
    const Covey__Internal__V1__View *view;
    ReadRequest request;
    pthread_mutex_t lock; /* protects the rest */
    struct reading reading;
    bool *unread; /* by member */
};

/* In the step of a move, both members count the same. */
static void merge_samples(struct reading *reading, const History *part)
{
    for (size_t i = 0; i < part->n_samples; i++) {
        const Covey__V1__UsageSample *sample = part->samples[i];
        const size_t at = (size_t)((sample->time - reading->range.start_s) / reading->range.step_s);
        if (at >= reading->range.steps) {
            continue;
        }
        struct series_step *step = &reading->steps[at];
        step->weight++;
        step->sums[QUANTITY_CPU] += sample->cpu;
        step->sums[QUANTITY_MEMORY] += (double)sample->memory;
        step->sums[QUANTITY_DISK_READ] += (double)sample->disk_read;
        step->sums[QUANTITY_DISK_WRITTEN] += (double)sample->disk_written;
        step->sums[QUANTITY_RECEIVED] += (double)sample->received;
        step->sums[QUANTITY_SENT] += (double)sample->sent;
    }
}

static void ask_member(void *ud, size_t index, struct arena *arena)
{
    struct merge *merge = ud;
    const Covey__Internal__V1__ViewMember *member = merge->view->members[index];
    History *part = NULL;
    if (member->state == MEMBER_PENDING) {
        return;
    }
    const int status =
        history_agent_read_history(to_agent(member->id, arena, READ_MS), &merge->request, &part, ERROR_IGNORED);
    pthread_mutex_lock(&merge->lock);
    if (status == STATUS_OK && part != NULL) {
        merge_samples(&merge->reading, part);
    } else {
        merge->unread[index] = true;
    }
    pthread_mutex_unlock(&merge->lock);
}

static int get_instance_history(struct rpc_call *call, const Covey__V1__GetInstanceHistoryRequest *request,
                                History **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    struct merge merge = {.request = COVEY__INTERNAL__V1__READ_HISTORY_REQUEST__INIT,
                          .lock = PTHREAD_MUTEX_INITIALIZER};
    merge.request.now = time_unix_ns() / NS_PER_S;
    if (series_range_parse(request->range, merge.request.now, &merge.reading.range, err) != STATUS_OK ||
        instance_find(project_or_default(request->project), request->name, arena, &instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *ids[] = {spec->uuid, spec->volume};
    merge.request.project = spec->project;
    merge.request.ids = ids;
    merge.request.n_ids = str_eq(ids[0], ids[1]) ? 1 : 2;
    merge.request.range = request->range;

    const struct view *view = view_get();
    const size_t count = view->message->n_members;
    merge.view = view->message;
    merge.unread = arena_alloc(arena, (count + 1) * sizeof *merge.unread);
    members_each(count, ask_member, &merge);
    History *out = to_message(&merge.reading, arena);
    out->unread = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        if (merge.unread[i]) {
            out->unread[out->n_unread++] = arena_strdup(arena, view->message->members[i]->name);
        }
    }
    view_unref(view);
    *response = out;
    return STATUS_OK;
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding public_methods[] = {
        RPC_METHOD(Api_UsageHistories, GetMemberHistory, get_member_history),
        RPC_METHOD(Api_UsageHistories, GetInstanceHistory, get_instance_history),
    };
    static const struct rpc_binding member_methods[] = {RPC_METHOD(Internal_HistoryAgent, ReadHistory, read_history)};
    history__observe_pools();
    rpc_bind("covey.v1.UsageHistories", public_methods, countof(public_methods), NULL);
    rpc_bind("covey.internal.v1.HistoryAgent", member_methods, countof(member_methods), NULL);
}

static void start_sampling(struct daemon *daemon)
{
    static atomic_bool started;
    if (!atomic_exchange(&started, true)) {
        history__start_sampling();
    }
}

const struct noun history_noun = {.bind = bind_methods, .ready = start_sampling};
