/* The list of current conditions, as the doctor and the metrics show it. */
#include "health.h"

#include "proto/core/text_line.h"
#include "server/agent/system/conditions.h"
#include "server/core/base/phase.h"
#include "server/core/warnings/list.h"
#include "server/model/advice.h"

enum { NAME_BYTES_MAX = 256 };

Covey__V1__Problem *problems_append(struct problems *problems)
{
    Covey__V1__Problem *problem = arena_alloc(problems->arena, sizeof *problem);
    covey__v1__problem__init(problem);
    problems->list = arena_grow(problems->arena, problems->list, problems->count, sizeof(void *));
    problems->list[problems->count++] = problem;
    return problem;
}

Covey__V1__Problem *problems_add(struct problems *problems, const struct condition *condition, const char *location)
{
    struct arena *arena = problems->arena;
    const struct condition_kind *kind = condition_kind(condition->kind);
    const char *url = condition_url(condition, arena);
    Covey__V1__Problem *problem = problems_append(problems);
    problem->check = (char *)kind->check;
    problem->severity = (char *)warning_severity_name(condition_severity(condition->kind, condition->escalation));
    problem->escalation = condition->escalation;
    problem->cause_url = arena_strdup(arena, condition->culprit != NULL ? condition->culprit : "");
    problem->location = arena_strdup(arena, location);
    problem->entity_url = (char *)url;
    problem->description = text_one_line(condition_describe(condition->kind, url, condition->cause, arena), arena);
    problem->peers = arena_strdup(arena, condition->peers != NULL ? condition->peers : "");
    problem->advice = condition->advice != NULL ? condition->advice
                                                : condition_default_advice(condition->kind, url, location, "", arena);
    problem->fix = advice_text(problem->advice, arena);
    return problem;
}

static void add_own(struct problems *problems)
{
    const struct condition_list own = conditions_list(false, problems->arena);
    char name[NAME_BYTES_MAX];
    daemon_name(the_daemon, name, sizeof name);
    for (size_t i = 0; i < own.count; i++) {
        problems_add(problems, &own.items[i], name);
    }
}

static void add_found_as_leader(struct problems *problems, struct condition_list found)
{
    const struct view *view = view_get();
    for (size_t i = 0; i < found.count; i++) {
        const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, found.items[i].member);
        if (member != NULL || found.items[i].member == 0) { /* otherwise the member has been removed */
            problems_add(problems, &found.items[i], member != NULL ? member->name : "");
        }
    }
    view_unref(view);
}

static bool is_among(const Covey__V1__Problem *one, Covey__V1__Problem *const *list, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(list[i]->check, one->check) && str_eq(list[i]->location, one->location) &&
            str_eq(list[i]->entity_url, one->entity_url)) {
            return true;
        }
    }
    return false;
}

/* What a former leader has found counts until this one has checked that kind, or has found it again. */
static int add_stored(struct problems *problems, struct condition_list found, struct error *err)
{
    const size_t found_count = problems->count;
    struct warning_query query = {.arena = problems->arena,
                                  .details = true,
                                  .only_stored_conditions = true,
                                  .inherited_kinds = {found.unchecked_kinds, found.unchecked_high_kinds},
                                  .with_identities = true};
    if (daemon_read(the_daemon, DB_LOCAL, warnings_read, &query, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < query.count; i++) {
        const Covey__V1__Problem *one = warning_as_problem(query.list[i], &query.identities[i], problems->arena);
        if (!condition_kind(query.identities[i].kind)->periodic || !is_among(one, problems->list, found_count)) {
            *problems_append(problems) = *one;
        }
    }
    return STATUS_OK;
}

int problems_collect(struct problems *problems, bool leads, struct error *err)
{
    add_own(problems);
    if (!leads) {
        return STATUS_OK;
    }
    const struct condition_list found = conditions_list(true, problems->arena);
    add_found_as_leader(problems, found);
    return daemon_phase() != DAEMON_BLOCKED ? add_stored(problems, found, err)
                                            : STATUS_OK; /* its schema may be older */
}
