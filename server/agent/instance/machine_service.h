#ifndef COVEY_SERVER_AGENT_INSTANCE_MACHINE_SERVICE_H
#define COVEY_SERVER_AGENT_INSTANCE_MACHINE_SERVICE_H

struct host;

/* Binds the methods of covey.internal.v1.Agent that concern only virtual machines. */
void machine_service__bind(struct host *host);

#endif
