/* See offline.h. */
#include "offline.h"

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
