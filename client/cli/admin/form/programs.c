/* Finds and runs programs; see programs.h. */
#include "programs.h"

#include "proto/core/program.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TOOL_OUTPUT_MAX = 64 << 20 /* ip lists the interface of every instance */, TOOL_MS = 60 * 1000 };

char *form_find_program(const char *name)
{
    char *directories = xasprintf("%s:/usr/sbin:/sbin", getenv("PATH") ? getenv("PATH") : ""), *rest, *found = NULL;
    for (const char *at = strtok_r(directories, ":", &rest); at && !found; at = strtok_r(NULL, ":", &rest)) {
        char *path = xasprintf("%s/%s", at, name);
        if (access(path, X_OK) == 0)
            found = path;
        else
            free(path);
    }
    free(directories);
    return found;
}

int form_run_program(const char *argv[], struct process_result *result, struct error *err)
{
    const char *name = argv[0];
    char *path = form_find_program(name);
    if (!path)
        return error_set(err, STATUS_NOT_FOUND, "the program %s is not installed", name);
    argv[0] = path;
    int status = process_run(argv, NULL, NULL, TOOL_OUTPUT_MAX, TOOL_MS, result, err);
    free(path);
    if (status || result->exit_code == 0)
        return status;
    char cause[PROGRAM_CAUSE_BYTES];
    return error_set(err, STATUS_FAILED_PRECONDITION, "%s failed: %s", name, program_cause(result->err.data, cause));
}
