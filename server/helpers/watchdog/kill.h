/* Finds and kills the processes of instances: the children of their supervisors (supervisors.h). */
#ifndef COVEY_SERVER_WATCHDOG_KILL_H
#define COVEY_SERVER_WATCHDOG_KILL_H

/* Calls `seen` for each child of a supervisor whose instance is in the directory `path` and accepted by `watched`, and
 * returns their number. With `ends`, it kills each child. For a container that is its init. */
struct kill_order {
    const char *path;
    bool (*watched)(const char *name);
    void (*seen)(const char *name);
    bool ends;
};
unsigned kill_children(const struct kill_order *order);

#endif
