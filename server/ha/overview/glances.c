/* Asks all members for what they know at once, and finds the leader from their answers. */
#include "overview.h"

#include "server/agent/registry/statuses.h"
#include "server/agent/system/newer_kernel.h"
#include "server/cluster/cluster.h"
#include "server/core/base/levels.h"
#include "server/core/base/state.h"
#include "server/ha/health/problems.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    GLANCE_MS = 800,
    ELECTION_MS = 1400, /* by then the voters have given up a silent leader; one that they still name is asked again */
    QUORUM_MS = 1500,   /* in a hurry, most voters must have answered by then */
    SECOND_GLANCE_MS_MIN = 300,
    SEARCH_MS = 3000, /* for a leader that this member does not hear from */
    SEARCH_PAUSE_MS = 100,
    LEADER_MS = 10000,
    MEMINFO_BYTES_MAX = 64 << 10,
    BYTES_PER_KIB = 1024,
};

/* ---- answering ---- */

static int64_t memory_field(const struct buf *text, const char *label)
{
    const char *line = text->len > 0 ? strstr(text->data, label) : NULL;
    return line != NULL ? strtoll(line + strlen(label), NULL, 10) * BYTES_PER_KIB : 0;
}

/* What cannot be read stays 0. */
static Covey__V1__MemberOverview *measure_host(struct arena *arena)
{
    Covey__V1__MemberOverview *host = arena_alloc(arena, sizeof *host);
    Covey__Internal__V1__InstanceStatus **instances = NULL;
    struct buf memory = {0};
    size_t count = 0;
    covey__v1__member_overview__init(host);
    host->newer_kernel = newer_kernel_find(arena);
    host->cpus = sysconf(_SC_NPROCESSORS_ONLN);
    (void)getloadavg(&host->load, 1);
    if (file_read("/proc/meminfo", MEMINFO_BYTES_MAX, &memory, ERROR_IGNORED) == STATUS_OK) {
        host->memory_total_bytes = memory_field(&memory, "MemTotal:");
        host->memory_used_bytes = host->memory_total_bytes - memory_field(&memory, "MemAvailable:");
    }
    buf_free(&memory);
    if (the_daemon->host != NULL) {
        host_instances(the_daemon->host, arena, &instances, &count);
    }
    for (size_t i = 0; i < count; i++) {
        host->running_instances += instances[i]->pid > 0;
    }
    return host;
}

static Covey__Internal__V1__MemberGlance *describe_self(struct arena *arena)
{
    Covey__Internal__V1__MemberGlance *glance = arena_alloc(arena, sizeof *glance);
    struct problems problems = {.arena = arena};
    covey__internal__v1__member_glance__init(glance);
    problems_collect(&problems, false, ERROR_IGNORED); /* only the leader's part can fail */
    glance->leader = daemon_leader_id(the_daemon);
    if (glance->leader != 0 && glance->leader != daemon_id(the_daemon)) {
        glance->leader_silent_ms = time_mono_ms() - state_heard_ms(glance->leader);
    }
    glance->host = measure_host(arena);
    glance->problems = problems.list;
    glance->n_problems = problems.count;
    return glance;
}

int glances__answer(struct rpc_call *call, const Covey__V1__Empty *request,
                    Covey__Internal__V1__MemberGlance **response, struct error *err, void *ud)
{
    *response = describe_self(rpc_arena(call));
    return STATUS_OK;
}

/* ---- asking ---- */

static int call_member(uint64_t member, const char *method, const ProtobufCMessage *request,
                       ProtobufCMessage **response, int64_t timeout_ms, struct arena *arena, struct error *err)
{
    struct rpc_channel *channel = member_channel(the_daemon, member, err);
    if (channel == NULL) {
        return (int)err->code;
    }
    const int status = rpc_unary(channel, OVERVIEW_PARTS, method, request, response, arena,
                                 &(struct rpc_options){.timeout_ms = timeout_ms}, err);
    rpc_channel_unref(channel);
    return status;
}

struct question {
    struct glance *member;
    int64_t timeout_ms;
    struct arena arena; /* holds the answer */
    ProtobufCMessage *answer;
    struct error err;
};

static void ask_member(void *ud, size_t index, struct arena *unused)
{
    static const Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    struct question *question = (struct question *)ud + index;
    if (question->member->id == daemon_id(the_daemon)) {
        question->answer = &describe_self(&question->arena)->base;
    } else if (call_member(question->member->id, "GlanceAtMember", &request.base, &question->answer,
                           question->timeout_ms, &question->arena, &question->err) != STATUS_OK) {
        question->answer = NULL;
    }
}

/* Asks those that have not failed yet. */
static void ask_members(struct glances *glances, int64_t timeout_ms)
{
    struct question *questions = xcalloc(glances->count + 1, sizeof *questions);
    size_t count = 0;
    for (size_t i = 0; i < glances->count; i++) {
        if (glances->list[i].failure == NULL) {
            questions[count].member = &glances->list[i];
            questions[count].timeout_ms = timeout_ms;
            arena_init(&questions[count++].arena);
        }
    }
    members_each(count, ask_member, questions);
    for (size_t i = 0; i < count; i++) {
        struct question *question = &questions[i];
        struct glance *member = question->member;
        member->answers = question->answer != NULL;
        member->failure = member->answers ? NULL : arena_strdup(glances->arena, question->err.text);
        member->answer = question->answer != NULL
                             ? (const Covey__Internal__V1__MemberGlance *)codec_copy(question->answer, glances->arena)
                             : NULL;
        arena_clear(&question->arena);
    }
    free(questions);
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(((const struct glance *)a)->name, ((const struct glance *)b)->name);
}

