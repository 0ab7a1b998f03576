/* See delete_protection.h. */
#include "delete_protection.h"

#include "proto/core/hint.h"
#include "server/model/keys/project_name.h"

/* Unsetting the key would not override a profile. */
int delete_protection_refuse(const char *project, const char *name, const char *text, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    error_because(err, CAUSE_PROTECTED, STATUS_FAILED_PRECONDITION, "%s", text);
    const int status = error_hint(err, "first run \"covey config set %s%s security.protection.delete=false\"", name,
                                  project_option(project, &arena));
    arena_clear(&arena);
    return status;
}
