/* How to get the data out of a `-lost` copy. Pure; the results live in the arena. */
#ifndef COVEY_SERVER_CORE_WARNINGS_LOST_ADVICE_H
#define COVEY_SERVER_CORE_WARNINGS_LOST_ADVICE_H

#include "server/model/advice.h"

struct lost_advice {
    Advice *command;
    Advice *details; /* further sentences, or NULL */
};
struct lost_advice lost_advice_for_instance(const char *project, const char *name, bool is_machine,
                                            struct arena *arena);
Advice *lost_advice_for_volume(const char *project, const char *pool, const char *name, bool has_files,
                               struct arena *arena);

#endif
