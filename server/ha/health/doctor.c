/* The doctor: has every member run its checks and list its conditions, and compares the members with this one. Needs no
 * leader. */
#include "health.h"

#include "covey/version.h"
#include "proto/rpc/codec.h"
#include "server/cluster/members.h"
#include "server/core/base/levels.h"
#include "server/core/base/phase.h"
#include "server/core/warnings/warnings.h"
#include "server/model/advice.h"

#include "proto/core/time_units.h"
#include <inttypes.h>
#include <stdlib.h>

enum { EXAMINE_MS = 20000, NAME_BYTES_MAX = 256 };

/* A check that fails is a problem itself, and hides none of the known conditions. */
static void run_checks(struct problems *problems, bool leads)
{
    struct error err = ERROR_INIT;
    char name[NAME_BYTES_MAX];
    /* A blocked leader may have an older schema than the checks of the database need. */
    if (checks_run(leads && daemon_phase() != DAEMON_BLOCKED, &err) == STATUS_OK) {
        return;
    }
    daemon_name(the_daemon, name, sizeof name);
    Covey__V1__Problem *problem = problems_append(problems);
    problem->check = "checks";
    problem->severity = "high";
    problem->location = arena_strdup(problems->arena, name);
    problem->description = (char *)arena_printf(problems->arena, "Some checks could not be run: %s", err.text);
    problem->advice =
        advise(problems->arena, "Fix the other problems, and run %p again.", ACTION(problems->arena, DOCTOR));
    problem->fix = advice_text(problem->advice, problems->arena);
}

int examine_member(struct rpc_call *call, const Covey__V1__DiagnosisRequest *request,
                   Covey__V1__MemberExamination **response, struct error *err, void *ud)
{
    struct problems problems = {.arena = rpc_arena(call)};
    Covey__V1__MemberExamination *answer = arena_alloc(problems.arena, sizeof *answer);
    covey__v1__member_examination__init(answer);
    answer->version = (char *)COVEY_VERSION;
    answer->clock_ns = time_unix_ns();
    answer->starting = daemon_phase() == DAEMON_STARTING;
    answer->leader = daemon_leads(the_daemon) && !answer->starting;
    run_checks(&problems, answer->leader);
    if (problems_collect(&problems, answer->leader, err) != STATUS_OK) {
        return (int)err->code;
    }
    answer->problems = problems.list;
    answer->n_problems = problems.count;
    *response = answer;
    return STATUS_OK;
}

struct visit {
    const Covey__Internal__V1__ViewMember *member;
    struct arena arena; /* holds the answer */
    Covey__V1__MemberExamination *answer;
    int64_t asked_ns, answered_ns;
    struct error err;
};

static void visit_member(void *ud, size_t index, struct arena *unused)
{
    struct visit *visit = (struct visit *)ud + index;
    Covey__V1__DiagnosisRequest request = COVEY__V1__DIAGNOSIS_REQUEST__INIT;
    struct rpc_options options = {.timeout_ms = EXAMINE_MS};
    ProtobufCMessage *answer = NULL;
    struct rpc_channel *channel = member_channel(the_daemon, visit->member->id, &visit->err);
    if (channel == NULL) {
        return;
    }
    visit->asked_ns = time_unix_ns();
    if (rpc_unary(channel, "covey.v1.Diagnosis", "ExamineMember", &request.base, &answer, &visit->arena, &options,
                  &visit->err) == STATUS_OK) {
        visit->answer = (Covey__V1__MemberExamination *)answer;
    }
    visit->answered_ns = time_unix_ns();
    rpc_channel_unref(channel);
}

static Covey__V1__Problem *find_problem(const struct problems *problems, enum warning_kind kind, const char *location)
{
    for (size_t i = 0; i < problems->count; i++) {
        if (str_eq(problems->list[i]->check, condition_kind(kind)->check) &&
            str_eq(problems->list[i]->location, location)) {
            return problems->list[i];
        }
    }
    return NULL;
}

