/* See offline.h. */
#include "offline.h"

#include "members.h"
#include "proto/core/hint.h"
#include "server/core/base/daemon.h"

int member_refuse_offline(struct error *err, uint64_t member, const char *text)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *found = view_member_by_id(view, member);
    error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "%s", text);
    if (found != NULL) {
        error_hint(err, "start the member %s", found->name);
    }
    view_unref(view);
    return STATUS_UNAVAILABLE;
}

int member_check_online(uint64_t member, struct error *err)
{
    if (member_online(the_daemon, member)) {
        return STATUS_OK;
    }
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *found = view_member_by_id(view, member);
    error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s is offline",
                  found != NULL ? found->name : "(unknown)");
    view_unref(view);
    return STATUS_UNAVAILABLE;
}
