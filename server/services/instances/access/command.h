/* What ExecInstance and RunCommand share: the rules for a command, its environment, and its event. Pure. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ACCESS_COMMAND_H
#define COVEY_SERVER_SERVICES_INSTANCES_ACCESS_COMMAND_H

#include "covey/internal/v1/agent.pb-c.h"
#include "covey/v1/instance.pb-c.h"
#include "proto/core/core.h"

int command_check(const Covey__V1__ExecInstanceRequest *request, struct error *err);
/* Fills what the instance's member needs, except for the spec, the operation and the secrets. `out` borrows from
 * `request` and the arena. */
void command_describe(const Covey__V1__ExecInstanceRequest *request, const Covey__Internal__V1__InstanceSpec *spec,
                      struct arena *arena, Covey__Internal__V1__ExecRequest *out);
/* The context of the event instance-exec, as JSON. */
char *command_event_context(const Covey__Internal__V1__ExecRequest *command, struct arena *arena);

#endif
