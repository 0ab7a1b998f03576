/* See drain.h. */
#include "drain.h"

#include "catch_up.h"
#include "covey/internal/v1/backends.call.h"
#include "server/cluster/members.h"

#include <inttypes.h>
#include <unistd.h>

enum { PAUSE_MS_MIN = 20, PAUSE_MS_MAX = 500 }; /* between two looks at the open connections */

struct drain_member {
    uint64_t id;
    bool failed;
    int64_t wait_ms; /* of its last response */
};

void drain_init(struct drain *drain)
{
    *drain = (struct drain){.backends = COVEY__INTERNAL__V1__BACKEND_ADDRESSES__INIT};
    arena_init(&drain->arena);
}

void drain_clear(struct drain *drain)
{
    arena_clear(&drain->arena);
}

static void list_members(struct drain *drain)
{
    const struct view *view = view_get();
    drain->members = arena_alloc(&drain->arena, (view->message->n_members + 1) * sizeof *drain->members);
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state != MEMBER_PENDING && member->online) {
            drain->members[drain->member_count++] = (struct drain_member){.id = member->id};
        }
    }
    view_unref(view);
}

static void find_members(struct drain *drain)
{
    if (drain->members == NULL && drain->backends.n_addresses > 0) {
        list_members(drain);
    }
}

static void note_failure(struct drain_member *member, const struct error *why)
{
    log_warn("network.drain", "member=%" PRIu64 " error=\"%s\"", member->id, why->text);
    member->failed = true;
}

static void drain_on_member(void *ud, size_t index, struct arena *arena)
{
    struct drain *drain = ud;
    struct drain_member *member = &drain->members[index];
    Covey__Internal__V1__DrainBackendsRequest request = COVEY__INTERNAL__V1__DRAIN_BACKENDS_REQUEST__INIT;
    Covey__Internal__V1__DrainBackendsResponse *response = NULL;
    struct error err = ERROR_INIT;
    if (member->failed) {
        return;
    }
    request.backends = &drain->backends;
    request.hold_ms = drain->hold_ms;
    request.term = drain->term;
    if (backend_agent_drain_backends(to_agent(member->id, arena, BACKEND_CALL_MS), &request, &response, &err) ==
        STATUS_OK) {
        member->wait_ms = response->wait_ms;
    } else {
        note_failure(member, &err);
    }
}

void drain_begin(struct drain *drain, int64_t hold_ms, bool patient)
{
    const int64_t begun_ms = time_mono_ms();
    drain->hold_ms = hold_ms;
    find_members(drain);
    for (int64_t pause_ms = PAUSE_MS_MIN; drain->member_count > 0; pause_ms *= 2) {
        bool waits = false;
        members_each(drain->member_count, drain_on_member, drain);
        for (size_t i = 0; i < drain->member_count; i++) {
            waits = waits || (!drain->members[i].failed && time_mono_ms() - begun_ms < drain->members[i].wait_ms);
        }
        if (!patient || !waits || (drain->is_needless != NULL && drain->is_needless(drain->ud))) {
            return;
        }
        pause_ms = pause_ms < PAUSE_MS_MAX ? pause_ms : PAUSE_MS_MAX;
        usleep((useconds_t)pause_ms * 1000);
    }
}

static void release_on_member(void *ud, size_t index, struct arena *arena)
{
    struct drain *drain = ud;
    struct drain_member *member = &drain->members[index];
    struct error err = ERROR_INIT;
    if (!member->failed && backend_agent_release_backends(to_agent(member->id, arena, BACKEND_CALL_MS),
                                                          &drain->backends, NULL, &err) != STATUS_OK) {
        note_failure(member, &err);
    }
}

void drain_release(struct drain *drain)
{
    find_members(drain);
    if (drain->member_count > 0) {
        members_each(drain->member_count, release_on_member, drain);
    }
}

static void end_stale_on_member(void *ud, size_t index, struct arena *arena)
{
    const struct drain *drain = ud;
    Covey__Internal__V1__EndStaleDrainsRequest request = COVEY__INTERNAL__V1__END_STALE_DRAINS_REQUEST__INIT;
    request.term = drain->term;
    /* On a member that is older or does not answer, the time limit ends the draining. */
    backend_agent_end_stale_drains(to_agent(drain->members[index].id, arena, BACKEND_CALL_MS), &request, NULL,
                                   ERROR_IGNORED);
}

void drains_end_stale(uint64_t term)
{
    struct drain drain;
    drain_init(&drain);
    drain.term = term;
    list_members(&drain);
    members_each(drain.member_count, end_stale_on_member, &drain);
    drain_clear(&drain);
}
