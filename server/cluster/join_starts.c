/* Keeps containers from starting while this server joins a cluster. The join replaces the database, so a container
 * that ran across it would be unknown to the cluster. Thread: any. */
#include "join.h"

#include "server/core/base/state.h"
#include <stdatomic.h>
#include <unistd.h>

enum {
    AGENT_IDLE_WAIT_MS = 30000, /* for agent calls that began before the join; beyond: the join is refused */
    AGENT_IDLE_POLL_MS = 20,
};

static atomic_bool starts_blocked;
static unsigned (*count_agent_calls)(void); /* set once at start */

void join_watch_agent(unsigned (*calls_in_progress)(void))
{
    count_agent_calls = calls_in_progress;
}

int join__block_starts(struct daemon *daemon, struct error *err)
{
    atomic_store(&starts_blocked, true);
    int64_t deadline_ms = time_mono_ms() + AGENT_IDLE_WAIT_MS;
    while (count_agent_calls() > 0) {
        if (time_mono_ms() >= deadline_ms) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Cannot join a cluster while instances or volumes of this server are being changed");
        }
        usleep(AGENT_IDLE_POLL_MS * 1000);
    }
    return server_idle_check(daemon, JOIN_RUNNING_TEXT, err);
}

void join__allow_starts(void)
{
    atomic_store(&starts_blocked, false);
}

/* The leader places instances on a new member as soon as it has completed the join, before the joiner knows that. */
static bool is_full_member(struct daemon *daemon)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(daemon));
    bool full = daemon_clustered(daemon) && self != NULL && self->state != MEMBER_PENDING;
    view_unref(view);
    return full;
}

int join_check_start(struct daemon *daemon, struct error *err)
{
    if ((atomic_load(&starts_blocked) || join_exchanging()) && !is_full_member(daemon)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Instances cannot start while this server joins a cluster");
    }
    return STATUS_OK;
}
