/* Finds the processes of containers by their monitors, to which liblxc gives the title "[lxc monitor] PATH NAME". */
#ifndef COVEY_SERVER_WATCHDOG_KILL_H
#define COVEY_SERVER_WATCHDOG_KILL_H

#include <stdbool.h>

/* Calls `seen` for each child of a monitor whose container is in the directory `path` and accepted by `watched`, and
 * returns their number. With `ends`, it kills each child. That is the container's init, so all its processes die. */
struct kill_order {
    const char *path;
    bool (*watched)(const char *name);
    void (*seen)(const char *name);
    bool ends;
};
unsigned kill_children(const struct kill_order *order);

#endif
