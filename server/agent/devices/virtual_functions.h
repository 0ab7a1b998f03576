/* Virtual functions of network cards (SR-IOV): interfaces of their own that the card itself tells apart. `root`: "" on a host, a folder with a copy of /sys in
 * tests. Thread: any. */
#ifndef COVEY_SERVER_HOST_VIRTUAL_FUNCTIONS_H
#define COVEY_SERVER_HOST_VIRTUAL_FUNCTIONS_H

#include "proto/core/core.h"
#include "proto/core/error.h"
#include <stdbool.h>

struct virtual_function {
    unsigned id;      /* at its card */
    const char *name; /* of its interface on the host */
};
struct function_search {
    const char *root, *parent; /* the card's own interface */
    bool (*taken)(void *ud, const char *name);
    void *ud;
    bool makes; /* a card that has none yet gets all that it can have */
};
/* One that nobody uses: its interface is on the host, is down and has no addresses. The name is in the arena. */
int virtual_function_find(const struct function_search *search, struct arena *arena, struct virtual_function *out,
                          struct error *err);

#endif
