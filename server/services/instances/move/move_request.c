/* See move_request.h. */
#include "move_request.h"

#include <inttypes.h>

/* The positions in MoveRequest.values, which is all that version 0.1 reads and writes. */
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

MoveRequest *move_request_encode(const MoveRequest *request, struct arena *arena)
{
    MoveRequest *out = arena_memdup(arena, request, sizeof *request);
    out->values = arena_alloc(arena, OLD_COUNT * sizeof *out->values);
    /* A leader refuses a list that is longer than any it knows. */
    out->n_values = request->has_changes ? OLD_COUNT : !str_empty(request->group) ? OLD_CHANGES : OLD_GROUP;
    out->values[OLD_INSTANCE] = arena_printf(arena, "%" PRId64, request->instance);
    out->values[OLD_PROJECT] = request->source_project;
    out->values[OLD_NAME] = request->name;
    out->values[OLD_MEMBER] = arena_printf(arena, "%" PRIu64, request->member);
    out->values[OLD_LIVE] = request->keep_running ? "1" : "0";
    out->values[OLD_RAN] = request->was_running ? "1" : "0";
    out->values[OLD_GROUP] = request->group;
    out->values[OLD_CHANGES] = "1";
    return out;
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
