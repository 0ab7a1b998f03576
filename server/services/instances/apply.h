/* What a changed configuration means to the hosts of its instances: they are asked before it is stored, and put limits in force at once. What a member
 * that is away, or a leader that died in between, leaves behind is put right by the sweep. On the leader; may block. */
#ifndef COVEY_SERVER_INSTANCES_APPLY_H
#define COVEY_SERVER_INSTANCES_APPLY_H

#include "instance.h"

/* Whether hosts have a say in the change, or anything to do for it. */
bool apply_needed(const struct spec *before, const struct spec *after);
/* One instance, held by the caller, as `expanded` says. Refused when its host cannot have that; then the former limits hold. What the host has decided
 * for it comes into `keys`, in the arena. */
int apply_instance(const struct instance *instance, const struct spec *expanded, struct settings *keys,
                   struct arena *arena, struct error *err);
/* Whether a running instance gets other things from its host when its configuration changes like this. */
bool apply_follows(const struct spec *before, const struct spec *after);
/* A running instance gets the devices of `spec`, all of them, or the error says why not. What the host has decided comes into `keys`, in the arena. */
int apply_devices(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct settings *keys,
                  struct arena *arena, struct error *err);
/* Instances whose root disk a profile resizes. They are held, so that none is moved, copied or backed up meanwhile. */
struct held_instances {
    int64_t *ids;
    size_t count;
};
/* All instances that use the profile, as if it said `next` instead of `now`. Refused when the host of one cannot have it, or when one whose root changes its
 * size stays busy. The caller calls apply_release() and apply_later() when the profile has been stored or not. */
int apply_profile(int64_t profile, const struct spec *now, const struct spec *next, struct held_instances *held,
                  struct error *err);
void apply_release(struct held_instances *held);
/* After a profile has changed the devices of this instance: it gets them if it runs or is starting. One change at a time; when the instance stays
 * busy, the sweep does it later. (update.c) */
void instance_follow_profiles(const struct instance *instance, struct arena *arena);
/* The next sweep compares limits of what runs with the database, on all members. */
void apply_later(void);
void apply_sweep(void);

#endif