struct glances glances__take(bool hurries, struct arena *arena)
{
    struct glances glances = {.arena = arena, .began_ms = time_mono_ms(), .hurries = hurries};
    const bool is_view_fresh = daemon_leader_id(the_daemon) != 0 || attach_known_leader() != 0;
    const struct view *view = view_get();
    glances.list = arena_alloc(arena, (view->message->n_members + 1) * sizeof *glances.list);
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        const bool is_asked = member->online || !is_view_fresh || member->id == daemon_id(the_daemon);
        if (member->state != MEMBER_PENDING) {
            glances.list[glances.count++] = (struct glance){.id = member->id,
                                                            .name = arena_strdup(arena, member->name),
                                                            .address = arena_strdup(arena, member->address),
                                                            .voter = member->raft_role == ROLE_VOTER,
                                                            .evacuated = member->state == MEMBER_EVACUATED,
                                                            .blocked = level_show(view->message, member->id).blocked,
                                                            .online = member->online,
                                                            .asked = is_asked,
                                                            .failure = is_asked ? NULL : "It is offline"};
        }
    }
    view_unref(view);
    qsort(glances.list, glances.count, sizeof *glances.list, compare_names);
    ask_members(&glances, GLANCE_MS);
    return glances;
}

/* ---- the leader ---- */

void glances__count_voters(const struct glances *glances, size_t *voters, size_t *answering)
{
    *voters = *answering = 0;
    for (size_t i = 0; i < glances->count; i++) {
        *voters += glances->list[i].voter;
        *answering += glances->list[i].voter && glances->list[i].answers;
    }
}

static struct glance *find_member(const struct glances *glances, uint64_t id)
{
    for (size_t i = 0; i < glances->count; i++) {
        if (glances->list[i].id == id) {
            return &glances->list[i];
        }
    }
    return NULL;
}

/* A member's word about itself goes before that of the others.
 *
 * A stand-by, and this member's stream of reports, give up a frozen leader later than the voters do. In a hurry, their
 * word is no reason to wait for that leader once more. */
static struct glance *find_named_leader(const struct glances *glances)
{
    struct glance *named = NULL;
    bool has_voter_answered = false;
    for (size_t i = 0; i < glances->count; i++) {
        struct glance *member = &glances->list[i];
        if (member->answer == NULL) {
            continue;
        }
        if (member->answer->leader == member->id) {
            return member;
        }
        has_voter_answered = has_voter_answered || member->voter;
        if (named == NULL && (!glances->hurries || member->answer->leader_silent_ms < ELECTION_MS)) {
            named = find_member(glances, member->answer->leader);
        }
    }
    if (named != NULL) {
        return named;
    }
    struct glance *known = find_member(glances, attach_known_leader());
    return known != NULL && glances->hurries && has_voter_answered && !known->answers ? NULL : known;
}

/* One late answer is no evidence of a lost quorum, because a busy host can cause it. Nor is the view, which
 * no leader updates when a member returns. */
static void ask_voters_again(struct glances *glances, int64_t elapsed_ms)
{
    const int64_t left_ms = QUORUM_MS - elapsed_ms;
    for (size_t i = 0; i < glances->count; i++) {
        struct glance *member = &glances->list[i];
        member->failure = member->voter || !member->asked ? NULL : member->failure;
        member->asked = true;
    }
    ask_members(glances, left_ms > SECOND_GLANCE_MS_MIN ? left_ms : SECOND_GLANCE_MS_MIN);
}

int glances__call_leader(struct glances *glances, const struct leader_question *question, ProtobufCMessage **response,
                         struct error *err)
{
    for (bool may_ask_again = glances->hurries;;) {
        struct glance *leader = find_named_leader(glances);
        struct error why = ERROR_INIT;
        size_t voters = 0, answering = 0;
        if (leader != NULL && leader->answers) {
            glances->leader = leader;
            if (question->update != NULL) {
                question->update(question->request, glances);
            }
            const int status =
                call_member(leader->id, question->method, question->request, response, LEADER_MS, glances->arena, &why);
            if (status == STATUS_OK) {
                return STATUS_OK;
            }
            if (status == STATUS_INTERNAL) {
                *err = why;
                return status;
            }
        }
        glances__count_voters(glances, &voters, &answering);
        const int64_t elapsed_ms = time_mono_ms() - glances->began_ms;
        const bool lacks_quorum = leader == NULL && 2 * answering <= voters;
        if (lacks_quorum && may_ask_again) {
            may_ask_again = false;
            ask_voters_again(glances, elapsed_ms);
            continue;
        }
        /* A late answer is no evidence of a lost quorum while a member still follows a leader. */
        const int64_t limit_ms = daemon_leader_id(the_daemon) != 0 ? LEADER_MS : SEARCH_MS;
        if (elapsed_ms >= limit_ms || lacks_quorum) {
            glances->leader = NULL;
            return error_set(err, STATUS_UNAVAILABLE, "No leader with a quorum answers");
        }
        if (leader != NULL && elapsed_ms >= ELECTION_MS) {
            leader->failure = NULL;
        }
        usleep(SEARCH_PAUSE_MS * 1000);
        ask_members(glances, GLANCE_MS);
    }
}
