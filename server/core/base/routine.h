/* Routine work repeats every few seconds, so only its failures are recorded: in the audit log, in events, and in the
 * list and history of operations. Only updates of replicas can be routine, so no caller can hide other work. */
#ifndef COVEY_SERVER_CORE_BASE_ROUTINE_H
#define COVEY_SERVER_CORE_BASE_ROUTINE_H

#define ROUTINE_ADDRESS "@routine" /* caller.address of the daemon's requests for such work */
#define ROUTINE_METHOD "Replicas/UpdateInstanceReplicas"

#endif
