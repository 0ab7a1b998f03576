/* The names of projects, for the API and for the hosts. Pure. */
#ifndef COVEY_SERVER_MODEL_PROJECT_NAME_H
#define COVEY_SERVER_MODEL_PROJECT_NAME_H

#include "proto/core/core.h"

int project_name_check(const char *name, struct error *err);

/* What hosts call an instance in the names of files, cgroups and firewall chains: NAME in the default project, and
 * otherwise PROJECT_NAME. A project name that is unsafe there is replaced by a digest. The caller frees the result. */
char *project_instance_key(const char *project, const char *name);

/* For commands that messages suggest: the name as one word of a shell, and " --project WORD", which is "" for the
 * default project. */
const char *project_word(const char *project, struct arena *arena);
const char *project_option(const char *project, struct arena *arena);

#endif
