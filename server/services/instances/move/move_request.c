/* See move_request.h. */
#include "move_request.h"

/* The positions in MoveRequest.values, which is all that an operation of version 0.1 has stored. */
enum { OLD_INSTANCE, OLD_PROJECT, OLD_NAME, OLD_MEMBER, OLD_LIVE, OLD_RAN, OLD_GROUP, OLD_CHANGES, OLD_COUNT };

bool move_request_needs_placement(const MoveRequest *request)
{
    return request->placed || !str_empty(request->group);
}

bool move_request_leaves_member(const MoveRequest *request)
{
    return request->member != 0 || move_request_needs_placement(request);
}

bool move_request_moves(const MoveRequest *request)
{
    return move_request_leaves_member(request) || request->has_changes;
}

struct destination move_request_destination(const MoveRequest *request)
{
    return (struct destination){.member = request->member,
                                .project = !str_empty(request->project) ? request->project : NULL,
                                .name = request->name,
                                .more = request->has_changes ? request : NULL};
}

int move_request_decode(const MoveRequest *stored, MoveRequest *out, struct error *err)
{
    int64_t member = 0;
    *out = *stored;
    if (stored->instance != 0) {
        return STATUS_OK;
    }
    if (stored->n_values < OLD_GROUP || stored->n_values > OLD_COUNT ||
        parse_i64(stored->values[OLD_INSTANCE], 1, INT64_MAX, &out->instance) != 0 ||
        parse_i64(stored->values[OLD_MEMBER], 0, INT64_MAX, &member) != 0) {
        return error_set(err, STATUS_INTERNAL, "The stored request of a rename is invalid");
    }
    out->source_project = stored->values[OLD_PROJECT];
    out->name = stored->values[OLD_NAME];
    out->member = (uint64_t)member;
    out->keep_running = str_eq(stored->values[OLD_LIVE], "1");
    out->was_running = str_eq(stored->values[OLD_RAN], "1");
    out->group = stored->n_values > OLD_GROUP ? stored->values[OLD_GROUP] : "";
    out->has_changes = stored->n_values > OLD_CHANGES;
    return STATUS_OK;
}
