/* Processes of containers, found by what their monitors are called: liblxc gives these the title
 * "[lxc monitor] PATH NAME". */
#ifndef COVEY_SERVER_WATCHDOG_KILL_H
#define COVEY_SERVER_WATCHDOG_KILL_H

#include <stdbool.h>

/* Calls `seen` for each child of a monitor whose container lies in the folder `path` and is one that `watched` knows.
 * The number of children; with `ends` each is killed: it is the container's init, and what is in there goes with it. */
struct kill_order {
    const char *path;
    bool (*watched)(const char *name);
    void (*seen)(const char *name);
    bool ends;
};
unsigned kill_children(const struct kill_order *order);

#endif