/* This member's own observation is newer than the leader's condition of the same kind, and replaces it. */
static Covey__V1__Problem *add_observed(struct problems *problems, const struct condition *condition,
                                        const char *location)
{
    Covey__V1__Problem *known = find_problem(problems, condition->kind, location);
    Covey__V1__Problem *observed = problems_add(problems, condition, location);
    if (known == NULL) {
        return observed;
    }
    *known = *observed;
    problems->count--;
    return known;
}

/* The member read its clock at some time between the question and the answer. */
static void compare_clock(struct problems *problems, const struct visit *visit, const char *own_name)
{
    const int64_t ahead_s = (visit->answer->clock_ns - visit->answered_ns) / NS_PER_S;
    const int64_t behind_s = (visit->asked_ns - visit->answer->clock_ns) / NS_PER_S;
    if (ahead_s > SKEW_LIMIT_S || behind_s > SKEW_LIMIT_S) {
        const char *cause =
            arena_printf(problems->arena, "Its clock is %" PRId64 " s %s that of %s.", ahead_s > 0 ? ahead_s : behind_s,
                         ahead_s > 0 ? "ahead of" : "behind", own_name);
        add_observed(problems, &(struct condition){.kind = WARNING_TIME_SKEW, .cause = cause}, visit->member->name);
    }
}

void doctor_add_silence(struct problems *problems, const char *member, const char *asker, const char *why)
{
    if (find_problem(problems, WARNING_OFFLINE_MEMBER, member) == NULL &&
        find_problem(problems, WARNING_MEMBER_UNREACHABLE, member) == NULL) {
        const struct condition silent = {.kind = WARNING_OFFLINE_MEMBER,
                                         .object = CONDITION_MEMBER,
                                         .name = member,
                                         .cause =
                                             arena_printf(problems->arena, "It does not answer %s: %s", asker, why)};
        problems_add(problems, &silent, member);
    }
}

void doctor_add_quorum(struct problems *problems, size_t voters, size_t answering, bool has_leader)
{
    struct condition quorum;
    const bool too_few = check_quorum(voters, answering, &quorum, problems->arena);
    if (!has_leader && 2 * answering > voters) {
        quorum = (struct condition){
            .kind = WARNING_QUORUM,
            .cause = "No member that answers is a serving leader, so instances, pools and networks were not checked.",
            .advice = advise(problems->arena,
                             "Run %p again. If this lasts, check the network between the voters, and their disks.",
                             ACTION(problems->arena, DOCTOR))};
    } else if (!too_few) {
        return;
    }
    quorum.escalation = !has_leader;
    add_observed(problems, &quorum, "");
}

/* Returns whether the member answered. */
static bool compare_member(struct problems *problems, const struct visit *visit,
                           const Covey__Internal__V1__ViewMember *self)
{
    const char *name = visit->member->name;
    if (visit->answer == NULL) {
        doctor_add_silence(problems, name, self->name, visit->err.text);
        return false;
    }
    compare_clock(problems, visit, self->name);
    return true;
}

struct version {
    const Covey__Internal__V1__ViewMember *member;
    const char *number; /* NULL if the member has not answered */
};

static struct version version_of(const struct visit *visit)
{
    return (struct version){visit->member, visit->answer != NULL ? visit->answer->version : NULL};
}

static bool versions_differ(struct version a, struct version b)
{
    return a.number != NULL && b.number != NULL &&
           (!str_eq(a.number, b.number) ||
            level_compare(level_claim_of(a.member).level, level_claim_of(b.member).level) != LEVEL_EQUAL);
}

static void add_version(struct problems *problems, struct version one, struct version other)
{
    const Covey__V1__Problem *known = find_problem(problems, WARNING_VERSION, one.member->name);
    if (known != NULL && known->escalation > 0) { /* the member itself reports that the upgrade is overdue */
        return;
    }
    const char *cause = str_eq(one.number, other.number)
                            ? arena_printf(problems->arena, "It runs another build of covey %s than %s.", one.number,
                                           other.member->name)
                            : arena_printf(problems->arena, "It runs covey %s, but %s runs %s.", one.number,
                                           other.member->name, other.number);
    add_observed(problems, &(struct condition){.kind = WARNING_VERSION, .cause = cause}, one.member->name);
}

