/* Finds free virtual functions of SR-IOV network cards. `root` is "", or in tests a directory with a copy of /sys. Any
 * thread. */
#ifndef COVEY_SERVER_AGENT_DEVICES_VIRTUAL_FUNCTIONS_H
#define COVEY_SERVER_AGENT_DEVICES_VIRTUAL_FUNCTIONS_H

#include "proto/core/core.h"
#include "proto/core/error.h"

struct virtual_function {
    unsigned id;      /* on its card */
    const char *name; /* of its interface on the host */
};
struct function_search {
    const char *root, *parent; /* `parent` is the card's own interface */
    bool (*taken)(void *ud, const char *name);
    void *ud;
    bool makes; /* enable all functions of a card that has none yet */
};
/* Finds an unused function: its interface is on the host, is down and has no addresses. The name is allocated in
 * `arena`. */
int virtual_function_find(const struct function_search *search, struct arena *arena, struct virtual_function *out,
                          struct error *err);

#endif
