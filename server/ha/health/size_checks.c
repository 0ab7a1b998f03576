/* See size_checks.h. */
#include "size_checks.h"

#include "server/services/instances/admission/ineffective_sizes.h"

enum { NAMED_MAX = 5 };

static const char *describe(const struct ineffective_size *list, size_t count, struct arena *arena)
{
    const char *names = "";
    for (size_t i = 0; i < count && i < NAMED_MAX; i++) {
        const bool is_default = str_eq(list[i].project, "default");
        names =
            arena_printf(arena, "%s%s%s %s%s%s", names, i > 0 ? ", " : "", list[i].is_volume ? "volume" : "container",
                         is_default ? "" : list[i].project, is_default ? "" : "/", list[i].name);
    }
    return arena_printf(arena, "Its file system has no project quotas, so these can grow beyond their size: %s%s.",
                        names, count > NAMED_MAX ? arena_printf(arena, " and %zu more", count - NAMED_MAX) : "");
}

int check_ineffective_sizes(struct sql *sql, void *ud, struct error *err)
{
    struct findings *findings = ud;
    struct ineffective_size *list = NULL;
    size_t count = 0;
    if (ineffective_sizes_find(sql, NULL, findings->arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && str_eq(list[end].pool, list[first].pool)) {
            end++;
        }
        findings_add(findings, (struct condition){.kind = WARNING_SIZE_IGNORED,
                                                  .object = CONDITION_POOL,
                                                  .name = list[first].pool,
                                                  .cause = describe(&list[first], end - first, findings->arena)});
    }
    return STATUS_OK;
}
