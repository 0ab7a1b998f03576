/* The operations `pause` and `end_pause` of struct runtime (server/helpers/common/pause_protocol.h). */
#ifndef COVEY_SERVER_AGENT_LXC_PAUSE_H
#define COVEY_SERVER_AGENT_LXC_PAUSE_H

#include "server/agent/runtime/runtime.h"

int container__pause(struct host *host, const char *key, const char *owner, struct runtime_pause *out,
                     struct error *err);
bool container__end_pause(struct runtime_pause *pause, bool thaws);

#endif