/* A leader of another version reports the members that are like this one, and does not know their versions. */
static void compare_versions(struct problems *problems, const struct visit *visits, size_t count,
                             const Covey__Internal__V1__ViewMember *self)
{
    const struct version own = {self, COVEY_VERSION};
    struct version other = {0};
    for (size_t i = 0; i < count; i++) {
        if (versions_differ(version_of(&visits[i]), own)) {
            other = version_of(&visits[i]);
            add_version(problems, other, own);
        }
    }
    for (size_t i = 0; i < count; i++) {
        const struct version one = version_of(&visits[i]);
        if (!versions_differ(one, own) && versions_differ(one, other) &&
            find_problem(problems, WARNING_VERSION, one.member->name) != NULL) {
            add_version(problems, one, other);
        }
    }
}

static void copy_problems(struct problems *problems, const Covey__V1__MemberExamination *answer)
{
    for (size_t i = 0; answer != NULL && i < answer->n_problems; i++) {
        *problems_append(problems) = *(Covey__V1__Problem *)codec_copy(&answer->problems[i]->base, problems->arena);
    }
}

static void compare_members(struct problems *problems, const struct visit *visits, size_t count,
                            const Covey__Internal__V1__ViewMember *self)
{
    size_t voters = 0, answering = 0;
    bool has_leader = false;
    for (size_t i = 0; i < count; i++) {
        const bool answered = compare_member(problems, &visits[i], self);
        voters += visits[i].member->raft_role == ROLE_VOTER;
        answering += visits[i].member->raft_role == ROLE_VOTER && answered;
        has_leader = has_leader || (answered && (visits[i].answer == NULL || visits[i].answer->leader));
    }
    for (size_t i = 0; i < count && has_leader; i++) { /* without a leader, no member can finish its start */
        if (visits[i].answer != NULL && visits[i].answer->starting) {
            doctor_add_silence(problems, visits[i].member->name, "requests", "its daemon is still starting.");
        }
    }
    if (count > 1 || !has_leader) { /* a cluster of one promises no reserve */
        doctor_add_quorum(problems, voters, answering, has_leader);
    }
}

static void examine_cluster(struct problems *problems, const struct view *view,
                            const Covey__Internal__V1__ViewMember *self)
{
    struct visit *visits = xcalloc(view->message->n_members, sizeof *visits);
    size_t count = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        if (view->message->members[i]->state != MEMBER_PENDING) {
            visits[count].member = view->message->members[i];
            arena_init(&visits[count++].arena);
        }
    }
    members_each(count, visit_member, visits);
    for (size_t i = 0; i < count; i++) {
        copy_problems(problems, visits[i].answer);
    }
    compare_members(problems, visits, count, self);
    compare_versions(problems, visits, count, self);
    for (size_t i = 0; i < count; i++) {
        arena_clear(&visits[i].arena);
    }
    free(visits);
}

int doctor_check_start(struct error *err)
{
    const struct view *view = view_get();
    const bool has_cluster = daemon_clustered(the_daemon) && view_member_by_id(view, daemon_id(the_daemon)) != NULL;
    view_unref(view);
    if (daemon_phase() == DAEMON_STARTING && !has_cluster) {
        return error_set(err, STATUS_UNAVAILABLE, "LXD daemon setup in progress");
    }
    return STATUS_OK;
}

int doctor_examine(struct problems *problems, struct error *err)
{
    if (doctor_check_start(err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(the_daemon));
    if (self != NULL && daemon_clustered(the_daemon)) {
        examine_cluster(problems, view, self);
    } else {
        const bool leads = daemon_leads(the_daemon);
        run_checks(problems, leads);
        status = problems_collect(problems, leads, err);
    }
    view_unref(view);
    return status;
}

int list_problems(struct rpc_call *call, const Covey__V1__DiagnosisRequest *request,
                  Covey__V1__ListProblemsResponse **response, struct error *err, void *ud)
{
    struct problems problems = {.arena = rpc_arena(call)};
    if (doctor_examine(&problems, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(problems.arena, sizeof **response);
    covey__v1__list_problems_response__init(*response);
    (*response)->problems = problems.list;
    (*response)->n_problems = problems.count;
    return STATUS_OK;
}
