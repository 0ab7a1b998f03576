/* Checks that full-sized datagrams pass between the hosts' tunnel ports, before an overlay depends on that. The daemons
 * exchange the datagrams, so that existing members take part without a command of their own. Main thread. */
#ifndef COVEY_CLI_FORM_PROBE_H
#define COVEY_CLI_FORM_PROBE_H

#include "plan.h"

typedef Covey__Internal__V1__FormationProbe FormProbe;

/* Builds the request that all hosts get. It has no addresses if there is nothing to check. */
void probe_prepare(const struct plan *plan, struct arena *arena, FormProbe *request);
/* A joining host's part. Fails unless a datagram of each other host arrives. *esp_fault is "" if the host
 * can encrypt the tunnel, or was not asked. */
int probe_joining_host(struct form *form, const FormProbe *request, const char **esp_fault, struct error *err);
/* The part of the first host and of the other existing members. Adds their failures to the plan. */
void probe_members(struct form *form, const FormProbe *request, struct plan *plan);

#endif
