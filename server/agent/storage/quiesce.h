/* Keeps an instance from changing its root volume while the volume is read. Any thread. */
#ifndef COVEY_SERVER_AGENT_STORAGE_QUIESCE_H
#define COVEY_SERVER_AGENT_STORAGE_QUIESCE_H

#include "server/agent/system/specs.h"

struct quiesce {
    struct host *host;
    struct instance *one;
    char *mark; /* the marker file, if the instance was frozen for this */
    bool known; /* the registry had the instance before */
};

/* Marks the instance as busy until quiesce__end(). With `freeze`, also freezes a running instance. */
int quiesce__begin(struct host *host, const InstanceSpec *spec, bool freeze, struct quiesce *out, struct error *err);
/* Accepts a zeroed struct. */
void quiesce__end(struct quiesce *quiesce);
/* At startup: thaws the instances that the previous daemon left frozen. */
void quiesce__recover(struct host *host);

#endif
