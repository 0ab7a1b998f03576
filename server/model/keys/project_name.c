/* See project_name.h. */
#include "project_name.h"

#include "server/model/syntax.h"
#include <string.h>

enum { PROJECT_NAME_MAX = 63, DIGEST_DIGITS = 32 };

int project_name_check(const char *name, struct error *err)
{
    if (str_empty(name)) {
        return error_invalid(err, "name", "No name provided");
    }
    if (strpbrk(name, "/ _'\"*") != NULL || !str_plain(name) || strcmp(name, ".") == 0 || strcmp(name, "..") == 0 ||
        strlen(name) > PROJECT_NAME_MAX) {
        return error_invalid(
            err, "name",
            "Invalid project name \"%.128s\": at most %d characters, no slash, space, underscore, quote "
            "or asterisk, not \".\" or \"..\"",
            name, PROJECT_NAME_MAX);
    }
    return STATUS_OK;
}

char *project_instance_key(const char *project, const char *name)
{
    if (str_empty(project) || str_eq(project, "default")) {
        return xstrdup(name);
    }
    if (plain_name_valid(project, PROJECT_NAME_MAX)) {
        return xasprintf("%s_%s", project, name);
    }
    char digest[65];
    sha256_hex(project, strlen(project), digest);
    return xasprintf("p_%.*s_%s", DIGEST_DIGITS, digest, name); /* no project has "_" in its name */
}

const char *project_word(const char *project, struct arena *arena)
{
    /* No project has a quote in its name. */
    return plain_name_valid(project, PROJECT_NAME_MAX) ? project : arena_printf(arena, "'%s'", project);
}

const char *project_option(const char *project, struct arena *arena)
{
    const bool is_default = str_empty(project) || str_eq(project, "default");
    return is_default ? "" : arena_printf(arena, " --project %s", project_word(project, arena));
}
