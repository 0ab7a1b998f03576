/* Keeps virtual machines able to move live, and refuses the moves that cannot work. On the leader, outside a
 * transaction; blocks. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MACHINES_MOBILITY_H
#define COVEY_SERVER_SERVICES_INSTANCES_MACHINES_MOBILITY_H

#include "server/services/instances/instance.h"

/* Before a machine starts: adds to `spec` the CPU flags, machine versions and board that the other members have,
 * and turns off nesting if the project blocks it. */
int machine_prepare_start(const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                          struct error *err);
/* FAILED_PRECONDITION if the instance cannot move live to this member. With a `target` of 0, checks only the instance.
 */
int machine_check_live_move(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                            uint64_t target, struct arena *arena, struct error *err);
/* Sets a key of the specification only. NULL removes it. */
void machine_spec_set(Covey__Internal__V1__InstanceSpec *spec, const char *key, const char *value, struct arena *arena);
/* Before a running machine's state is saved or sent: applies the devices that a profile has changed while the machine
 * was busy. The state could otherwise not be loaded. The caller has held `instance` since it was read. */
int machine_follow_devices(const struct instance *instance, struct arena *arena, struct error *err);

#endif
