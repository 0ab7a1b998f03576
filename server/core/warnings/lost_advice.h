/* How to get the data out of a `-lost` copy. Pure; the results live in the arena. */
#ifndef COVEY_SERVER_CORE_WARNINGS_LOST_ADVICE_H
#define COVEY_SERVER_CORE_WARNINGS_LOST_ADVICE_H

#include "proto/core/core.h"

struct lost_advice {
    const char *command; /* in double quotes; works while the copy is stopped */
    const char *details; /* sentences, each after a space; may be empty */
};

struct lost_advice lost_advice_for_instance(const char *project, const char *name, bool is_machine,
                                            struct arena *arena);
/* Only the command. `name` is a word for a shell, and `option` comes from project_option(). */
const char *lost_advice_for_volume(const char *pool, const char *name, const char *option, bool has_files,
                                   struct arena *arena);

#endif
