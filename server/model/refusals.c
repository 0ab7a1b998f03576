/* See refusals.h. */
#include "refusals.h"

#include "proto/core/cleanup.h"
#include "server/model/culprits.h"

int error_advise(struct error *err, const struct advised_action *action, const char *fmt, ...)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    Covey__V1__Remedy remedy = COVEY__V1__REMEDY__INIT;
    remedy.action = action_message(action, &arena);
    va_list args;
    va_start(args, fmt);
    error_add_remedy(err, remedy, arena_printf(&arena, "\"%s\"", remedy.action->command_line), fmt, args);
    va_end(args);
    return (int)err->code;
}

int error_blame_member(struct error *err, const char *member)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return error_blame(err, culprit_member(member, &arena));
}
