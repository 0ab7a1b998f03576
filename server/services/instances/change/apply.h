/* Applies configuration changes on the hosts of instances. A host validates a change before it is stored, and applies
 * limits at once. The sweep repairs what an unreachable member or a dying leader leaves undone. On the leader; blocks.
 */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CHANGE_APPLY_H
#define COVEY_SERVER_SERVICES_INSTANCES_CHANGE_APPLY_H

#include "server/services/instances/instance.h"

/* Whether hosts must validate or apply the change. */
bool apply_needed(const struct spec *before, const struct spec *after);
/* Applies `expanded` to one instance, which the caller has claimed. If its host refuses, the former limits stay. The
 * volatile keys that the host has chosen are added to `keys`. For a running instance, see apply_order.h. */
int apply_instance(const struct instance *instance, const struct spec *expanded, struct settings *keys,
                   struct arena *arena, struct error *err);
/* apply_instance() only validates the new size of a machine's root, whose growth cannot be undone. This applies that
 * size, and is the last step before the change is stored. */
int apply_growth(const struct instance *instance, const struct spec *expanded, struct arena *arena, struct error *err);
/* Whether this change alters the devices of a running instance. */
bool apply_follows(const struct spec *before, const struct spec *after);
/* Gives a running instance all devices of `spec`, or fails. The volatile keys that the host has chosen are added to
 * `keys`. */
int apply_devices(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct settings *keys,
                  struct arena *arena, struct error *err);
/* The instances whose root disk a profile resizes. They are claimed, so that none is moved, copied or backed up
 * meanwhile. Also the members on which the change is under way (apply_order.h). */
struct held_instances {
    struct job *job;
    uint64_t *members;
    size_t member_count;
};
/* Applies the change from `now` to `next` to all instances that use the profile. Fails if a host refuses it, or if an
 * instance whose root changes size stays busy. Afterwards the caller calls apply_release() and apply_later(), whether
 * or not it has stored the profile. */
int apply_profile(int64_t profile, const struct spec *now, const struct spec *next, struct held_instances *held,
                  struct error *err);
void apply_release(struct held_instances *held);
/* In update.c. Gives a running or starting instance the devices that a profile has changed, one change at a time. If
 * the instance stays busy, the sweep does it later. */
void instance_follow_profiles(const struct instance *instance, struct arena *arena);
/* Makes the next sweep compare the limits of all running instances with the database. */
void apply_later(void);
void apply_sweep(void);
int instance_follow_devices(const char *project, const char *name, struct arena *arena, struct error *err);
void instances_settle_devices(void);

#endif
